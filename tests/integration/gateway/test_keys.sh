#!/usr/bin/env bash
# Usage: test_keys.sh KLUISD KLUIS
# Tests keys over HTTPS from the first version to the purge, including invalid requests.
set -eu
. "$(dirname "$(realpath "$0")")/gate.sh"

# Bytes as base64url, and back.
b64() { base64 -w 0 | tr '+/' '-_' | tr -d =; }
unb64() { tr -d '\n' | tr -- '-_' '+/' | sed 's/$/===/' | base64 -di 2>/dev/null || true; }
sha256=$(printf text | openssl dgst -sha256 -binary | b64)
text=$(printf 'what is encrypted' | b64)

# ---- made and seen
gives 'RSA encrypt,decrypt,sign,verify,wrapKey,unwrapKey AQAB true' \
    '[.key.kty, (.key.key_ops | join(",")), .key.e, .attributes.enabled] | join(" ")' \
    POST /keys/k1/create '{"kty":"RSA","attributes":{"enabled":true}}'
kid=$(get .key.kid)
[[ $kid =~ ^"$(url team)/keys/k1/"[0-9a-f]{32}$ ]] || fail "kid: $kid"
version=${kid##*/}
[ "$(get .key.n | unb64 | wc -c)" = 256 ] || fail "n has $(get .key.n | unb64 | wc -c) bytes"
gives "$kid" .key.kid GET /keys/k1/
gives "$kid" .key.kid GET "/keys/k1/$version"
gives 'false null' '"\(.attributes.exportable) \(.attributes.hsmPlatform)"' GET /keys/k1
api=7.6-preview.2 gives 'false 0' '"\(.attributes.exportable) \(.attributes.hsmPlatform)"' GET /keys/k1
api=7.0 gives null .attributes.exportable GET /keys/k1
gives 'EC P-384 64 sign,verify 1900000000 2000000000 false b' \
    '[.key.kty, .key.crv, (.key.x | length), (.key.key_ops | join(",")), .attributes.nbf, .attributes.exp,
      .attributes.enabled, .tags.a] | join(" ")' POST /keys/kec/create \
    '{"kty":"EC","crv":"P-384","attributes":{"enabled":false,"nbf":1900000000,"exp":2000000000},"tags":{"a":"b"}}'
gives 'decrypt encrypt 512' '[(.key.key_ops | sort | join(" ")), (.key.n | length)] | join(" ")' POST /keys/kops/create \
    '{"kty":"RSA","key_size":3072,"key_ops":["encrypt","decrypt"],"public_exponent":65537,"release_policy":null}'
gives 'k1 kec kops' '[.value[].kid | split("/")[4]] | sort | join(" ")' GET /keys
gives 'true null' '"\(.value[0] | has("attributes") and (has("key") | not)) \(.nextLink)"' GET /keys?maxresults=25
gives "$kid" '.value[0].kid' GET /keys/k1/versions

# ---- changed: null clears, what is absent stays
gives 'false 1900000000' '[.attributes.enabled, .attributes.exp] | join(" ")' PATCH /keys/k1/ \
    '{"attributes":{"enabled":false,"exp":1900000000},"tags":{"a":"b"}}'
gives 'false 1900000000 b' '[.attributes.enabled, .attributes.exp, .tags.a] | join(" ")' PATCH "/keys/k1/$version" '{}'
refuses '403 Forbidden KeyDisabled' 'Operation sign is not allowed on a disabled key.' \
    POST /keys/k1/sign "{\"alg\":\"RS256\",\"value\":\"$sha256\"}"
gives 'true null null' '"\(.attributes.enabled) \(.attributes.exp) \(.tags.a)"' PATCH /keys/k1 \
    '{"attributes":{"enabled":true,"exp":null},"tags":null}'
