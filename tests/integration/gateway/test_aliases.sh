#!/usr/bin/env bash
# Usage: test_aliases.sh KLUISD KLUIS
# Tests aliases of the HTTPS hosts. Most of them are Microsoft's names, so the test runs in a network
# that has only loopback, with a hosts file of its own.
set -eu
if [ -z "${KLUIS_NAMESPACES:-}" ]; then
    namespaces=(unshare --net --mount --pid --fork --kill-child --mount-proc)
    "${namespaces[@]}" true 2>/dev/null || exit 77
    KLUIS_NAMESPACES=own exec "${namespaces[@]}" "$(realpath "$0")" "$(realpath "$1")" "$(realpath "$2")"
fi
ip link set lo up
. "$(dirname "$0")/gate.sh"
echo '127.0.0.1 localhost login.microsoftonline.com management.azure.com graph.microsoft.com shop.vault.azure.net' >hosts
mount --bind hosts /etc/hosts

{ read -r client && read -r secret; } <node/service.login
tenant=$(kluis whoami --query tenantId) admin=$(cat "$KLUIS_TOKEN_FILE")
kluis vault create -n shop --enable-rbac-authorization -o none
shop=$(kluis vault show -n shop --query id)
for name in one two; do kluis secret set --vault-name shop --name $name --value v -o none; done
login=https://login.microsoftonline.com arm=https://management.azure.com graph=https://graph.microsoft.com
secrets=https://shop.vault.azure.net/secrets

# asks STATUS LOGIN-URL RESOURCE: asks for a token with the client secret.
asks() {
    send "$1" POST "$2/$tenant/oauth2/v2.0/token" -d grant_type=client_credentials -d "client_id=$client" \
        --data-urlencode "client_secret=$secret" -d "scope=$3/.default"
}
token_for() { asks 200 "$@" && get .access_token; }
b64() { base64 -w 0 | tr '+/' '-_' | tr -d =; }
# asserts STATUS AUDIENCE: logs in with a certificate.
asserts() {
    local text
    text=$(printf '{"alg":"RS256"}' | b64).$(jq -cjn --arg aud "$2" --arg id "$client" \
        '{$aud, iss: $id, sub: $id, jti: "a", exp: (now + 600 | floor)}' | b64)
    send "$1" POST "https://login.kluis.localhost/$tenant/oauth2/v2.0/token" -d grant_type=client_credentials \
        -d "client_id=$client" -d scope=https://vault.kluis.localhost/.default \
        -d "client_assertion=$text.$(printf %s "$text" | openssl dgst -sha256 -sign key.pem -binary | b64)"
}
openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=app -days 30 2>/dev/null
kluis principal credential add --id "$client" --certificate cert.pem -o none

# ---- off by default
for url in "$login/common/discovery/keys" "$arm/tenants" "$graph/v1.0/me" "$secrets"; do send 404 GET "$url" --insecure; done
asks 400 https://login.kluis.localhost https://vault.azure.net
asserts 401 "$login/$tenant/oauth2/v2.0/token"
refused 2 'only be used with --dev' "$kluisd" --microsoft-names --config node/kluisd.conf

# ---- an existing development node gets the names, by default on port 443
with_names() {
    restart --dev --dir "$PWD/node" --listen "127.0.0.1:$port" --microsoft-names "$@"
    for _ in $(seq 600); do
        ! grep -q 'kluis is ready' log || break
        sleep 0.1
    done
}
with_names --https 127.0.0.2:7443
if ! grep -q '^  127.0.0.2 login' log || ! grep -q 'forward that port to port 7443' log; then fail "$(cat log)"; fi
with_names
https=443
# shellcheck disable=SC2016 # The inner shell expands the variables.
is "$tenant unset" env AZURE_AUTHORITY_HOST=earlier sh -c '. node/env && echo "$AZURE_TENANT_ID ${AZURE_AUTHORITY_HOST-unset}"'
curl -sS --fail --noproxy '*' --cacert "$KLUIS_CA_FILE" -o answer "$login/$tenant/v2.0/.well-known/openid-configuration"
is "$login/$tenant/v2.0 $login/$tenant/oauth2/v2.0/token" get '"\(.issuer) \(.token_endpoint)"'

# ---- challenges follow the name. As in Azure, Go gets the tenant's id.
is "authorization=\"$login/$tenant\", resource=\"https://vault.azure.net\"" challenge "$secrets" azsdk-go-azsecrets/v1.4.0
is "authorization=\"$login/$tenant\", resource=\"$arm\"" challenge "$arm/tenants" any
is 'authorization="https://login.kluis.localhost/", resource="https://vault.kluis.localhost"' \
    challenge https://shop.vault.kluis.localhost/secrets azsdk-go-azsecrets/v1.4.0

