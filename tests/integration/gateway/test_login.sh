#!/usr/bin/env bash
# Usage: test_login.sh KLUISD KLUIS
# Tests the login host: discovery, every grant type, the browser pages and invalid requests.
set -eu
. "$(dirname "$(realpath "$0")")/gate.sh"

login=https://login.kluis.localhost:$https
app=04b07795-8ddb-461a-bbee-02f9e1bf7b46
vault_scope="https://vault.kluis.localhost:$https/.default"

b64() { base64 -w 0 | tr '+/' '-_' | tr -d =; }
unb64() { tr -d '\n' | tr -- '-_' '+/' | sed 's/$/===/' | base64 -di 2>/dev/null || true; }
encode() { jq -rn --arg t "$1" '$t | @uri'; }
# web CURL-OPTIONS... PATH: body in `answer`, headers in `headers`, $status.
web() {
    local path=${*: -1}
    status=$(curl -sS -g --max-time 60 --noproxy '*' --resolve "login.kluis.localhost:$https:127.0.0.1" \
        --cacert "$KLUIS_CA_FILE" "${@:1:$#-1}" -D headers -o answer -w '%{http_code}' "$login$path") ||
        fail "$path: no answer"
}
header() { tr -d '\r' <headers | sed -n "s/^$1: //Ip"; }
# post PATH NAME=VALUE...
post() {
    local fields=()
    for field in "${@:2}"; do fields+=(--data-urlencode "$field"); done
    web "${fields[@]}" "$1"
}
# token NAME=VALUE...: of the tenant's endpoint.
token() { post "/$tenant/oauth2/v2.0/token" "$@"; }
good() { [ "$status" = 200 ] || fail "$1: $status: $(cat answer)"; }
# bad "STATUS ERROR NUMBER" TEXT: of the last answer.
bad() {
    local got
    got="$status $(get '"\(.error) \(.error_codes[0] // 0)"')"
    [ "$got" = "$1" ] || fail "\"$got\", not \"$1\": $(cat answer)"
    get .error_description | grep -qF -e "$2" || fail "no \"$2\" in $(get .error_description)"
}
# shows STATUS TEXT: the last answer is such a page.
shows() {
    [ "$status" = "$1" ] || fail "$status, not $1: $(cat answer)"
    grep -qF -e "$2" answer || fail "no \"$2\" in $(cat answer)"
}
claims() { get "$1" | cut -d. -f2 | unb64; }
# can TOKEN: a vault takes it, whatever it may there.
known() {
    curl -sS -o /dev/null -w '%{http_code}' --noproxy '*' --resolve "team.vault.kluis.localhost:$https:127.0.0.1" \
        --cacert "$KLUIS_CA_FILE" -H "Authorization: Bearer $1" "$(url team)/secrets?api-version=7.4"
}

kluis cluster upgrade -o none
kluis principal create --name backup -o json >service 2>said
id=$(jq -r .appId service) secret=$(jq -r .password service)
echo 'correct horse battery' >password
kluis principal create --kind user --name ann@example.org --password-file password -o none
ann=$(kluis principal show --id ann@example.org --query id -o tsv)

# ---- discovery
web /common/v2.0/.well-known/openid-configuration
good discovery
tenant=$(get .issuer | cut -d/ -f4)
[ "$(get .token_endpoint)" = "$login/common/oauth2/v2.0/token" ] || fail "$(cat answer)"
web "/$tenant/v2.0/.well-known/openid-configuration"
[ "$(get .issuer)" = "$login/$tenant/v2.0" ] || fail "$(cat answer)"
jwks=$(get .jwks_uri)
web /adfs/.well-known/openid-configuration
[ "$(get '[.issuer, .token_endpoint, .device_authorization_endpoint] | join(" ")')" = \
    "$login/adfs $login/adfs/oauth2/token $login/adfs/oauth2/devicecode" ] || fail "$(cat answer)"
web /11111111-2222-3333-4444-555555555555/v2.0/.well-known/openid-configuration
bad '400 invalid_tenant 90002' "Tenant '11111111-2222-3333-4444-555555555555' not found"
web "/common/discovery/instance?api-version=1.1&authorization_endpoint=$login/common/oauth2/v2.0/authorize"
[ "$(get '.metadata[0].aliases | join(" ")')" = "login.kluis.localhost:$https login.kluis.localhost" ] ||
    fail "$(cat answer)"
web /common/userrealm/nobody@example.org?api-version=1.0
is 'Managed kluis.localhost' get '"\(.account_type) \(.cloud_instance_name)"' # Go requires both.

# .NET asks for this document before it trusts an ADFS authority.
realm=http://schemas.microsoft.com/rel/trusted-realm
web "/.well-known/webfinger?rel=$realm&resource=https://login.kluis.localhost"
is "$realm https://login.kluis.localhost" get '.links[] | "\(.rel) \(.href)"'
web "/.well-known/webfinger?rel=$realm&resource=https://login.example.org"
bad '404 invalid_resource 0' https://login.kluis.localhost
web /.well-known/webfinger
bad '400 invalid_request 900144' resource

# ---- services
for _ in $(seq 100); do # the first key is made when somebody is there to log in
    token grant_type=client_credentials client_id="$id" client_secret="$secret" scope="$vault_scope" client_info=1
    [ "$status" = 503 ] || break
    sleep 0.1
done
good client_credentials
[ "$(get '"\(.token_type) \(.scope) \(has("refresh_token")) \(has("client_info"))"')" = \
    "Bearer $vault_scope false false" ] || fail "$(cat answer)"
[ "$(known "$(get .access_token)")" = 403 ] || fail "a service without permissions did not get 403: $(known "$(get .access_token)")"
[ "$(claims .access_token | jq -r '"\(.aud) \(.appid)"')" = "https://vault.kluis.localhost $id" ] || fail "claims"
post /adfs/oauth2/token grant_type=client_credentials client_id="$id" client_secret="$secret" resource="$vault_scope"
good adfs
# Only the endpoint of version 1 has these members. go-autorest takes a token without expires_on as expired.
is "$(claims .access_token | jq '.exp | tostring')" jq .expires_on answer
is "$vault_scope true" get '"\(.resource) \(.not_before | tonumber - now | fabs < 60)"'
token grant_type=client_credentials client_id="$id" client_secret="$secret" scope="$vault_scope"
is false get 'has("expires_on")'
token grant_type=client_credentials client_id="$id" client_secret=wrong scope="$vault_scope"
bad '401 invalid_client 7000215' 'the client id or the secret is wrong'
cp answer wrong_secret
token grant_type=client_credentials client_id=00000000-0000-0000-0000-000000000001 client_secret=wrong scope="$vault_scope"
cmp answer wrong_secret || fail "an unknown client and a wrong secret get different errors"
token grant_type=client_credentials client_id="$id" scope="$vault_scope"
bad '401 invalid_client 7000218' client_assertion
token grant_type=client_credentials client_id="$id" client_secret="$secret" scope=https://vault.example.org/.default
bad '400 invalid_scope 500011' https://vault.kluis.localhost/.default
token grant_type=none
bad '400 unsupported_grant_type 70003' client_credentials
web -d nonsense "/$tenant/oauth2/v2.0/token"
bad '400 invalid_request 900144' form

# ---- assertions: of a service's certificate, and of an issuer that is trusted
# sign HEAD CLAIMS OPTIONS...: a token that key.pem has signed.
sign() {
    local text
    text=$(printf %s "$1" | b64).$(printf %s "$2" | b64)
    printf %s "$text.$(printf %s "$text" | openssl dgst -sha256 -sign key.pem "${@:3}" -binary | b64)"
}
openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=backup -days 30 2>/dev/null
kluis principal credential add --id "$id" --certificate cert.pem -o none
now=$(date +%s)
# said AUDIENCE JTI
said() {
    printf '{"aud":"%s","iss":"%s","sub":"%s","jti":"%s","nbf":%d,"exp":%d}' "$1" "$id" "$id" "$2" "$now" $((now + 600))
}
asserted() {
    token grant_type=client_credentials client_id="$id" scope="$vault_scope" client_assertion="$1" \
        client_assertion_type=urn:ietf:params:oauth:client-assertion-type:jwt-bearer
}
asserted "$(sign '{"alg":"PS256","typ":"JWT","x5t#S256":"AAAA"}' "$(said "$login/$tenant/oauth2/v2.0/token" 1)" \
    -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest)"