gives 'sign encrypt' '.key.key_ops | join(" ")' PATCH /keys/k1 '{"key_ops":["sign","encrypt"]}'
refuses '403 Forbidden KeyOperationForbidden' 'Operation decrypt is not permitted on this key.' \
    POST /keys/k1/decrypt "{\"alg\":\"RSA-OAEP\",\"value\":\"$text\"}"
gives 6 '.key.key_ops | length' PATCH /keys/k1 \
    '{"key_ops":["encrypt","decrypt","sign","verify","wrapKey","unwrapKey"]}'

# ---- used: with a version, without one, and as clients write that (k1//sign)
for pair in encrypt:decrypt wrapkey:unwrapkey; do
    for alg in RSA-OAEP RSA-OAEP-256; do
        gives "$kid" .kid POST "/keys/k1/$version/${pair%:*}" "{\"alg\":\"$alg\",\"value\":\"$text\"}"
        sealed=$(get .value)
        gives "$kid $text" '[.kid, .value] | join(" ")' POST "/keys/k1/${pair#*:}" \
            "{\"alg\":\"$alg\",\"value\":\"$sealed\",\"iv\":null}"
    done
done
gives "$kid" .kid POST /keys/k1//sign "{\"alg\":\"PS256\",\"value\":\"$sha256\"}"
signature=$(get .value)
gives true .value POST "/keys/k1/$version/verify" "{\"alg\":\"PS256\",\"digest\":\"$sha256\",\"value\":\"$signature\"}"
gives false .value POST /keys/k1/verify "{\"alg\":\"PS256\",\"digest\":\"$(printf '%032d' 0 | b64)\",\"value\":\"$signature\"}"

gives 'oct false' '"\(.key.kty) \(.key | has("k"))"' POST /keys/aes/create '{"kty":"oct","key_size":256}'
aad=$(printf header | b64)
gives "$aad 12 16" '[.aad, (.iv | length * 3 / 4), (.tag | length * 3 / 4 | floor)] | join(" ")' \
    POST /keys/aes/encrypt "{\"alg\":\"A256GCM\",\"value\":\"$text\",\"aad\":\"$aad\"}"
gives "$text" .value POST /keys/aes/decrypt "$(jq -c '{alg: "A256GCM", value, iv, tag, aad}' answer)"
iv=$(head -c 16 /dev/urandom | b64)
gives "$iv" .iv POST /keys/aes/encrypt "{\"alg\":\"A256CBCPAD\",\"value\":\"$text\",\"iv\":\"$iv\"}"
gives "$text" .value POST /keys/aes/decrypt "$(jq -c '{alg: "A256CBCPAD", value, iv}' answer)"
gives 32 '.value | length * 3 / 4 | floor' POST /rng '{"count":32}'

# ---- rotated
gives 'false true' "[.key.kid == \"$kid\", .attributes.enabled] | join(\" \")" POST /keys/k1/rotate
gives 2 '.value | length' GET /keys/k1/versions
gives "$(url team)/keys/k1/rotationpolicy 1 {}" '"\(.id) \(.lifetimeActions | length) \(.attributes)"' \
    GET /keys/k1/rotationpolicy
gives 'P90D Rotate P2Y true' '[.lifetimeActions[0].trigger.timeAfterCreate, .lifetimeActions[0].action.type,
    .attributes.expiryTime, .attributes.created > 1700000000] | join(" ")' PUT /keys/k1/rotationpolicy \
    '{"lifetimeActions":[{"trigger":{"timeAfterCreate":"P90D"},"action":{"type":"rotate"}}],"attributes":{"expiryTime":"P2Y"}}'
gives 'P30D Notify null' '[.lifetimeActions[0].trigger.timeBeforeExpiry, .lifetimeActions[0].action.type,
    "\(.attributes.expiryTime)"] | join(" ")' PUT /keys/k1/rotationpolicy \
    '{"lifetimeActions":[{"trigger":{"timeAfterCreate":null,"timeBeforeExpiry":"P30D"},"action":{"type":"Notify"}}]}'