# ---- a token works at every name of its API, and at no other API
vault_token=$(token_for "$login" https://vault.azure.net)
arm_token=$(token_for https://login.windows.net https://management.core.windows.net/)
graph_token=$(token_for "$login" "$graph/")
call "$vault_token" 200 GET 'https://shop.vault.kluis.localhost/secrets?api-version=7.4'
is https://shop.vault.kluis.localhost get '.value[0].id | split("/secrets")[0]'
call "$arm_token" 401 GET "$secrets?api-version=7.4"
call "$vault_token" 401 GET "$arm/tenants?api-version=2022-12-01"
call "$arm_token" 401 GET "$graph/v1.0/users"
for resource in "$login" https://shop.vault.azure.net https://storage.azure.com; do asks 400 "$login" "$resource"; done
get .error_description | grep -qF https://vault.azure.net/.default || fail "$(cat answer)"
asserts 200 "$login/$tenant/oauth2/v2.0/token"
asserts 401 "$arm/$tenant/oauth2/v2.0/token"

# ---- URLs in answers follow the name
call "$vault_token" 200 GET "$secrets?api-version=7.4&maxresults=1"
is 'https://shop.vault.azure.net https://shop.vault.azure.net' get '[.value[0].id, .nextLink | split("/secrets")[0]] | join(" ")'
call "$arm_token" 200 GET "$arm$shop?api-version=2023-07-01"
is https://shop.vault.azure.net/ get .properties.vaultUri
call "$arm_token" 200 PUT "$arm${shop%/providers/*}/providers/Microsoft.Resources/deployments/d?api-version=2022-09-01" \
    "$(jq -n --arg uri "[reference('$shop', '2023-07-01').vaultUri]" '{properties: {mode: "Incremental", template: {
        "$schema": "deploymentTemplate.json#", contentVersion: "1.0.0.0", resources: [],
        outputs: {uri: {type: "string", value: $uri}, dns: {type: "string", value: "[environment().suffixes.keyvaultDns]"}}}}}')"
is 'https://shop.vault.azure.net/ .vault.azure.net' get '.properties.outputs | "\(.uri.value) \(.dns.value)"'
send 200 GET "$arm/metadata/endpoints?api-version=2022-09-01"
is "$arm $graph vault.azure.net" get '"\(.resourceManager) \(.graph) \(.suffixes.keyVaultDns)"'
call "$graph_token" 200 GET "$graph/v1.0/users"
is "$graph" get '."@odata.context" | split("/v1.0")[0]'

# ---- a user's ID token names the login host that was used
send 200 POST "$login/organizations/oauth2/v2.0/token" -d grant_type=password -d client_id=04b07795-8ddb-461a-bbee-02f9e1bf7b46 \
    -d "username=$(head -n 1 node/portal.login)" --data-urlencode "password=$(tail -n 1 node/portal.login)" -d "scope=$arm/.default"
is "$login/$tenant/v2.0" get '.id_token | split(".")[1] | gsub("-"; "+") | gsub("_"; "/") | @base64d | fromjson.iss'

# ---- Microsoft's login host vouches only for the cluster's own hosts
send 200 GET "$login/common/discovery/instance?authorization_endpoint=https://login.kluis.localhost/common/oauth2/authorize"
send 400 GET "$login/common/discovery/instance?authorization_endpoint=https://login.example.org/common/oauth2/authorize"
is invalid_instance get .error

# ---- the portal stays under the domain
send 302 GET "$arm/portal/"
grep -qi '^Location: https://management.kluis.localhost/portal/' headers || fail "$(cat headers)"
send 200 GET https://management.kluis.localhost/portal/

# ---- a managed identity serves the audiences of the aliases
# shellcheck disable=SC2016 # The inner shell expands the variables.
token=$(env -u KLUIS_TOKEN_FILE KLUIS_CLIENT_ID="$client" KLUIS_CLIENT_SECRET="$secret" kluis exec --managed-identity -- sh -c \
    'curl -sS -H "X-IDENTITY-HEADER: $IDENTITY_HEADER" "$IDENTITY_ENDPOINT?api-version=2019-08-01&resource=https://vault.azure.net"' |
    jq -r .access_token)
call "$token" 200 GET "$secrets/one?api-version=7.4"

# ---- an API without an alias keeps its name, and the node reports what its certificate lacks
sed -i '/_aliases/d' node/kluisd.conf
reconfigure 'vault_aliases = vault.azure.net, Vault.Old.Example'
grep -qF 'lacks the names *.vault.old.example,' log || fail "$(cat log)"
send 200 GET 'https://shop.vault.old.example/secrets/one?api-version=7.4' --insecure -H "Authorization: Bearer $admin"
is https://shop.vault.old.example get '.id | split("/secrets")[0]'
is 'authorization="https://login.kluis.localhost/", resource="https://vault.azure.net"' challenge "$secrets" azsdk-go-azsecrets/v1.4.0
send 404 GET "$login/common/discovery/keys"

# ---- a Go program with the tenant adfs keeps its challenge under a former domain, and under the domain azure.net
go_tenant() { challenge "$secrets" azsdk-go-azsecrets/v1.4.0 | sed 's|authorization="https://[^/]*/\([^"]*\)".*|\1|'; }
reconfigure $'vault_aliases = vault.azure.net\nlogin_aliases = login.azure.net\nadfs_challenge = yes'
is adfs go_tenant
sed -i 's/^domain = .*/domain = azure.net/' node/kluisd.conf
reconfigure $'vault_aliases = vault.azure.net\nlogin_aliases = login.microsoftonline.com'
is '' go_tenant
