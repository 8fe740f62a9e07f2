#!/usr/bin/env bash
# Usage: test_powershell.sh KLUISD KLUIS
# Replays the requests of Azure PowerShell, as the source of Az.Accounts and Az.KeyVault makes them,
# because those modules are not available to the tests. A comment names the cmdlet of each step.
set -eu
. "$(dirname "$(realpath "$0")")/gate.sh"

at=kluis.localhost:$https
arm() { call "$arm_token" "$1" "$2" "https://management.$at$3" "${4-}"; }
graph() { call "$graph_token" "$1" "$2" "https://graph.$at/v1.0$3" "${4-}"; }
data() { call "$vault_token" "$1" "$2" "https://$vault.vault.$at$3?api-version=7.0" "${4-}"; }

# ---- Add-AzEnvironment -ARMEndpoint
send 200 GET "https://management.$at/metadata/endpoints?api-version=1.0"
authority=$(get .authentication.loginEndpoint) arm_resource=$(get '.authentication.audiences[0]')
graph_resource=$(get .graphEndpoint)
is "https://login.$at/adfs" echo "$authority" # This ending makes it an ADFS environment.

# ---- Add-AzEnvironment as kluis az-env prints it. The DNS suffix must be a host name without a port.
kluis az-env --domain kluis.localhost --https-port 443 >guide
for setting in '-EnableAdfsAuthentication' '-ActiveDirectoryEndpoint https://login.kluis.localhost/adfs/' \
    '-AzureKeyVaultDnsSuffix vault.kluis.localhost ' '-MicrosoftGraphUrl https://graph.kluis.localhost ' \
    '-MicrosoftGraphEndpointResourceId https://graph.kluis.localhost/' "-Tenant $(kluis whoami --query tenantId)"; do
    grep -qF -e "$setting" guide || fail "az-env leaves out $setting"
done
kluis az-env >guide
if grep -q Add-AzEnvironment guide || ! grep -q 'PowerShell.*443' guide; then fail "$(cat guide)"; fi

# ---- Connect-AzAccount -ServicePrincipal
{ read -r client && read -r secret; } <node/service.login
send 200 GET 'https://login.kluis.localhost/.well-known/webfinger?rel=http://schemas.microsoft.com/rel/trusted-realm&resource=https://login.kluis.localhost'
log_in() { # RESOURCE: in an ADFS environment, the scope ends in /openid instead of /.default.
    send 200 POST "$authority/oauth2/token" -d grant_type=client_credentials -d "client_id=$client" \
        --data-urlencode "client_secret=$secret" --data-urlencode "scope=$1/openid"
    get .access_token
}
arm_token=$(log_in "$arm_resource") graph_token=$(log_in "$graph_resource") vault_token=$(log_in "https://vault.$at")
arm 200 GET '/tenants?api-version=2021-01-01'
tenant=$(get '.value[0].tenantId')
arm 200 GET '/subscriptions?api-version=2021-01-01'
is "Enabled $tenant" get '.value[0] | "\(.state) \(.tenantId)"'
subscription=$(get '.value[0].id')

# ---- New-AzKeyVault -DisableRbacAuthorization
vaults="$subscription/resources?\$filter=resourceType%20eq%20'Microsoft.KeyVault%2Fvaults'&api-version=2016-09-01"
arm 200 GET "$vaults"
is team get '[.value[].name] | join(" ")'
for vault in shop other; do
    arm 200 PUT "$subscription/resourceGroups/default/providers/Microsoft.KeyVault/vaults/$vault?api-version=2023-07-01" '{
        "location": "local", "properties": {"tenantId": "'"$tenant"'", "sku": {"name": "standard", "family": "A"},
        "accessPolicies": [], "vaultUri": "", "enableRbacAuthorization": false, "softDeleteRetentionInDays": 90,
        "networkAcls": {"bypass": "AzureServices", "defaultAction": "Allow"}}}'
done