gives P30D '.lifetimeActions[0].trigger.timeBeforeExpiry' GET /keys/k1/rotationpolicy

# ---- outside its dates a key makes nothing new, and opens what it made
now=$(date +%s)
gives "$kid" .kid POST "/keys/k1/$version/encrypt" "{\"alg\":\"RSA-OAEP\",\"value\":\"$text\"}"
sealed=$(get .value)
gives "$kid" .key.kid PATCH "/keys/k1/$version" "{\"attributes\":{\"exp\":$((now - 3600))}}"
refuses '403 Forbidden KeyExpired' 'Operation wrapKey is not allowed on an expired key.' \
    POST "/keys/k1/$version/wrapkey" "{\"alg\":\"RSA-OAEP\",\"value\":\"$text\"}"
gives "$text" .value POST "/keys/k1/$version/decrypt" "{\"alg\":\"RSA-OAEP\",\"value\":\"$sealed\"}"
gives "$kid" .key.kid PATCH "/keys/k1/$version" "{\"attributes\":{\"nbf\":$((now + 3600)),\"exp\":null}}"
refuses '403 Forbidden KeyNotYetValid' 'Operation sign is not allowed on a key that is not yet valid.' \
    POST "/keys/k1/$version/sign" "{\"alg\":\"RS256\",\"value\":\"$sha256\"}"

# ---- imported: the public part is the same, and openssl opens what the key encrypts
openssl genrsa -out rsa.pem 2048 2>/dev/null
# The numbers that openssl prints, in their order, as members of a JSON Web Key.
jwk=$(openssl rsa -in rsa.pem -noout -text 2>/dev/null | awk '
    /^[a-z]/ {if (name) print name, hex; name = $1; hex = ""}
    /^ / {gsub(/[ :]/, ""); hex = hex $0}
    /^publicExponent/ {hex = "010001"}
    END {print name, hex}' | while read -r name hex; do
    case $name in
    modulus:) name=n ;; publicExponent:) name=e ;; privateExponent:) name=d ;; prime1:) name=p ;; prime2:) name=q ;;
    exponent1:) name=dp ;; exponent2:) name=dq ;; coefficient:) name=qi ;; *) continue ;;
    esac
    printf '{"%s":"%s"}' "$name" "$(printf '%b' "$(sed 's/../\\x&/g' <<<"$hex")" | b64)"
done | jq -cs 'add + {kty: "RSA", key_ops: ["sign", "verify", "decrypt", "encrypt", "import"], kid: null}')
gives 'AQAB sign verify decrypt encrypt' '[.key.e, .key.key_ops[]] | join(" ")' PUT /keys/kimp \
    "{\"key\":$jwk,\"Hsm\":false,\"attributes\":{\"enabled\":true,\"exportable\":false},\"tags\":{\"from\":\"openssl\"}}"
[ "$(get '.key | has("d") or has("p") or has("qi")')" = false ] || fail "an answer has a private member"
modulus=$(get .key.n | unb64 | od -An -v -tx1 | tr -d ' \n' | tr a-f A-F)
[ "$(openssl rsa -in rsa.pem -noout -modulus)" = "Modulus=$modulus" ] || fail "another key was imported"
gives null .error POST /keys/kimp/encrypt "{\"alg\":\"RSA-OAEP\",\"value\":\"$text\"}"
get .value | unb64 | openssl pkeyutl -decrypt -inkey rsa.pem -pkeyopt rsa_padding_mode:oaep >opened
[ "$(cat opened)" = 'what is encrypted' ] || fail "openssl opens something else"
# A list whose operations are all dropped must not mean that every operation is allowed.
for dropped in '["import"]' '["export"]' '["import", "export"]'; do
    refuses '400 BadParameter' 'supports only' PUT /keys/kimp "$(jq -c "{key: (.key_ops = $dropped)}" <<<"$jwk")"
