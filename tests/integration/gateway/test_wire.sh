#!/usr/bin/env bash
# Usage: test_wire.sh KLUISD KLUIS
# Tests what Terraform, the Go SDK, new SDKs, proxies and OAuth libraries need from the gateway: API
# versions, challenges, cloud metadata, token endpoints and HTTP conformance. Also tests what `kluis
# az-env` reads from a node.
set -eu
. "$(dirname "$(realpath "$0")")/gate.sh"

at=kluis.localhost:$https
auth="Authorization: Bearer $(cat "$KLUIS_TOKEN_FILE")"
secret="team.vault.$at/secrets/db?api-version=7.4"
tenant=$(kluis whoami --query tenantId -o tsv)

# sends STATUS HOST/PATH CURL-OPTIONS...: the body is in `answer` then, and the headers are in `headers`.
sends() {
    status=$(curl -sS -g --path-as-is --max-time 60 --noproxy '*' --connect-to ::127.0.0.1: --cacert "$KLUIS_CA_FILE" \
        "${@:3}" -D headers -o answer -w '%{http_code}' "https://$2") || fail "$2: no answer"
    [ "$status" = "$1" ] || fail "$2: $status, not $1: $(cat answer)"
}
header() { tr -d '\r' <headers | sed -n "s/^$1: //Ip"; }

# ---- API versions
gives v .value PUT /secrets/db '{"value":"v"}'
for version in 2016-10-01 7.0 7.2-preview 7.6-preview.2 7.10 8.0 2026-04-01 2099-12-31-preview 2030-01-01-preview.3; do
    api=$version gives v .value GET /secrets/db
done
for version in 2016-09-30 6.9 7 7. 7.4x 7.4-preview. 2026-13-01 2026-4-001 2026-04-01-beta; do
    api=$version refuses '400 BadParameter' "($version) is not recognized" GET /secrets/db
done

# ---- conditional writes
cas="team.vault.$at/secrets/cas?api-version=7.4"
puts() { sends "$1" "$cas" -X PUT -H "$auth" -H 'Content-Type: application/json' -d "{\"value\":\"$2\"}" "${@:3}"; }
puts 412 never -H 'If-Match: *'
puts 200 one -H 'If-None-Match: *'
first=$(header ETag)
is "$first" jq '.id | split("/")[-1]' answer
puts 412 never -H 'if-none-match: *'
is PreconditionFailed get .error.code
puts 200 two -H "If-Match: $first"
second=$(header ETag)
puts 412 never -H "If-Match: $first"
for tag in "W/$second" "W/$second, $first"; do puts 412 never -H "If-Match: $tag"; done
for tag in "$first, $second" '"1"' "${second%?}"; do puts 400 never -H "If-Match: $tag"; done
puts 400 never -H 'If-Match;'
puts 400 never -H "If-None-Match: $first"
puts 400 never -H "If-Match: $second" -H 'If-None-Match: *'
sends 400 "$cas" -X DELETE -H "$auth" -H "If-Match: $first"
sends 400 "$cas" -X PATCH -H "$auth" -H "If-Match: $first" -H 'Content-Type: application/json' -d '{"tags":{}}'
sends 200 "$cas" -H "$auth"
is "two $second" echo "$(get .value) $(header ETag)"
puts 200 three -H "If-Match: ${second//\"/}"
puts 200 four -H 'If-Match: *'
# A retry gets the result of its first attempt, but a request with another condition is not a retry.
fourth=$(header ETag)
for _ in 1 2; do puts 200 five -H "If-Match: $fourth" -H 'x-ms-client-request-id: cas'; done
puts 412 five -H "If-Match: $first" -H 'x-ms-client-request-id: cas'
puts 412 five -H 'If-None-Match: *' -H 'x-ms-client-request-id: cas'

# ---- Terraform appends its paths to a vault URI that ends in a slash
gives EC .key.kty POST //keys/k/create '{"kty":"EC"}'
gives "$(url team)/keys/k" '.value[0].kid' GET //keys

