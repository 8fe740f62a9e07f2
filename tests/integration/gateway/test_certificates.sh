#!/usr/bin/env bash
# Usage: test_certificates.sh KLUISD KLUIS
# Tests certificates over HTTPS: creation, external signing, import, updates, policies, issuers,
# contacts and invalid requests.
set -eu
. "$(dirname "$(realpath "$0")")/gate.sh"

c=/certificates
# json FILTER [JQ-ARGUMENT...]: a body made by jq.
json() { jq -nc "${@:2}" "$1"; }
sha1() { openssl dgst -sha1 -binary "$1" | base64 | tr '+/' '-_' | tr -d =; }

# ---- signed by its own key: there at once
whole='{"policy":{"key_props":{"exportable":true,"kty":"RSA","key_size":2048,"reuse_key":true},
"secret_props":{"contentType":"application/x-pkcs12"},"x509_props":{"subject":"CN=one","validity_months":12,
"key_usage":["digitalSignature","keyEncipherment"],"ekus":["1.3.6.1.5.5.7.3.1"],"basic_constraints":{"ca":false},
"sans":{"dns_names":["a.example.com","b.example.com"],"emails":["a@example.com"],"upns":[]}},
"lifetime_actions":[{"trigger":{"days_before_expiry":90,"lifetime_percentage":null},"action":{"action_type":"AutoRenew"}}],
"issuer":{"name":"Self","cert_transparency":null,"cty":null}},"attributes":{"enabled":true},"tags":{"a":"b"}}'
gives 'inProgress Self false null' '"\(.status) \(.issuer.name) \(.cancellation_requested) \(.target)"' \
    POST $c/c1/create "$whole"
[ "$status" = 202 ] || fail "create: $status"
id=$(get .request_id)
curl -sS -D headers -o answer --resolve "team.vault.kluis.localhost:$https:127.0.0.1" --cacert "$KLUIS_CA_FILE" \
    -H "Authorization: Bearer $(cat "$KLUIS_TOKEN_FILE")" -H 'Content-Type: application/json' -d "$whole" \
    "$(url team)$c/c0/create?api-version=7.4"
place=$(sed -n 's/^location: \(.*\)\r$/\1/ip' headers)
[ "$place" = "$(url team)$c/c0/pending?api-version=7.4&request_id=$(get .request_id)" ] || fail "location: $place"
gives "completed $id $(url team)$c/c1" '[.status, .request_id, .target] | join(" ")' GET $c/c1/pending
get .csr | base64 -d | openssl req -inform DER -noout -verify -subject >csr 2>&1 || fail "csr: $(cat csr)"
grep -q 'CN = one' csr || fail "csr: $(cat csr)"

gives "$(url team)$c/c1/$id $(url team)/keys/c1/$id $(url team)/secrets/c1/$id application/x-pkcs12 b true" \
    '[.id, .kid, .sid, .contentType, .tags.a, .attributes.enabled] | join(" ")' GET $c/c1/
get .cer | base64 -d >c1.der
[ "$(get .x5t)" = "$(sha1 c1.der)" ] || fail "x5t: $(get .x5t)"
openssl x509 -inform DER -in c1.der -noout -text >text
grep -q 'DNS:a.example.com, DNS:b.example.com, email:a@example.com' text || fail "names: $(cat text)"
nbf=$(get .attributes.nbf) exp=$(get .attributes.exp)
gives "$id" '.id | split("/")[5]' GET "$c/c1/$id"
gives "c0 c1 CN=one null" '[([.value[].id | split("/")[4]] | join(" ")), .value[1].subject, .value[0].cer] | map(. // "null") |
    join(" ")' GET $c
gives "$id CN=one" '[(.value[0].id | split("/")[5]), .value[0].subject] | join(" ")' GET $c/c1/versions
gives application/x-pkcs12 .contentType GET /secrets/c1
refuses '404 CertificateNotFound' 'A certificate with (name/id) none was not found' GET $c/none

# A new version by the policy that is there.
gives inProgress .status POST $c/c1/create '{}'
gives 2 '.value | length' GET $c/c1/versions