done
jq '.key_ops = ["export"]' <<<"$jwk" >dropped.jwk
is sign kluis key import --vault-name team -n kops --pem-file dropped.jwk --ops sign --query key.keyOps -o tsv
gives 'oct' .key.kty PUT /keys/aesimp "{\"key\":{\"kty\":\"oct\",\"k\":\"$(head -c 32 /dev/urandom | b64)\"}}"

# ---- a certificate's
kluis certificate get-default-policy >policy
kluis certificate create --vault-name team -n site --policy @policy -o none
gives 'true RSA' '"\(.managed) \(.key.kty)"' GET /keys/site
gives true '.value[] | select(.kid | endswith("/site")) | .managed' GET /keys
refuses '403 Forbidden' 'belongs to the certificate' POST /keys/site/create '{"kty":"RSA"}'

# ---- deleted and back, saved and restored
gives "$(url team)/deletedkeys/k1 true RSA" \
    '[.recoveryId, .scheduledPurgeDate > .deletedDate, .key.kty] | join(" ")' DELETE /keys/k1
refuses '409 Conflict ObjectIsDeletedButRecoverable' 'deleted but recoverable' POST /keys/k1/create '{"kty":"RSA"}'
gives "$(url team)/keys/k1 $(url team)/deletedkeys/k1" '.value[0] | [.kid, .recoveryId] | join(" ")' GET /deletedkeys
gives RSA .key.kty POST /deletedkeys/k1/recover
refuses '400 MethodNotAllowed RequestNotAllowedOnNonDeletedObject' 'Key exists already: k1' POST /deletedkeys/k1/recover
refuses '404 KeyNotFound' 'Deleted Key not found: none' POST /deletedkeys/none/recover
gives true '.value | length > 1000' POST /keys/kops/backup
blob=$(get .value)
refuses '409 Conflict' 'Conflict while restoring key' POST /keys/restore "{\"value\":\"$blob\"}"
kluis vault create -n other -o none
vault=other gives "$(url other)/keys/kops" '.key.kid | split("/")[:5] | join("/")' POST /keys/restore "{\"value\":\"$blob\"}"
ask DELETE /keys/k1
ask DELETE /deletedkeys/k1
[ "$status" = 204 ] || fail "a purge: $status"
refuses '404 KeyNotFound' 'A key with (name/id) k1 was not found in this key vault.' GET /keys/k1
refuses '404 KeyNotFound' 'A key with (name/id) k1 was not found' POST /keys/k1/encrypt "{\"alg\":\"RSA-OAEP\",\"value\":\"$text\"}"
refuses '404 KeyNotFound' "kops/$version was not found" POST "/keys/kops/$version/encrypt" "{\"alg\":\"RSA-OAEP\",\"value\":\"$text\"}"

# ---- errors name the invalid field
bad() {
    refuses '400 BadParameter' "$@"
    cat answer >>errors
}
bad 'kty' POST /keys/x/create '{}'
bad 'kty' POST /keys/x/create
bad 'kty has an invalid value: it must be a string' POST /keys/x/create '{"kty":7}'
refuses '400 BadParameter KeyTypeNotSupported' 'kty' POST /keys/x/create '{"kty":"DSA"}'
for kty in RSA-HSM EC-HSM oct-HSM; do
    refuses '400 BadParameter KeyTypeNotSupported' 'no token is configured' POST /keys/x/create "{\"kty\":\"$kty\"}"