good 'assertion, PS256'
asserted "$(sign '{"alg":"RS256","typ":"JWT","x5t":"AAAA"}' "$(said "$login/adfs/oauth2/token" 2)")"
good 'assertion, RS256'
asserted "$(sign '{"alg":"RS256","typ":"JWT"}' "$(said "$login/adfs/oauth2/token" 2)")"
good 'assertion, sent again as MSAL does'
lasting=$(sign '{"alg":"RS256","typ":"JWT"}' "$(now=$((now + 2400)) && said "$login/adfs/oauth2/token" 4 | jq -c 'del(.nbf)')")
asserted "$lasting"
good 'assertion that lasts 50 minutes'
asserted "$lasting"
bad '401 invalid_client 700027' 'used before'
asserted "$(sign '{"alg":"RS256","typ":"JWT"}' "$(said https://login.kluis.localhost.example.org/token 3)")"
bad '401 invalid_client 700027' '"aud"'
asserted "$(sign '{"alg":"RS256","typ":"JWT"}' "$(said "$login/adfs/oauth2/token" other | jq -c '.sub = "other"')")"
bad '401 invalid_client 700027' '"sub"'

# .NET writes the times as strings of digits. They are enforced like numbers.
# with_times JTI NBF EXP: sends an assertion whose times are these strings.
with_times() {
    asserted "$(sign '{"alg":"RS256","typ":"JWT"}' \
        "$(said "$login/adfs/oauth2/token" "$1" | jq -c --arg nbf "$2" --arg exp "$3" '.nbf = $nbf | .exp = $exp')")"
}
with_times 5 "$now" $((now + 600))
good 'assertion with strings as times'
with_times 6 $((now - 4000)) $((now - 3400))
bad '401 invalid_client 700027' expired
with_times 9 "$now" $((now + 3000))
good 'assertion with strings as times that lasts 50 minutes'
with_times 9 "$now" $((now + 3000))
bad '401 invalid_client 700027' 'used before'

n=$(openssl rsa -in key.pem -noout -modulus 2>/dev/null | cut -d= -f2 | xxd -r -p | b64)
echo "{\"keys\":[{\"kty\":\"RSA\",\"use\":\"sig\",\"kid\":\"k\",\"n\":\"$n\",\"e\":\"AQAB\"}]}" >jwks
kluis trust set --name cluster --issuer https://k8s.example.org --audience api://kluis --jwks jwks -o none
kluis principal credential add --id "$id" --issuer cluster --subject system:serviceaccount:a:b -o none
workload=$(sign '{"alg":"RS256","kid":"k"}' "{\"iss\":\"https://k8s.example.org\",\"sub\":\"system:serviceaccount:a:b\",
    \"aud\":[\"api://kluis\"],\"exp\":$((now + 600))}")
asserted "$workload"
good workload
asserted "$(sign '{"alg":"RS256","kid":"k"}' "$(echo "$workload" | cut -d. -f2 | unb64 | jq -c '.exp |= tostring')")"
bad '401 invalid_client 700027' '"exp" must be a time' # Only a client's own assertion may have strings.
own=$id id=00000000-0000-0000-0000-000000000001
asserted "$workload"
bad '401 invalid_client 700027' 'another principal'
id=$own

# ---- people: a password, and what comes after it
person() { token client_id=$app scope="https://management.kluis.localhost:$https//.default offline_access openid profile" "$@"; }
person grant_type=password username=Ann@example.org password="$(cat password)" client_info=1
good password
[ "$(claims .id_token | jq -r '[.iss, .aud, .tid, .oid, .preferred_username, .upn, .name] | join(" ")')" = \
    "$login/$tenant/v2.0 $app $tenant $ann ann@example.org ann@example.org ann@example.org" ] ||
    fail "$(claims .id_token)"
[ "$(get .client_info | unb64 | jq -r '"\(.uid) \(.utid)"')" = "$ann $tenant" ] || fail "$(get .client_info | unb64)"
refresh=$(get .refresh_token)
get .id_token >id_token
# A token that the node has verified and cached for one audience is still refused for another.
curl -fsS -o /dev/null --noproxy '*' --resolve "management.kluis.localhost:$https:127.0.0.1" --cacert "$KLUIS_CA_FILE" \
    -H "Authorization: Bearer $(get .access_token)" \
    "https://management.kluis.localhost:$https/subscriptions?api-version=2022-12-01" || fail "the management host refuses its token"
[ "$(known "$(get .access_token)")" = 401 ] || fail "a vault takes a token for the management host"
token client_id=$app grant_type=refresh_token refresh_token="$refresh" scope="$vault_scope"
good refresh_token
[ "$(known "$(get .access_token)")" = 403 ] || fail "a user without permissions did not get 403: $(known "$(get .access_token)")"
[ "$(known "$(cat id_token)")" = 401 ] || fail "a vault takes an id_token"
[ "$(known "$refresh")" = 401 ] || fail "a vault takes a refresh_token"
token client_id=1950a258-227b-4e31-a9cf-717495945fc2 grant_type=refresh_token refresh_token="$refresh" scope=openid
bad '400 invalid_grant 70008' 'another program'
person grant_type=password username=ann@example.org password=wrong
bad '400 invalid_grant 50126' 'the name or the password is wrong'
person grant_type=password username=ann@example.org
bad '400 invalid_request 900144' password
token client_id=az grant_type=password username=ann@example.org password=wrong scope=openid
bad '400 unauthorized_client 700016' "'az' was not found"

# ---- the id_token's signature is that of a published key
web "${jwks#"$login"}"
kid=$(cut -d. -f1 id_token | unb64 | jq -r .kid)
[ "$(get "[.keys[] | select(.kid == \"$kid\") | .alg, .e] | join(\" \")")" = 'RS256 AQAB' ] || fail "$(cat answer)"
modulus=$(get ".keys[] | select(.kid == \"$kid\") | .n" | unb64 | xxd -p | tr -d '\n')
printf 'asn1=SEQUENCE:key\n[key]\nn=INTEGER:0x%s\ne=INTEGER:65537\n' "$modulus" >asn1
openssl asn1parse -genconf asn1 -noout -out key.der
openssl rsa -RSAPublicKey_in -inform DER -in key.der -pubout -out published.pem 2>/dev/null
cut -d. -f3 id_token | unb64 >signature
cut -d. -f1,2 id_token | tr -d '\n' | openssl dgst -sha256 -verify published.pem -signature signature >verified ||
    fail "$(cat verified)"

# ---- a browser: the page, and the code that it sends to the program
verifier=$(openssl rand -hex 32)
challenge=$(printf %s "$verifier" | openssl dgst -sha256 -binary | b64)
redirect=http://localhost:8400
# page REDIRECT MORE: what the browser is sent to.
page() {
    echo "/$tenant/oauth2/v2.0/authorize?client_id=$app&response_type=code&scope=openid&state=s%26%3C1&nonce=n1&redirect_uri=$(encode "$1")$2"
}
pkce="&code_challenge=$challenge&code_challenge_method=S256"
origin=$login
# submit PATH CURL-OPTIONS...: the form of the page that is in `answer`.
submit() {
    local hidden cookie
    cookie=$(header Set-Cookie | cut -d\; -f1)
    hidden=$(sed -n 's/.*name="token" value="\([^"]*\)".*/\1/p' answer)
    web -H "Cookie: $cookie" -H "Origin: $origin" --data-urlencode "token=$hidden" "${@:2}" "$1"
}
web "$(page "$redirect" "$pkce&login_hint=%22%3E%3Cscript%3E")"
good page
if grep -q '<script' answer; then fail "not escaped: $(cat answer)"; fi
header Content-Security-Policy | grep -q "default-src 'none'.*form-action 'self' $redirect; frame-ancestors 'none'" ||
    fail "$(cat headers)"
submit "$(page "$redirect" "$pkce&login_hint=%22%3E%3Cscript%3E")" -d name=ann@example.org -d password=wrong
shows 400 'The name or the password is wrong'
web "$(page "$redirect" "$pkce")"
submit "$(page "$redirect" "$pkce")" -d name=ann@example.org --data-urlencode "password=$(cat password)"
[ "$status" = 302 ] || fail "$status $(cat answer)"
code=$(header Location | sed -n 's,^http://localhost:8400?code=\([A-Za-z0-9_-]*\)&state=s%26%3C1$,\1,p')
[ -n "$code" ] || fail "$(cat headers)"
redeem() { token client_id=$app grant_type=authorization_code code="$code" scope="$vault_scope openid" "$@"; }
redeem redirect_uri=$redirect code_verifier=wrong
bad '400 invalid_grant 70008' verifier
# of several at the same time one gets it
declare -a tries
for i in 1 2 3 4; do
    (mkdir "try$i" && cd "try$i" && redeem redirect_uri=$redirect code_verifier="$verifier" && echo "$status" >status) &
    tries[i]=$!
done
wait "${tries[@]}"
[ "$(cat try?/status | sort | tr '\n' ' ')" = '200 400 400 400 ' ] || fail "at the same time: $(cat try?/status try?/answer)"
cp "$(dirname "$(grep -l 200 try?/status)")/answer" .
[ "$(claims .id_token | jq -r .nonce)" = n1 ] || fail "$(claims .id_token)"
redeem redirect_uri=$redirect code_verifier="$verifier"
bad '400 invalid_grant 70008' 'used before'

# the newest clients want a form
web "$(page "$redirect/" "$pkce&response_mode=form_post")"
submit "$(page "$redirect/" "$pkce&response_mode=form_post")" -d name=ann@example.org --data-urlencode "password=$(cat password)"
shows 200 "<form method=\"post\" action=\"$redirect/\">"
shows 200 'name="state" value="s&#38;&#60;1"'
code=$(sed -n 's/.*name="code" value="\([^"]*\)".*/\1/p' answer)
redeem redirect_uri=$redirect/ code_verifier="$verifier"
good form_post

# what is wrong with the address: said here, or to the program
for to in https://localhost:8400 http://localhost.example.org http://example.org/ http://localhost:8400@example.org \
    http://localhost:99999 'http://localhost:8400/"><' 'http://127.0.0.1:8400?x=y'; do
    web "$(page "$to" "$pkce")"
    shows 400 AADSTS50011
done
web "$(page "$redirect" "")"
[ "$status" = 302 ] && header Location | grep -q "^$redirect?error=invalid_request&.*state=s%26%3C1$" || fail "$(cat headers)"
web "$(page "$redirect" "$pkce&response_mode=fragment")"
header Location | grep -q 'error=unsupported_response_type' || fail "$(cat headers)"

# forms of other pages, of other sites, and without a cookie
web "$(page "$redirect" "$pkce")"
submit "$(page http://localhost:8401 "$pkce")" -d name=ann@example.org -d password=x
[ "$status" = 403 ] || fail "the form of another page: $status"
web "$(page "$redirect" "$pkce")"
origin=https://example.org submit "$(page "$redirect" "$pkce")" -d name=ann@example.org -d password=x
[ "$status" = 403 ] || fail "another origin: $status"
web -d "token=$(printf %043d 0)" -d name=ann@example.org -d password=x -H "Origin: $login" "$(page "$redirect" "$pkce")"
[ "$status" = 403 ] || fail "no cookie: $status"

# ---- a program without a browser
post "/$tenant/oauth2/v2.0/devicecode" client_id=$app scope=openid
good devicecode
device=$(get .device_code) user_code=$(get .user_code)
[ "$(get .verification_uri)" = "$login/device" ] || fail "$(cat answer)"
get .message | grep -qF "$user_code" || fail "$(cat answer)"
device_grant=urn:ietf:params:oauth:grant-type:device_code
poll() { token client_id=$app grant_type=$device_grant device_code="$device" scope="$vault_scope"; }
device_grant=device_code poll # as clients in JavaScript call it
bad '400 authorization_pending 70016' 'has not approved this device code yet'
poll
bad '400 authorization_pending 70016' 'has not approved this device code yet'
web /device
submit /device -d user_code=BCDF-GHJK
shows 400 'The code is unknown or has expired'
web /device
submit /device -d "user_code=$(echo "$user_code" | tr -d - | tr '[:upper:]' '[:lower:]')"
shows 200 "Azure CLI ($app)"
web /device
submit /device -d "user_code=$user_code" -d name=ann@example.org --data-urlencode "password=$(cat password)"
shows 200 'continues automatically'
poll
good device
poll
bad '400 expired_token 70019' 'Start the login again'

# Python names its scope only at the start, as RFC 8628 says.
post "/$tenant/oauth2/v2.0/devicecode" client_id=$app scope="$vault_scope openid"
device=$(get .device_code) user_code=$(get .user_code)
web /device
submit /device -d "user_code=$user_code" -d name=ann@example.org --data-urlencode "password=$(cat password)"
token client_id=$app grant_type=$device_grant device_code="$device"
is https://vault.kluis.localhost jq -r .aud <(claims .access_token)

# ---- a password change invalidates refresh tokens; repeated failed logins are throttled
echo 'another horse battery' >password
kluis principal update --id ann@example.org --password-file password -o none
token client_id=$app grant_type=refresh_token refresh_token="$refresh" scope="$vault_scope"
bad '400 invalid_grant 70008' 'the password has changed'
for _ in $(seq 8); do # the first delay is only a second, so it can end before the next attempt
    person grant_type=password username=bob@example.org password=wrong
    [ "$status" != 429 ] || break
done
[ "$status" = 429 ] && [ "$(header Retry-After)" -ge 1 ] || fail "failed logins are not throttled: $status $(cat headers)"
if grep -qF -e "$secret" -e 'horse battery' log; then fail "a secret is in the log"; fi