# ---- changed
gives 'false 1' '"\(.attributes.enabled) \(.tags.x)"' PATCH "$c/c1/$id" '{"attributes":{"enabled":false},"tags":{"x":"1"}}'
gives 'false 1' '"\(.attributes.enabled) \(.tags.x)"' PATCH "$c/c1/$id" '{"attributes":{}}'
gives 'true {}' '"\(.attributes.enabled) \(.tags)"' PATCH "$c/c1/$id" \
    "{\"attributes\":{\"enabled\":true,\"nbf\":$nbf,\"exp\":$exp,\"created\":1},\"tags\":null}"
gives "$nbf $exp" '"\(.attributes.nbf) \(.attributes.exp)"' PATCH "$c/c1/$id" \
    "{\"attributes\":{\"nbf\":null,\"exp\":$((exp + 1))}}"
gives 'CN=two 7' '"\(.policy.x509_props.subject) \(.policy.x509_props.validity_months)"' PATCH $c/c1 \
    '{"policy":{"x509_props":{"subject":"CN=two","validity_months":7}}}'
refuses '404 CertificateNotFound' none PATCH $c/none '{"tags":{"a":"b"}}'
refuses '404 CertificateNotFound' "c1/versions/${id//?/0}" PATCH "$c/c1/${id//?/0}" '{"policy":{"x509_props":{"subject":"CN=no"}}}'
gives CN=two .x509_props.subject GET $c/c1/policy

# ---- policies: null clears, what is left out stays
gives "$(url team)$c/c1/policy true RSA 2048 true application/x-pkcs12 90 AutoRenew Self 1.3.6.1.5.5.7.3.1 false" \
    '[.id, .key_props.exportable, .key_props.kty, .key_props.key_size, .key_props.reuse_key, .secret_props.contentType,
      .lifetime_actions[0].trigger.days_before_expiry, .lifetime_actions[0].action.action_type, .issuer.name,
      .x509_props.ekus[0], .x509_props.basic_constraints.ca] | join(" ")' GET $c/c1/policy
gives '6 {"dns_names":["a.example.com","b.example.com"],"emails":["a@example.com"],"upns":[]} 90' \
    '"\(.x509_props.validity_months) \(.x509_props.sans) \(.lifetime_actions[0].trigger.days_before_expiry)"' \
    PATCH $c/c1/policy '{"x509_props":{"subject":"CN=changed","sans":{},"validity_months":6},"issuer":{"name":"Self"}}'
gives 'CN=changed {"emails":["a@example.com"],"upns":[]} {"lifetime_percentage":80}' \
    '"\(.x509_props.subject) \(.x509_props.sans) \(.lifetime_actions[0].trigger)"' \
    PATCH $c/c1/policy '{"x509_props":{"sans":{"dns_names":null}},"lifetime_actions":null}'
gives 'EC P-384 false 50 EmailContacts application/x-pem-file Unknown OV-SSL true' \
    '[.key_props.kty, .key_props.crv, .key_props.exportable, .lifetime_actions[0].trigger.lifetime_percentage,
      .lifetime_actions[0].action.action_type, .secret_props.contentType, .issuer.name, .issuer.cty,
      .issuer.cert_transparency] | join(" ")' \
    PATCH $c/c1/policy '{"key_props":{"kty":"EC","crv":"P-384","exportable":false},
"secret_props":{"contentType":"application/x-pem-file"},"issuer":{"name":"Unknown","cty":"OV-SSL","cert_transparency":true},
"lifetime_actions":[{"trigger":{"lifetime_percentage":50},"action":{"action_type":"EmailContacts"}}]}'
while IFS='|' read -r text policy; do
    refuses '400 BadParameter' "$text" PATCH $c/c1/policy "$policy"