done
bad 'key_size' POST /keys/x/create '{"kty":"RSA","key_size":1024}'
bad 'key_size' POST /keys/x/create '{"kty":"RSA","key_size":"2048"}'
bad 'key_size' POST /keys/x/create '{"kty":"RSA","key_size":4294967296}'
bad 'crv' POST /keys/x/create '{"kty":"EC","crv":"P-224"}'
bad 'key_ops' POST /keys/x/create '{"kty":"EC","key_ops":["encrypt"]}'
bad 'key_ops' POST /keys/x/create '{"kty":"RSA","key_ops":"sign"}'
bad 'key_ops' POST /keys/x/create '{"kty":"RSA","key_ops":[1]}'
bad 'key_ops' PATCH /keys/kops '{"key_ops":[]}'
bad 'public_exponent' POST /keys/x/create '{"kty":"RSA","public_exponent":3}'
bad 'exportable' POST /keys/x/create '{"kty":"RSA","attributes":{"exportable":true}}'
bad 'external key manager' POST /keys/x/create '{"kty":"RSA","attributes":{"external_key":{"id":"outside"}}}'
bad 'external key manager' POST /keys/x/create '{"attributes":{"external_key":{"id":"outside"}}}'
bad 'external key manager' PUT /keys/x "{\"key\":$jwk,\"attributes\":{\"external_key\":{\"id\":\"outside\"}}}"
api=2026-04-01 gives RSA .key.kty POST /keys/own/create '{"kty":"RSA","attributes":{"external_key":null}}'
bad 'external key manager' PATCH /keys/own '{"attributes":{"external_key":{"id":"outside"}}}'
for name in RSNULL HS256 HS384 HS512; do
    bad "kluis does not support $name; use RS256" POST /keys/own/sign "{\"alg\":\"$name\",\"value\":\"AAAA\"}"
done
for name in CKM_AES_KEY_WRAP CKM_AES_KEY_WRAP_PAD; do
    bad "kluis does not support $name; use RSA-OAEP" POST /keys/own/wrapkey "{\"alg\":\"$name\",\"value\":\"AAAA\"}"
done
bad 'release_policy' POST /keys/x/create '{"kty":"RSA","release_policy":{"data":"e30"}}'
bad 'release_policy' PATCH /keys/kops '{"release_policy":{"data":"e30"}}'
bad 'attributes' POST /keys/x/create '{"kty":"RSA","attributes":[]}'
bad 'exp' POST /keys/x/create '{"kty":"RSA","attributes":{"nbf":2000000000,"exp":1900000000}}'
bad 'nbf' POST /keys/x/create '{"kty":"RSA","attributes":{"nbf":-1}}'
bad 'tags' POST /keys/x/create '{"kty":"RSA","tags":{"a":1}}'
bad 'invalid name: x_y' POST /keys/x_y/create '{"kty":"RSA"}'
bad 'not JSON in UTF-8' POST /keys/x/create '{"kty":'

bad 'key' PUT /keys/x '{}'
bad 'key' PUT /keys/x '{"key":"text"}'
refuses '400 BadParameter KeyTypeNotSupported' 'no token is configured' PUT /keys/x "{\"Hsm\":true,\"key\":$jwk}"
refuses '400 BadParameter KeyTypeNotSupported' 'no token is configured' PUT /keys/x '{"key":{"kty":"RSA-HSM","key_hsm":"AAAA"}}'
bad 'Property d has' PUT /keys/x "{\"key\":$(jq -c 'del(.d)' <<<"$jwk")}"
bad 'Property n has' PUT /keys/x "{\"key\":$(jq -c '.n = "AQAB"' <<<"$jwk")}"
bad 'Property dp has' PUT /keys/x "{\"key\":$(jq -c '.dp = .dq' <<<"$jwk")}"
bad 'Property q has' PUT /keys/x "{\"key\":$(jq -c '.q = "?"' <<<"$jwk")}"
bad 'Property key has' PUT /keys/x "{\"key\":{\"k\":\"$(head -c 99999 /dev/zero | b64)\",${jwk#?}}"