# ---- Set-AzKeyVaultAccessPolicy -ObjectId, for a service, a user and a group
# set_policy VAULT ID TYPE: checks the id in Graph, and then writes back the whole vault with one more policy.
set_policy() {
    local id
    arm 200 GET "$vaults"
    id=$(get ".value[] | select(.name == \"$1\") | .id")
    graph 200 GET "/directoryObjects/$2"
    is "$2 #microsoft.graph.$3" get '"\(.id) \(."@odata.type")"'
    arm 200 GET "$id?api-version=2023-07-01"
    arm 200 PUT "$id?api-version=2023-07-01" "$(jq -c --arg id "$2" '{location, tags, properties} |
        .properties.accessPolicies += [{tenantId: .properties.tenantId, objectId: $id, permissions: {
            keys: ["all", "purge"], secrets: ["all", "purge"], certificates: ["all", "purge"], storage: []}}]' answer)"
    graph 200 POST /directoryObjects/microsoft.graph.getByIds "$(jq -c '{ids: [.properties.accessPolicies[].objectId]}' answer)"
    is true get "any(.value[]; .id == \"$2\")"
}
graph 200 GET "/servicePrincipals?\$filter=servicePrincipalNames/any(c:%20c%20eq%20'$client')" # -ServicePrincipalName
service=$(get '.value[0].id')
graph 200 GET "/users/$(head -n 1 node/portal.login)" # -UserPrincipalName
user=$(get .id)
vault=shop
data 403 GET /secrets
set_policy shop "$service" servicePrincipal
set_policy shop "$user" user
set_policy shop "$(kluis group create --name readers --query id)" group
set_policy other "$service" servicePrincipal
graph 404 GET /directoryObjects/11111111-2222-3333-4444-555555555555
graph 404 GET "/directoryObjects/$client" # A client id is not an object id.

# ---- Set-AzKeyVaultSecret, Add-AzKeyVaultKey and Add-AzKeyVaultCertificate
data 200 PUT /secrets/s '{"value":"one","tags":{},"attributes":{"enabled":true}}'
data 200 POST /keys/k/create '{"kty":"RSA","attributes":{"enabled":true}}'
data 202 POST /certificates/c/create '{"policy":{"key_props":{"kty":"RSA","key_size":2048,"exportable":true,"reuse_key":false},
    "secret_props":{"contentType":"application/x-pkcs12"},"x509_props":{"subject":"CN=example.org","validity_months":6},
    "issuer":{"name":"Self"}},"attributes":{"enabled":true}}'
data 200 GET /secrets/c/
data 200 POST /certificates//imported/import "$(jq -c '{value}' answer)" # Import-AzKeyVaultCertificate

for object in secrets/s keys/k certificates/c; do
    kind=${object%/*}
    data 200 POST "/$object/backup"                      # Backup-AzKeyVaultSecret
    backup=$(cat answer)
    data 409 POST "/$kind/restore" "$backup"             # Restore-AzKeyVaultSecret, while the object exists
    vault=other data 200 POST "/$kind/restore" "$backup" # Restore-AzKeyVaultSecret
    is "other.vault.$at/$object" get '.id // .key.kid | split("/")[2:5] | join("/")'
    data 200 DELETE "/$object"                           # Remove-AzKeyVaultSecret
    data 200 GET "/deleted$object"                       # Get-AzKeyVaultSecret -InRemovedState
    data 200 POST "/deleted$object/recover"              # Undo-AzKeyVaultSecretRemoval
    data 200 GET "/$object/"
    data 200 DELETE "/$object"
    data 204 DELETE "/deleted$object"                    # Remove-AzKeyVaultSecret -InRemovedState
    data 404 GET "/deleted$object"
done

# ---- Add-AzKeyVaultCertificateContact, and Remove-AzKeyVaultCertificateContact for the last one
data 200 PUT /certificates/contacts '{"contacts":[{"email":"ann@example.org"}]}'
data 200 PUT /certificates/contacts '{}'
data 404 GET /certificates/contacts

# ---- Update-AzKeyVault and Remove-AzKeyVaultAccessPolicy write back the whole vault
other="$subscription/resourceGroups/default/providers/Microsoft.KeyVault/vaults/other?api-version=2023-07-01"
arm 200 GET "$other"
arm 200 PUT "$other" "$(jq -c '{location, tags: {team: "a"}, properties} | del(.properties.enableRbacAuthorization)' answer)"
arm 200 PUT "$other" "$(jq -c '{location, tags, properties} | .properties.accessPolicies = []' answer)"
is a get .tags.team
vault=other data 403 GET /secrets

# ---- Remove-AzKeyVault, Undo-AzKeyVaultRemoval and Remove-AzKeyVault -InRemovedState
deleted=$subscription/providers/Microsoft.KeyVault/locations/local/deletedVaults/other
arm 200 DELETE "$other"
arm 200 GET "$deleted?api-version=2023-07-01"
arm 200 PUT "$other" '{"location":"local","properties":{"tenantId":"00000000-0000-0000-0000-000000000000","createMode":"recover"}}'
arm 200 DELETE "$other"
arm 202 POST "$deleted/purge?api-version=2023-07-01"
call "$arm_token" 200 GET "$(tr -d '\r' <headers | sed -n 's/^Location: //Ip')"
arm 404 GET "$deleted?api-version=2023-07-01"