# ---- a write refuses a condition that it would ignore
key="team.vault.$at/keys/k" json='Content-Type: application/json'
sends 400 "$key?api-version=7.4" -X PATCH -H "$auth" -H 'If-Match: "1"' -H "$json" -d '{"key_ops":["sign"]}'
sends 400 "$key?api-version=7.4" -X DELETE -H "$auth" -H 'If-Match: "1"'
sends 400 "$key/create?api-version=7.4" -H "$auth" -H 'If-None-Match: *' -H "$json" -d '{"kty":"EC"}'

# ---- attributes that newer versions added
added='.attributes | [has("exportable"), has("hsmPlatform")] | join(" ")'
api=2016-10-01 gives 'false false' "$added" GET /keys/k
api=7.3 gives 'true false' "$added" GET /keys/k
for version in 7.5-preview.1 7.10 8.0 2099-01-01; do api=$version gives 'true true' "$added" GET /keys/k; done

# ---- only the Go SDK gets a challenge without a tenant
sends 401 "$secret" -A 'azsdk-go-azkeys/v1.4.0 (go1.25; linux)'
is "Bearer authorization=\"https://login.$at/\", resource=\"https://vault.$at\"" header WWW-Authenticate
for agent in 'azsdk-js-keyvault-keys/4.11.0' ''; do
    sends 401 "$secret" -A "$agent"
    is "Bearer authorization=\"https://login.$at/$tenant\", resource=\"https://vault.$at\"" header WWW-Authenticate
done

# ---- .NET writes two slashes after the collection in three requests
kluis certificate create --vault-name team --name c --policy "$(kluis certificate get-default-policy)" -o none
kluis vault create -n copy -o none
for object in keys/k certificates/c; do
    ask POST "/$object/backup"
    vault=copy gives "$object" '.id // .key.kid | split("/")[3:5] | join("/")' POST "/${object%/*}//restore" "$(cat answer)"
done
ask GET /secrets/c
gives "$(url team)/certificates/imported/policy" .policy.id POST /certificates//imported/import "$(jq -c '{value}' answer)"
# Elsewhere an empty segment is still an empty name, so that a missing name never selects another object.
refuses '400 BadParameter' name GET /secrets//db
refuses '400 BadParameter' name POST /keys//k/sign '{"alg":"ES256","value":"AAAA"}'
refuses '405 MethodNotAllowed' 'HTTP method' DELETE /secrets//db

# ---- Ansible sends a curve with the default key type
gives 'RSA false' '.key | "\(.kty) \(has("crv"))"' POST /keys/curved/create '{"kty":"RSA","crv":"P-521"}'
refuses '400 BadParameter' crv POST /keys/curved/create '{"kty":"RSA","crv":"P-1"}'

# ---- cloud metadata, and the token endpoint that Terraform derives from it
for version in 1.0 2015-01-01; do
    sends 200 "management.$at/metadata/endpoints?api-version=$version"
    is "https://graph.$at/ https://management.$at/ https://login.$at/adfs" \
        get '[.graphEndpoint, .galleryEndpoint, .authentication.loginEndpoint] | join(" ")'
done
sends 200 "management.$at/metadata/endpoints?api-version=2022-09-01"
is 'AAD common' get '.authentication | "\(.identityProvider) \(.tenant)"'
login=$(get '.authentication.loginEndpoint | ltrimstr("https://")')
kluis cluster upgrade -o none
kluis principal create --name app -o json >service 2>said
id=$(jq -r .appId service) password=$(jq -r .password service)
grant=(-d grant_type=client_credentials -d "scope=https://vault.$at/.default")
in_form=(-d "client_id=$id" --data-urlencode "client_secret=$password")
sends 200 "$login/$tenant/oauth2/v2.0/token" "${grant[@]}" "${in_form[@]}"
sends 400 "$login/11111111-2222-3333-4444-555555555555/oauth2/v2.0/token" "${grant[@]}" "${in_form[@]}"
is invalid_tenant get .error