bad 'alg' POST /keys/kimp/sign "{\"value\":\"$sha256\"}"
bad 'alg' POST /keys/kimp/sign "{\"alg\":\"RS1\",\"value\":\"$sha256\"}"
bad 'alg' POST /keys/kimp/sign "{\"alg\":\"ES256\",\"value\":\"$sha256\"}"
bad 'value' POST /keys/kimp/sign '{"alg":"RS256"}'
bad 'Property value has an invalid value: ' POST /keys/kimp/sign '{"alg":"RS256","value":"AAAA"}'
get .error.message | grep -qF '32 bytes' || fail "no digest size in $(cat answer)"
bad 'value has an invalid value: it must be a base64url string' POST /keys/kimp/sign '{"alg":"RS256","value":"no base64!"}'
bad 'Property digest has an invalid value: ' POST /keys/kimp/verify \
    "{\"alg\":\"RS384\",\"digest\":\"$sha256\",\"value\":\"AAAA\"}"
get .error.message | grep -qF '48 bytes' || fail "no digest size in $(cat answer)"
bad 'digest' POST /keys/kimp/verify '{"alg":"RS256","value":"AAAA"}'
bad 'at most 214 bytes' POST /keys/kimp/encrypt "{\"alg\":\"RSA-OAEP\",\"value\":\"$(head -c 215 /dev/zero | b64)\"}"
bad 'at most 25600 bytes' POST /keys/aes/encrypt \
    "{\"alg\":\"A256GCM\",\"value\":\"$(head -c 25601 /dev/zero | b64)\"}"
bad 'value' POST /keys/kimp/decrypt "{\"alg\":\"RSA-OAEP\",\"value\":\"$text\"}"
bad 'iv' POST /keys/aes/encrypt "{\"alg\":\"A256CBC\",\"value\":\"$text\",\"iv\":\"AAAA\"}"
bad 'iv' POST /keys/aes/encrypt "{\"alg\":\"A256CBC\",\"value\":\"$text\",\"iv\":12}"
refuses '403 Forbidden KeyOperationForbidden' 'Operation sign is not permitted on this key.' \
    POST /keys/aes/sign "{\"alg\":\"RS256\",\"value\":\"$sha256\"}"
refuses '403 Forbidden KeyOperationForbidden' 'Private keys cannot be exported from kluis' POST /keys/kimp/release '{"target":"x"}'
bad 'version' POST /keys/kimp/7/sign "{\"alg\":\"RS256\",\"value\":\"$sha256\"}"

action() { printf '{"lifetimeActions":[{"trigger":%s,"action":{"type":"%s"}}]%s}' "$@"; }
bad 'lifetimeActions.action.type' PUT /keys/kimp/rotationpolicy "$(action '{"timeAfterCreate":"P90D"}' Sell '')"
bad 'lifetimeActions.trigger.timeAfterCreate' PUT /keys/kimp/rotationpolicy "$(action '{"timeAfterCreate":"soon"}' Rotate '')"
bad 'attributes.expiryTime' PUT /keys/kimp/rotationpolicy \
    "$(action '{"timeAfterCreate":"P90D"}' Rotate ',"attributes":{"expiryTime":"P1D"}')"
bad 'an array of objects' PUT /keys/kimp/rotationpolicy '{"lifetimeActions":{}}'
bad 'an array of objects' PUT /keys/kimp/rotationpolicy '{"lifetimeActions":["Rotate"]}'
bad 'trigger' PUT /keys/kimp/rotationpolicy '{"lifetimeActions":[{"trigger":"P90D","action":{"type":"Rotate"}}]}'
refuses '404 KeyNotFound' 'was not found' GET /keys/none/rotationpolicy
refuses '404 KeyNotFound' 'was not found' POST /keys/none/rotate
for count in 0 129 '"8"' -1 null; do
    bad 'count' POST /rng "{\"count\":$count}"
done
for secret in "$(jq -r .d <<<"$jwk" | head -c 16)" "$text" 'what is encrypted'; do
    ! grep -rqF -e "$secret" errors log node || fail "what is secret is in an error, the log or the store"
done
echo "$n requests"
[ "$n" -ge 120 ]