done <<'END'
policy.key_props.kty has|{"key_props":{"kty":"DSA"}}
policy.key_props.kty has|{"key_props":{"kty":"RSA-HSM"}}
policy.key_props.key_size has|{"key_props":{"kty":"RSA","key_size":1000}}
policy.x509_props.subject has|{"x509_props":{"subject":"one"}}
policy.x509_props.ekus has|{"x509_props":{"subject":"CN=a","ekus":["server"]}}
policy.x509_props.key_usage has|{"x509_props":{"subject":"CN=a","key_usage":["all"]}}
policy.x509_props.validity_months has|{"x509_props":{"subject":"CN=a","validity_months":1201}}
policy.x509_props.sans.uris has|{"x509_props":{"subject":"CN=a","sans":{"uris":["a"]}}}
basic_constraints.ca has an invalid value|{"x509_props":{"subject":"CN=a","basic_constraints":{"ca":true}}}
policy.secret_props.contentType has|{"x509_props":{"subject":"CN=a"},"secret_props":{"contentType":"text/plain"}}
days_before_expiry has an invalid value: it must be an integer from 0 to 27|{"x509_props":{"subject":"CN=a","validity_months":1},"lifetime_actions":[{"trigger":{"days_before_expiry":28},"action":{"action_type":"AutoRenew"}}]}
policy.lifetime_actions.action.action_type has|{"x509_props":{"subject":"CN=a"},"lifetime_actions":[{"trigger":{"lifetime_percentage":50},"action":{"action_type":"Wait"}}]}
lifetime_actions has an invalid value: it must be an array|{"x509_props":{"subject":"CN=a"},"lifetime_actions":"all"}
policy.attributes.enabled has|{"x509_props":{"subject":"CN=a"},"attributes":{"enabled":false}}
x509_props has an invalid value: it must be an object|{"x509_props":[]}
END
refuses '400 BadParameter' 'policy.issuer.name has' POST $c/wrong/create \
    '{"policy":{"x509_props":{"subject":"CN=a"},"issuer":{"name":"nobody"}}}'
refuses '400 BadParameter' 'a policy is required for the first version' POST $c/wrong/create '{}'
refuses '400 BadParameter' 'invalid name: a_b' POST $c/a_b/create "$whole"
refuses '404 CertificateNotFound' none GET $c/none/policy
refuses '404 CertificateNotFound' none PATCH $c/none/policy '{}'

# ---- signed by somebody else
unknown='{"policy":{"issuer":{"name":"Unknown"},"x509_props":{"subject":"CN=merged"}},"tags":{"a":"b"}}'
gives 'inProgress Unknown null' '"\(.status) \(.issuer.name) \(.target)"' POST $c/cm/create "$unknown"
gives inProgress .status GET $c/cm/pending
get .csr | base64 -d >cm.csr
refuses '409 Conflict' "pending key vault certificate's status is inProgress" POST $c/cm/create "$unknown"
openssl req -x509 -newkey rsa:2048 -nodes -days 30 -keyout ca.key -out ca.crt -subj /CN=ca 2>/dev/null
openssl x509 -req -inform DER -in cm.csr -CA ca.crt -CAkey ca.key -CAcreateserial -days 9 -outform DER -out cm.der 2>/dev/null
openssl x509 -in ca.crt -outform DER -out ca.der
refuses '400 BadParameter' 'x5c has' POST $c/cm/pending/merge '{}'
refuses '400 BadParameter' 'x5c has' POST $c/cm/pending/merge '{"x5c":["%%"]}'
refuses '400 BadParameter' 'Unable to parse X5c certificate chain' POST $c/cm/pending/merge '{"x5c":["eA=="]}'
refuses '400 BadParameter' 'The public key of the end-entity certificate' \
    POST $c/cm/pending/merge "$(json '{x5c:[$v]}' --arg v "$(base64 -w 0 ca.der)")"
gives "$(sha1 cm.der) b" '[.x5t, .tags.a] | join(" ")' POST $c/cm/pending/merge \
    "$(json '{x5c:[$ca, $v]}' --arg ca "$(base64 -w 0 ca.der)" --arg v "$(base64 cm.der)")"
[ "$status" = 201 ] || fail "merge: $status"
gives completed .status GET $c/cm/pending
refuses '403 Forbidden' 'Pending status must be in progress' PATCH $c/cm/pending '{"cancellation_requested":true}'
refuses '404 PendingCertificateNotFound' 'Pending certificate not found: cm' POST $c/cm/pending/merge '{"x5c":["eA=="]}'