# ---- HTTP Basic client authentication; both parts are form-encoded
token=login.$at/$tenant/oauth2/v2.0/token
basic=${id//-/%2D}:$(jq -r '.password | @uri' service)
sends 200 "$token" "${grant[@]}" -u "$basic"
sends 403 "$secret" -H "Authorization: Bearer $(get .access_token)"
sends 200 "$token" "${grant[@]}" -u "$basic" -d "client_id=$id"
sends 200 "$token" "${grant[@]}" -u proxy:other "${in_form[@]}"
sends 400 "$token" "${grant[@]}" -u "$basic" -d client_id=11111111-2222-3333-4444-555555555555
is invalid_request get .error
for malformed in '!' "$(printf 'no colon' | base64)" "$(printf 'a:%%zz' | base64)" "$(printf 'a:b\0c' | base64)"; do
    sends 401 "$token" "${grant[@]}" -H "Authorization: Basic $malformed"
    get .error_description | grep -q 'Authorization header' || fail "$malformed: $(cat answer)"
done
sends 401 "$token" "${grant[@]}" -u "$id:wrong"
is invalid_client get .error
is 'Basic realm="kluis"' header WWW-Authenticate
sends 401 "$token" "${grant[@]}"
is '' header WWW-Authenticate
sends 200 "login.$at/common/v2.0/.well-known/openid-configuration"
is true get '.token_endpoint_auth_methods_supported | any(. == "client_secret_basic")'
if grep -qF -e "$password" -e "$(printf %s "$basic" | base64 -w 0)" -r log node; then fail 'the client secret was written down'; fi

# ---- HEAD, Allow and HTTP/1.0
sends 200 "$secret" -H "$auth"
length=$(header Content-Length)
sends 200 "$secret" -H "$auth" --head
is "$length" header Content-Length
sends 401 "$secret" --head
sends 404 "team.vault.$at/secrets/none?api-version=7.4" -H "$auth" --head
sends 405 "$secret" -H "$auth" -X TRACE
is 'GET, HEAD, PUT, PATCH, DELETE' header Allow
sends 405 "$token" --head
is POST header Allow
sends 200 "$secret" -H "$auth" --http1.0 --no-alpn
is close header Connection
refuses '400 BadParameter' 'contains \u0000' PUT /secrets/db '{"value":"a\u0000b"}'

# ---- chunk extensions are ignored, up to a total length
# chunked N: sets a secret, after N chunks of one blank with 500 bytes of extensions each, and prints the status.
chunked() {
    python3 - "$1" "$https" "$auth" <<'END'
import os, socket, ssl, sys
n, port, auth = int(sys.argv[1]), int(sys.argv[2]), sys.argv[3]
host = "team.vault.kluis.localhost"
tls = ssl.create_default_context(cafile=os.environ["KLUIS_CA_FILE"])
with tls.wrap_socket(socket.create_connection(("127.0.0.1", port), 60), server_hostname=host) as s:
    s.sendall((f"PUT /secrets/db?api-version=7.4 HTTP/1.1\r\nHost: {host}\r\n{auth}\r\n"
               "Content-Type: application/json\r\nTransfer-Encoding: chunked\r\n\r\n"
               + f"1;{'a' * 499}\r\n \r\n" * n + 'd\r\n{"value":"y"}\r\n0\r\n\r\n').encode())
    print(s.makefile().readline().split()[1])
END
}
is 200 chunked 49
is 413 chunked 50

# ---- az-env gets the settings that its options omit from the node
grep -q 'kluis az-env' log || fail "the development node does not name az-env: $(cat log)"
sends 200 "management.$at/subscriptions?api-version=2022-12-01" -H "$auth"
subscription=$(get '.value[0].subscriptionId')
terraform='environment.[ARM_METADATA_HOSTNAME, ARM_TENANT_ID, ARM_SUBSCRIPTION_ID] | join(`" "`, @)'
# for_terraform OPTIONS...: prints the variables of Terraform; warnings go to the file `said`.
for_terraform() { kluis az-env --query "$terraform" "$@" 2>said || fail "$(cat said)"; }
is "management.$at $tenant $subscription" for_terraform
is '' cat said
kluis az-env >guide
grep -q 'location = "local"' guide || fail "the location is not named: $(cat guide)"
is "management.$at $tenant $subscription" env -u KLUIS_TOKEN_FILE KLUIS_CLIENT_ID="$id" KLUIS_CLIENT_SECRET="$password" \
    kluis az-env --query "$terraform"
# --domain alone still means port 443, as behind a load balancer.
is "management.kluis.localhost $tenant $subscription" for_terraform --domain kluis.localhost
grep -qF -e "--https-port $https" said || fail "no warning about the port: $(cat said)"
refused 10 'serves kluis.localhost' kluis az-env --domain other.example --https-port 443 --shell
echo wrong >wrong.token
refused 2 'Give --domain' kluis az-env --token-file wrong.token

# ---- az-env names the CA file that verifies the HTTPS certificate, also after a company's was installed
unset SSL_CERT_FILE REQUESTS_CA_BUNDLE NODE_EXTRA_CA_CERTS
ca_of() { kluis az-env --query 'environment.REQUESTS_CA_BUNDLE || `"none"`' "$@" 2>said; }
is "$KLUIS_CA_FILE" ca_of
new_key=(-newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc)
openssl req -x509 "${new_key[@]}" -keyout root.key -out root.crt -subj '/CN=Company root' 2>/dev/null
# issue_https HOST: replaces the node's HTTPS certificate with one that the company's CA issues for HOST.
issue_https() {
    openssl req -x509 "${new_key[@]}" -keyout node/https.key -out node/https.crt -subj /CN=company \
        -CA root.crt -CAkey root.key -addext "subjectAltName = DNS:$1" 2>/dev/null
}
issue_https login.kluis.localhost
# serve_once ADDRESS LOG: starts a web server that presents root.crt to one client, and waits until it listens.
serve_once() {
    openssl s_server -www -accept "$1" -naccept 1 -cert root.crt -key root.key >"$2" 2>&1 &
    for _ in $(seq 100); do
        ! grep -q ACCEPT "$2" || break
        sleep 0.1
    done
}
# A web server on the clients' port, whose certificate is for another name, does not decide.
serve_once 127.0.0.1:0 web
SSL_CERT_FILE=root.crt is "$KLUIS_CA_FILE" ca_of --https-port "$(sed -n 's/^ACCEPT .*://p' web)"
# Neither does one that has the node's port number on another address.
serve_once "127.0.0.2:$https" other
SSL_CERT_FILE=root.crt is "$KLUIS_CA_FILE" ca_of --endpoint "127.0.0.2:$port" --endpoint "127.0.0.1:$port"
wait $!
"$kluisd" --reload "$pid"
[ "$(ca_of || echo $?)" = $'none\n10' ] || fail "the CA is not left out: $(cat said)"
grep -qF 'comes from the CA /CN=Company root' said || fail "no warning about the CA: $(cat said)"
SSL_CERT_FILE=root.crt is "$PWD/root.crt" ca_of
cat "$KLUIS_CA_FILE" root.crt >both.crt
is "$PWD/both.crt" ca_of --ca-file both.crt
# A certificate that covers only the vaults still serves programs that already have a token.
issue_https '*.vault.kluis.localhost'
"$kluisd" --reload "$pid"
SSL_CERT_FILE=root.crt is "$PWD/root.crt" ca_of
issue_https other.example
"$kluisd" --reload "$pid"
SSL_CERT_FILE=root.crt is "$KLUIS_CA_FILE" ca_of
grep -qF 'kluisd --check' said || fail "the warning does not say what to do: $(cat said)"