gives inProgress .status POST $c/cp/create "$unknown"
gives "$(url team)$c/cp/$(get .request_id) false $(url team)$c/cp/pending null" \
    '"\(.id) \(.attributes.enabled) \(.pending.id) \(.cer)"' GET $c/cp
refuses '404 CertificateNotFound' cp GET "$c/cp/$(printf %032d 0)"
refuses '400 BadParameter' 'cancellation_requested has' PATCH $c/cp/pending '{}'
gives 'false inProgress' '"\(.cancellation_requested) \(.status)"' PATCH $c/cp/pending '{"cancellation_requested":false}'
gives true .cancellation_requested PATCH $c/cp/pending '{"cancellation_requested":true}'
refuses '409 Conflict' 'merge or delete that request first' POST $c/cp/create "$unknown"
gives true .cancellation_requested DELETE $c/cp/pending
gives '' . DELETE "/deletedcertificates/$(get .status_details | grep -o 'cp-request-[0-9a-f]*')"
for method in GET DELETE; do
    refuses '404 PendingCertificateNotFound' 'Pending certificate not found: cp' $method $c/cp/pending
done
refuses '404 PendingCertificateNotFound' cp PATCH $c/cp/pending '{"cancellation_requested":true}'

# ---- imported
cat ca.key ca.crt >ca.pem
openssl pkcs12 -export -inkey ca.key -in ca.crt -passout pass:pw -out ca.pfx
gives "$(sha1 ca.der) application/x-pem-file CN=ca" '[.x5t, .contentType, .policy.x509_props.subject] | join(" ")' \
    POST $c/cpem/import "$(json '{value:$v, policy:{secret_props:{contentType:"application/x-pem-file"}},
        attributes:{enabled:true, nbf:1, exp:2}}' --rawfile v ca.pem)"
gives "$(sha1 ca.der) application/x-pkcs12 false b" '[.x5t, .contentType, .attributes.enabled, .tags.a] | join(" ")' \
    POST $c/cpfx/import "$(json '{value:$v, pwd:"pw", attributes:{enabled:false}, tags:{a:"b"}}' --arg v "$(base64 ca.pfx)
")"
ask GET /secrets/c1
gives "$(sha1 c1.der | wc -c)" '.x5t | length + 1' POST $c/csec/import "$(json '{value:$v[0].value}' --slurpfile v answer)"
refuses '400 BadParameter' 'pwd has' POST $c/cpfx/import "$(json '{value:$v, pwd:"no"}' --arg v "$(base64 -w 0 ca.pfx)")"
refuses '400 BadParameter' 'can not be read' POST $c/cpfx/import "$(json '{value:$v}' --rawfile v ca.crt)"
refuses '400 BadParameter' 'value has' POST $c/cpfx/import '{"pwd":"pw"}'
gives greeting '.id | split("/")[4]' PUT /secrets/greeting '{"value":"hello"}'
refuses '409 Conflict' 'there is no secret' POST $c/greeting/create "$whole"

# ---- contacts
refuses '404 ContactsNotFound' 'Contacts not found' GET $c/contacts
refuses '404 ContactsNotFound' 'Contacts not found' DELETE $c/contacts
refuses '400 BadParameter' 'email has' PUT $c/contacts '{"contacts":[{"email":"nobody"}]}'
refuses '400 BadParameter' 'contacts has' PUT $c/contacts ''
send 400 PUT "$(url team)$c/contacts?api-version=$api" -H "Authorization: Bearer $(cat "$KLUIS_TOKEN_FILE")" \
    -H 'Transfer-Encoding: chunked' --data-binary ''
gives '[]' '.contacts | tojson' PUT $c/contacts '{"contacts":[]}'
refuses '400 BadParameter' 'contacts has' PUT $c/contacts '{"contacts":["a@example.com"]}'
all='[{"email":"a@example.com","name":"Ann","phone":"020"},{"email":"b@example.com"}]'
gives "$(url team)$c/contacts $all" '"\(.id) \(.contacts)"' PUT $c/contacts "{\"contacts\":$all}"
gives 'b@example.com null' '"\(.contacts[].email) \(.contacts[0].name)"' PUT $c/contacts \
    '{"contacts":[{"email":"b@example.com","name":null}]}'
gives b@example.com '.contacts[].email' GET $c/contacts
gives b@example.com '.contacts[].email' DELETE $c/contacts
refuses '404 ContactsNotFound' 'Contacts not found' GET $c/contacts

# ---- issuers: the password is stored and never returned
refuses '404 CertificateIssuerNotFound' 'Issuer not found' GET $c/issuers/i1
refuses '404 CertificateIssuerNotFound' 'Issuer i1 not found' PATCH $c/issuers/i1 '{}'
refuses '400 BadParameter' 'provider has' PUT $c/issuers/i1 '{}'
refuses '400 BadParameter' 'invalid name: Self' PUT $c/issuers/Self '{"provider":"Test"}'
gives "$(url team)$c/issuers/i1 Test acc org Ann true" \
    '[.id, .provider, .credentials.account_id, .org_details.id, .org_details.admin_details[0].first_name,
      .attributes.enabled] | join(" ")' PUT $c/issuers/i1 '{"provider":"Test","credentials":{"account_id":"acc",
"pwd":"p4ssw0rd"},"org_details":{"id":"org","admin_details":[{"first_name":"Ann","email":"a@example.com"}]}}'
has_password() { kluis certificate issuer show --vault-name team --issuer-name i1 --query credentials.hasPassword -o json; }
is true has_password
gives 'false acc' '"\(.attributes.enabled) \(.credentials.account_id)"' PATCH $c/issuers/i1 '{"attributes":{"enabled":false}}'
ask GET $c/issuers/i1 # az puts back what it was given, with a change
[ "$status $(grep -c p4ssw0rd answer)" = '200 0' ] || fail "issuer: $status $(cat answer)"
gives 'Other []' '"\(.provider) \(.org_details.admin_details)"' PUT $c/issuers/i1 \
    "$(get '.provider = "Other" | .org_details.admin_details = []')"
is true has_password
refuses '400 BadParameter' 'credentials.account_id has' PATCH $c/issuers/i1 '{"credentials":{"account_id":null}}'
gives 'null org' '"\(.credentials.account_id) \(.org_details.id)"' PATCH $c/issuers/i1 \
    '{"credentials":{"account_id":null,"pwd":null}}'
is false has_password
gives 'i1 Other null' '"\(.value[0].id | split("/")[5]) \(.value[0].provider) \(.value[1])"' GET $c/issuers
refuses '403 Forbidden' 'the issuer is disabled' POST $c/ci/create \
    '{"policy":{"x509_props":{"subject":"CN=a"},"issuer":{"name":"i1"}}}'
gives Other .provider DELETE $c/issuers/i1
refuses '404 CertificateIssuerNotFound' 'Issuer not found' DELETE $c/issuers/i1

# ---- with its key and its secret: deleted, recovered, backed up, purged, restored
ask POST $c/c1/backup
get '{value: .value}' >backup
refuses '409 Conflict' 'already exists' POST $c/restore "$(cat backup)"
gives "$(url team)/deletedcertificates/c1" .recoveryId DELETE $c/c1
refuses '404 SecretNotFound' c1 GET /secrets/c1
refuses '409 Conflict ObjectIsDeletedButRecoverable' 'Certificate c1 is currently in a deleted' POST $c/c1/create "$whole"
gives c1 '.value[].id | split("/")[4]' GET /deletedcertificates
gives true '.scheduledPurgeDate > .deletedDate' GET /deletedcertificates/c1
gives c1 '.id | split("/")[4]' POST /deletedcertificates/c1/recover
gives c1 '.id | split("/")[4]' GET /secrets/c1
gives c1 '.id | split("/")[4]' DELETE $c/c1
ask DELETE /deletedcertificates/c1
[ "$status" = 204 ] || fail "purge: $status $(cat answer)"
gives c1 '.id | split("/")[4]' POST $c/restore "$(cat backup)"
gives 2 '.value | length' GET $c/c1/versions
