#!/usr/bin/env bash
# Usage: test_arm.sh KLUISD KLUIS
# Tests the Resource Manager and Graph APIs with the requests that az sends, from the first login to
# the purge of a vault.
set -eu
. "$(dirname "$(realpath "$0")")/gate.sh"
# The lists of role assignments below are compared whole, so remove the principals of --dev with theirs.
for login in node/*.login; do kluis principal delete --id "$(head -n 1 "$login")" -o none; done
api=2022-07-01 front=management token=$KLUIS_TOKEN_FILE

# As in gate.sh, of another host than a vault's; headers are in the file `headers`.
ask() {
    local join='?' host=$front.kluis.localhost
    case $2 in *\?*) join='&' ;; esac
    printf '%s' "${3-}" >question
    status=$(curl -sS -g --max-time 60 --noproxy '*' --resolve "$host:$https:127.0.0.1" --cacert "$KLUIS_CA_FILE" \
        -X "$1" -H "Authorization: Bearer $(cat "$token")" -H 'Content-Type: application/json' \
        --data-binary @question -o answer -D headers -w '%{http_code}' "https://$host:$https$2${join}api-version=$api") ||
        fail "$1 $2: no answer"
}
# answers STATUS METHOD PATH [JSON]
answers() {
    ask "${@:2}"
    [ "$status" = "$1" ] || fail "$2 $3: $status, not $1: $(cat answer)"
}

# ---- cloud metadata: one document, or a list for older clients
api=2022-09-01 gives "https://login.kluis.localhost:$https/adfs vault.kluis.localhost:$https" \
    '[.authentication.loginEndpoint, .suffixes.keyVaultDns] | join(" ")' GET /metadata/endpoints
api=2019-05-01 gives "Kluis https://management.kluis.localhost:$https" '.[0] | [.name, .resourceManager] | join(" ")' \
    GET /metadata/endpoints

# ---- login: subscriptions of one tenant
gives 1 .count.value GET /subscriptions
sub=$(get '.value[0].subscriptionId') tenant=$(get '.value[0].tenantId')
gives "$tenant" '.value[0].tenantId' GET /tenants
gives Enabled .state GET "/subscriptions/$sub"
refuses '404 SubscriptionNotFound' aaaaaaaa GET /subscriptions/aaaaaaaa-bbbb-cccc-dddd-eeeeeeeeeeee
gives local '.value[].name' GET "/subscriptions/$sub/locations"
S=/subscriptions/$sub G=/subscriptions/$sub/resourceGroups/lab KV=/providers/Microsoft.KeyVault
gives Registered .registrationState POST "$S$KV/register"
gives 'Microsoft.KeyVault true' '"\(.namespace) \([.resourceTypes[].resourceType] | index("vaults") != null)"' GET "$S$KV"
gives 3 '.value | length' GET "$S/providers"
refuses '404 InvalidResourceNamespace' Microsoft.Compute GET "$S/providers/Microsoft.Compute"
gives true '[.value[].name] | index("Microsoft.KeyVault/vaults/read") != null' GET "$KV/operations"
for nothing in managedHSMs deletedManagedHSMs; do gives 0 '.value | length' GET "$S$KV/$nothing"; done

# ---- resource groups: created explicitly, or named by a vault
refuses '404 ResourceGroupNotFound' lab GET "$G"
refuses '400 LocationNotAvailableForResourceGroup' "'local'" PUT "$G" '{"location":"mars"}'
answers 201 PUT "$G" '{"location":"Local","tags":{"a":"b"}}'
answers 200 PUT "${G/resourceGroups/resourcegroups}" '{"location":"local","tags":{"a":"c"}}'
gives 'lab local c Succeeded' '[.name, .location, .tags.a, .properties.provisioningState] | join(" ")' GET "$G"
gives 'default lab' '[.value[].name] | sort | join(" ")' GET "$S/resourceGroups"
gives local .location GET "$S/resourceGroups/default"
head_status() { # GROUP TOKEN
    curl -sS -I --resolve "management.kluis.localhost:$https:127.0.0.1" --cacert "$KLUIS_CA_FILE" -o /dev/null \
        -w '%{http_code}' -H "Authorization: Bearer $2" \
        "https://management.kluis.localhost:$https$S/resourceGroups/$1?api-version=$api"
}
is 204 head_status lab "$(cat "$token")"
is 404 head_status none "$(cat "$token")"
is 401 head_status lab unknown # A failed lookup does not mean that the group is missing.

# ---- a vault, as az makes, reads and changes it
V=$G$KV/vaults who=bbbbbbbb-0000-4000-8000-00000000000b other=12121212-0000-4000-8000-000000000001
policy() { # ID KIND WORDS
    printf '{"tenantId":"%s","objectId":"%s","permissions":{"%s":[%s],"storage":["all"]}}' "$tenant" "$@"
}
wanted() { # PROPERTIES
    printf '{"location":"local","tags":{"a":"b"},"properties":{"tenantId":"%s","sku":{"family":"A","name":"standard"}%s}}' \
        "$tenant" "${1:+,$1}"
}
refuses '404 ResourceNotFound' "'Microsoft.KeyVault/vaults/kva' under resource group 'lab'" GET "$V/kva"
gives "90 true Succeeded https://kva.vault.kluis.localhost:$https/ false" \
    '.properties | [.softDeleteRetentionInDays, .enableSoftDelete, .provisioningState, .vaultUri, .enableRbacAuthorization] |
     join(" ")' PUT "$V/kva" "$(wanted "\"accessPolicies\":[$(policy $who secrets '"all"')],\"enableSoftDelete\":true,
        \"softDeleteRetentionInDays\":90,\"networkAcls\":{\"bypass\":\"AzureServices\",\"defaultAction\":\"Allow\"}")"
answers 200 GET "$V/KVA"
[ "$(get '.properties | has("enablePurgeProtection")')" = false ] || fail "the response includes enablePurgeProtection: $(cat answer)"
whole=$(get '.properties.enabledForDeployment = true')
gives "true all b $who" '[.properties.enabledForDeployment, .properties.accessPolicies[0].permissions.secrets[0], .tags.a,
    .properties.accessPolicies[0].objectId] | join(" ")' PUT "$V/kva" "$whole"
gives '{"c":"d"} true 1' '"\(.tags | tostring) \(.properties.enabledForDeployment) \(.properties.accessPolicies | length)"' \
    PATCH "$V/kva" '{"tags":{"c":"d"}}'
gives '{"c":"d"} true' '"\(.tags | tostring) \(.properties.enabledForDeployment)"' PATCH "$V/kva" '{}'
gives '{"c":"d"} true' '"\(.tags | tostring) \(.properties.enableRbacAuthorization)"' \
    PATCH "$V/kva" '{"properties":{"enableRbacAuthorization":true}}'
for flag in enabledForDeployment enabledForDiskEncryption enabledForTemplateDeployment; do # one at a time
    gives "$flag" '.properties | to_entries[] | select(.key | startswith("enabledFor")) | select(.value).key' \
        PUT "$V/kva" "$(wanted "\"$flag\":true")"
done
gives '{} 0 true' '"\(.tags | tostring) \(.properties.accessPolicies | length) \(.properties.enableRbacAuthorization)"' \
    PUT "$V/kva" '{"location":"local","properties":{"accessPolicies":[]}}'

api=2026-02-01 gives true .properties.enableRbacAuthorization PUT "$V/kvnew" '{"location":"local","properties":{}}'
answers 200 DELETE "$V/kvnew"
answers 202 POST "$S$KV/locations/local/deletedVaults/kvnew/purge"

# ---- access policies: no concurrent change is lost
gives "$who get" '.properties.accessPolicies[] | [.objectId, .permissions.secrets[]] | join(" ")' PUT \
    "$V/kva/accessPolicies/add" "{\"properties\":{\"accessPolicies\":[$(policy $who secrets '"get"')]}}"
gives 'get list' '.properties.accessPolicies[0].permissions.secrets | sort | join(" ")' PUT \
    "$V/kva/accessPolicies/add" "{\"properties\":{\"accessPolicies\":[$(policy $who secrets '"list"')]}}"
gives 'all' '.properties.accessPolicies[0].permissions.secrets | sort | join(" ")' PUT \
    "$V/kva/accessPolicies/replace" "{\"properties\":{\"accessPolicies\":[$(policy $who secrets '"all"')]}}"
gives 'backup delete list recover restore' '.properties.accessPolicies[0].permissions.secrets | sort | join(" ")' PUT \
    "$V/kva/accessPolicies/remove" "{\"properties\":{\"accessPolicies\":[$(policy $who secrets '"get","set"')]}}"
at_once() { # OPERATION
    local i pids=()
    for i in $(seq 6); do
        mkdir -p "p$i"
        (cd "p$i" && answers 200 PUT "$V/kva/accessPolicies/$1" \
            "{\"properties\":{\"accessPolicies\":[$(policy "${other%?}$i" secrets '"get"')]}}") &
        pids+=($!)
    done
    for i in "${pids[@]}"; do wait "$i" || fail "$1 at once failed"; done
}
at_once add
gives 7 '.properties.accessPolicies | length' GET "$V/kva"
at_once remove
gives "$who" '.properties.accessPolicies[].objectId' GET "$V/kva"
bad() { refuses "400 BadRequest" "$1" PUT "$V/kva/accessPolicies/${3-add}" "{\"properties\":{\"accessPolicies\":[$2]}}"; }
bad 'at least one policy' ''
bad 'a UUID' "$(policy nobody secrets '"get"')"
bad 'permissions.secrets' "$(policy $who secrets '"fetch"')"
bad 'an array of strings' "$(policy $who secrets 1)"
bad 'must be different in each policy' "$(policy $who secrets '"get"'),$(policy $who secrets '"set"')"
bad 'add, replace or remove' "$(policy $who secrets '"get"')" set
refuses '404 ResourceNotFound' kvnone PUT "$V/kvnone/accessPolicies/add" \
    "{\"properties\":{\"accessPolicies\":[$(policy $who secrets '"get"')]}}"

# ---- invalid requests are refused and store nothing
refuses '400 BadRequest' 'between 7 and 90' PUT "$V/kvbad" "$(wanted '"softDeleteRetentionInDays":6')"
refuses '400 BadRequest' "can't be modified" PUT "$V/kva" "$(wanted '"softDeleteRetentionInDays":60')"
refuses '400 BadRequest' networkAcls PUT "$V/kva" "$(wanted '"networkAcls":{"virtualNetworkRules":[{"id":"a"}]}')"
refuses '400 BadRequest' networkAcls PATCH "$V/kva" '{"properties":{"networkAcls":{"ipRules":[{"value":"192.0.2.256"}]}}}'
refuses '400 BadRequest' publicNetworkAccess PUT "$V/kva" "$(wanted '"publicNetworkAccess":"SecuredByPerimeter"')"
refuses '400 BadRequest' sku.name PUT "$V/kva" '{"location":"local","properties":{"sku":{"name":"golden"}}}'
refuses '400 BadRequest' enableSoftDelete PUT "$V/kva" "$(wanted '"enableSoftDelete":false')"
refuses '400 BadRequest' createMode PUT "$V/kva" "$(wanted '"createMode":"again"')"
refuses '400 BadRequest' 'one of local' PUT "$V/kva" '{"location":"mars","properties":{}}'
refuses '400 BadRequest' 'an object of strings' PUT "$V/kvbad" '{"location":"local","tags":{"a":"x","b":{}},"properties":{}}'
refuses '400 BadRequest' location PUT "$V/kva" '{"properties":{}}'
refuses '400 BadRequest' 'an object' PUT "$V/kva" '{"location":"local","properties":[]}'
refuses '400 BadRequest' tags PATCH "$V/kva" '{"tags":"a"}'
refuses '400 BadRequest' 'true or false' PUT "$V/kva" "$(wanted '"enableRbacAuthorization":"yes"')"
refuses '400 VaultNameNotValid' 'k_a' PUT "$V/k_a" "$(wanted '')"
refuses '409 VaultAlreadyExists' "'kva'" PUT "${G}2$KV/vaults/kva" "$(wanted '')"
refuses '400 MissingApiVersionParameter' api-version GET "$V/kva?api-version="
gives 'true 8' '[.properties.enablePurgeProtection, .properties.softDeleteRetentionInDays] | join(" ")' PUT "$V/kvpp" \
    "$(wanted '"enablePurgeProtection":true,"softDeleteRetentionInDays":8')"
refuses '400 BadRequest' irreversible PUT "$V/kvpp" "$(wanted '"enablePurgeProtection":false')"
gives null .properties.enablePurgeProtection PUT "$V/kva" "$(wanted '"enablePurgeProtection":false')"

# ---- lists, in pages
answers 200 PUT "$V/kvb" "$(wanted '"enableRbacAuthorization":true,"softDeleteRetentionInDays":7')"
gives 'kva kvb kvpp' '[.value[].name] | join(" ")' GET "$V"
gives 'kva kvb kvpp team' '[.value[].name] | join(" ")' GET "$S$KV/vaults"
filter="\$filter=resourceType%20eq%20'Microsoft.KeyVault/vaults'"
gives 'kva kvb kvpp team' '[.value[].name] | join(" ")' GET "$S/resources?$filter"
gives kvb '.value[].name' GET "$G/resources?$filter%20and%20name%20eq%20'kvb'"
gives 0 '.value | length' GET "$S/resources?\$filter=resourceType%20eq%20'Microsoft.Compute/disks'"
refuses '400 InvalidFilterInQueryString' colour GET "$S/resources?\$filter=colour%20eq%20'red'"
refuses '400 InvalidFilterInQueryString' name GET "$S/resources?\$filter=name%20eq%20'kva"
gives 'null null' '.value[0] | "\(.createdTime) \(.changedTime)"' GET "$S/resources"
ask GET "$V/kva"
dates=$(get '.systemData | "\(.createdAt) \(.lastModifiedAt)"')
gives "$dates" '.value[0] | "\(.createdTime) \(.changedTime)"' GET "$S/resources?\$expand=createdTime%2CchangedTime"
gives Succeeded '.value[0].provisioningState' GET "$S/resources?\$expand=provisioningState"
next="$S/resources?\$top=1&\$expand=changedTime&$filter" seen=
while [ -n "$next" ]; do
    gives true 'all(.value[]; has("changedTime"))' GET "$next"
    seen+=" $(get '[.value[].name] | join(",")')"
    next=$(get '.nextLink // "" | sub("https://[^/]*"; "")')
    next=${next/api-version=$api&/}
done
[ "$seen" = ' kva kvb kvpp team' ] || fail "pages: $seen"
refuses '400 BadRequest' '$top' GET "$V?\$top=0"

# ---- delete, recover and purge
gives 'false AlreadyExists' '"\(.nameAvailable) \(.reason)"' POST "$S$KV/checkNameAvailability" \
    '{"name":"kva","type":"Microsoft.KeyVault/vaults"}'
gives true .nameAvailable POST "$S$KV/checkNameAvailability" '{"name":"kvfree"}'
gives AccountNameInvalid .reason POST "$S$KV/checkNameAvailability" '{"name":"k"}'
answers 200 DELETE "$V/kva"
answers 204 DELETE "$V/kva"
refuses '404 ResourceNotFound' kva GET "$V/kva"
gives AlreadyExists .reason POST "$S$KV/checkNameAvailability" '{"name":"kva"}'
gives "$V/kva" '.value[].properties.vaultId' GET "$S$KV/deletedVaults"
D=$S$KV/locations/local/deletedVaults
gives 90 '.properties | ((.scheduledPurgeDate | fromdate) - (.deletionDate | fromdate)) / 86400' GET "$D/kva"
refuses '409 ConflictError' 'already exists in deleted state' PUT "$V/kva" "$(wanted '')"
gives kva .name PUT "$V/kva" "$(wanted '"createMode":"recover"')"
refuses '400 SoftDeletedVaultDoesNotExist' recoverable PUT "$V/kva" "$(wanted '"createMode":"recover"')"
refuses '404 DeletedVaultNotFound' kva GET "$D/kva"
answers 200 DELETE "$V/kva"
answers 202 POST "$D/kva/purge"
grep -qi '^retry-after: 1' headers || fail "a purge without Retry-After"
result=$(tr -d '\r' <headers | sed -n 's,^[Ll]ocation: https://[^/]*\(.*\)?.*,\1,p')
gives Succeeded .status GET "$result"
refuses '404 DeletedVaultNotFound' kva POST "$D/kva/purge"
answers 200 DELETE "$V/kvpp"
refuses '400 MethodNotAllowed' 'not allowed' POST "$D/kvpp/purge"
gives kvpp .name PUT "$V/kvpp" "$(wanted '"createMode":"recover"')"

# ---- what is in vaults, as deployments make it
O=$V/kvpp
secret='{"tags":{"a":"b"},"properties":{"value":"hidden","contentType":"text","attributes":{"exp":2000000000}}}'
answers 200 PUT "$O/secrets/s1" "$secret"
if grep -q hidden answer; then fail "the response reveals the value: $(cat answer)"; fi
version=$(get .properties.secretUriWithVersion)
gives "$version" .properties.secretUriWithVersion PUT "$O/secrets/s1" "$secret"
answers 200 PUT "$O/secrets/s1" "${secret/hidden/other}"
[ "$(get .properties.secretUriWithVersion)" != "$version" ] || fail "another value, but the version is the same"
gives 'false text 2000000000 b' '[.properties.attributes.enabled, .properties.contentType, .properties.attributes.exp,
    .tags.a] | join(" ")' PATCH "$O/secrets/s1" '{"properties":{"attributes":{"enabled":false}}}'
gives false .properties.attributes.enabled GET "$O/secrets/s1"
gives 'false null null {}' '"\(.properties.attributes.enabled) \(.properties.attributes.exp) \(.properties.contentType) \(.tags)"' \
    PATCH "$O/secrets/s1" '{"tags":null,"properties":{"contentType":null,"attributes":{"exp":null}}}'
gives s1 '.value[].name' GET "$O/secrets"
refuses '404 ResourceNotFound' secrets/none GET "$O/secrets/none"
refuses '400 BadRequest' value PUT "$O/secrets/s2" '{"properties":{}}'
gives 'EC P-384' '.properties | [.kty, .curveName] | join(" ")' PUT "$O/keys/k1" \
    '{"properties":{"kty":"EC","curveName":"P-384","rotationPolicy":{"attributes":{"expiryTime":"P2Y"},
      "lifetimeActions":[{"trigger":{"timeAfterCreate":"P90D"},"action":{"type":"rotate"}}]}}}'
version=$(get .properties.keyUriWithVersion)
gives "$version" .properties.keyUriWithVersion PUT "$O/keys/k1" '{"properties":{"kty":"RSA"}}'
gives "$version" '.value[].properties.keyUriWithVersion' GET "$O/keys/k1/versions"
gives "$version" .properties.keyUriWithVersion GET "$O/keys/k1/versions/${version##*/}"
gives k1 '.value[].name' GET "$O/keys"
# with a policy that cannot be there is no key either, so the next try makes it with its policy
refuses '400 BadRequest' '28 days' PUT "$O/keys/k3" \
    '{"properties":{"kty":"EC","rotationPolicy":{"attributes":{"expiryTime":"soon"}}}}'
refuses '400 BadRequest' 'an array of objects' PUT "$O/keys/k3" '{"properties":{"rotationPolicy":{"lifetimeActions":"P1Y"}}}'
refuses '404 ResourceNotFound' keys/k3 GET "$O/keys/k3"
gives EC .properties.kty PUT "$O/keys/k3" '{"properties":{"kty":"EC","rotationPolicy":{"attributes":{"expiryTime":"P1Y"}}}}'
[ "$(kluis key rotation-policy show --vault-name kvpp -n k3 --query attributes.expiryTime -o tsv)" = P1Y ] ||
    fail "a key without its policy"
refuses '400 BadRequest' exportable PUT "$O/keys/k2" '{"properties":{"attributes":{"exportable":true}}}'

# ---- az ad sp create-for-rbac: a service with a role in one group
front=graph
refuses '400 BadRequest' 'delegated authentication' GET /v1.0/me
gives azure-cli-1 .displayName POST /v1.0/applications '{"displayName":"azure-cli-1"}'
app=$(get .appId) id=$(get .id)
gives "$id" .id POST /v1.0/servicePrincipals "{\"appId\":\"$app\"}"
answers 400 POST "/v1.0/applications/$id/addPassword" '{"passwordCredential":{"endDateTime":"2033-02-31T03:04:05Z"}}'
answers 200 POST "/v1.0/applications/$id/addPassword" \
    '{"passwordCredential":{"displayName":"rbac","endDateTime":"2033-01-02T03:04:05Z"}}'
get .secretText | tr -d '\n' >secret
gives "$id" '.value[].id' GET "/v1.0/servicePrincipals?\$filter=servicePrincipalNames/any(c:c%20eq%20'$app')"
gives "$id" '.value[].id' GET "/v1.0/servicePrincipals?\$filter=appId%20eq%20'$app'"
gives 0 '.value | length' GET "/v1.0/users?\$filter=userPrincipalName%20eq%20'ann@example.org'"
gives '#microsoft.graph.servicePrincipal' '.value[]["@odata.type"]' POST /v1.0/directoryObjects/getByIds \
    "{\"ids\":[\"$id\",\"$who\"],\"types\":[\"user\",\"servicePrincipal\"]}"
gives "$app" .appId GET "/v1.0/servicePrincipals/$id"
refuses '404 Request_ResourceNotFound' "$who" GET "/v1.0/users/$who"
refuses '400 BadRequest' endDateTime POST "/v1.0/applications/$id/addPassword" '{"passwordCredential":{"endDateTime":"soon"}}'

gives "$id" '.value[].id' GET "/v1.0/servicePrincipals?\$filter=displayName%20eq%20'azure-cli-1'"
gives 'azure-cli-1 rbac' '.value[] | [.displayName, .passwordCredentials[].displayName] | join(" ")' \
    GET "/v1.0/applications?\$filter=startswith(displayName,'azure-')"

# with a certificate in place of a secret, which a PATCH takes away
openssl req -x509 -newkey rsa:2048 -nodes -days 30 -keyout app.key -out app.crt -subj /CN=app 2>/dev/null
key=$(grep -v CERTIFICATE app.crt | jq -Rs .)
gives 'site 1' '"\(.displayName) \(.keyCredentials | length)"' POST /v1.0/applications \
    "{\"displayName\":\"site\",\"keyCredentials\":[{\"key\":$key,\"displayName\":\"c\"}]}"
site=$(get .id)
answers 204 PATCH "/v1.0/applications/$site" '{"displayName":"site","keyCredentials":[]}'
gives 0 '.keyCredentials | length' GET "/v1.0/servicePrincipals/$site"
refuses '400 BadRequest' displayName PATCH "/v1.0/applications/$site" '{"displayName":"other"}'
refuses '400 BadRequest' keyCredentials.key POST /v1.0/applications '{"displayName":"b","keyCredentials":[{"key":"!"}]}'
answers 204 DELETE "/v1.0/servicePrincipals/$site"

front=management
A=/providers/Microsoft.Authorization
gives b24988ac-6180-42a0-ab88-20f7382dd24c '.value[].name' GET "$S$A/roleDefinitions?\$filter=roleName%20eq%20'Contributor'"
role=$(get '.value[].id') name=11111111-0000-4000-8000-000000000001
assignment="{\"properties\":{\"roleDefinitionId\":\"$role\",\"principalId\":\"$id\",\"principalType\":\"ServicePrincipal\"}}"
for _ in 1 2; do # the same again is no error
    gives "$G" .properties.scope PUT "$G$A/roleAssignments/$name" "$assignment"
done
refuses '409 RoleAssignmentExists' exists PUT "$G$A/roleAssignments/${name%1}2" "$assignment"
refuses '400 PrincipalNotFound' "$who" PUT "$G$A/roleAssignments/${name%1}2" "${assignment/"$id"/$who}"
refuses '404 RoleDefinitionDoesNotExist' none PUT "$G$A/roleAssignments/${name%1}2" "${assignment/"$role"/none}"
refuses '400 BadRequest' condition PUT "$G$A/roleAssignments/${name%1}2" \
    "{\"properties\":{\"roleDefinitionId\":\"$role\",\"principalId\":\"$id\",\"condition\":\"true\"}}"
gives "$name" '.value[].name' GET "$S$A/roleAssignments?\$filter=principalId%20eq%20'$id'"
gives "$name" '.value[].name' GET "/$V/kvpp$A/roleAssignments?\$filter=atScope()"
gives 0 '.value | length' GET "$S$A/roleAssignments?\$filter=atScope()"
gives "$id" .properties.principalId GET "$G$A/roleAssignments/$name"

# ---- that service's permissions, and the errors that it gets when it is denied
log_in() { # AUDIENCE
    curl -sS --resolve "login.kluis.localhost:$https:127.0.0.1" --cacert "$KLUIS_CA_FILE" -d "client_id=$app" \
        --data-urlencode client_secret@secret -d grant_type=client_credentials \
        -d "scope=https://$1.kluis.localhost:$https//.default" "https://login.kluis.localhost:$https/adfs/oauth2/token" |
        jq -r .access_token >service
}
log_in management
token=$dir/service
gives "$sub" '.value[].subscriptionId' GET /subscriptions
gives local .location GET "$G"
gives lab '.value[].name' GET "$S/resourceGroups"
gives kvs .name PUT "$V/kvs" "$(wanted '')"
gives 'kvb kvpp kvs' '[.value[].name] | join(" ")' GET "$S$KV/vaults"
refuses '403 AuthorizationFailed' "with object id '$id' does not have authorization to perform action 'Microsoft.KeyVault/vaults/write'" \
    PUT "${G}2$KV/vaults/kvt" "$(wanted '')"
refuses '403 AuthorizationFailed' Microsoft.KeyVault/vaults/read GET "$S/resourceGroups/default$KV/vaults/team"
gives false .nameAvailable POST "$S$KV/checkNameAvailability" '{"name":"team"}'
gives true .nameAvailable POST "$S$KV/checkNameAvailability" '{"name":"kvfree"}'
gives Contributor '.value[].properties.roleName' GET "$G$A/roleDefinitions?\$filter=roleName%20eq%20'Contributor'"
answers 403 PUT "$G$A/roleAssignments/${name%1}3" "$assignment"
log_in graph
front=graph
gives "$id" '.value[].id' GET "/v1.0/servicePrincipals?\$filter=servicePrincipalNames/any(c:c%20eq%20'$app')"
refuses '403 Authorization_RequestDenied' privileges GET "/v1.0/servicePrincipals?\$filter=appId%20eq%20'$who'"
printf nonsense >service
refuses '401 Unauthorized' 'Invalid token' GET /v1.0/me
front=management
refuses '401 Unauthorized' 'Invalid token' GET "$S$KV"
token=$KLUIS_TOKEN_FILE

# ---- custom roles, and cleanup
own='{"properties":{"roleName":"Lister","assignableScopes":["/"],"permissions":[{"actions":["Microsoft.KeyVault/vaults/read"]}]}}'
gives 'Lister CustomRole' '.properties | [.roleName, .type] | join(" ")' PUT "$S$A/roleDefinitions/$name" "$own"
own_id=$(get .name)
refuses '409 RoleDefinitionWithSameNameExists' Lister PUT "$S$A/roleDefinitions/${name%1}2" "$own"
gives Viewer .properties.roleName PUT "$S$A/roleDefinitions/$own_id" "${own/Lister/Viewer}"
refuses '400 BadRequest' permissions PUT "$S$A/roleDefinitions/$name" '{"properties":{"roleName":"None"}}'
gives Viewer '.value[].properties.roleName' GET "$A/roleDefinitions?\$filter=type%20eq%20'CustomRole'"

# A principal that may purge a vault, but not read it, gets an immediate 200 for the purge.
own='{"properties":{"roleName":"Purger","permissions":[{"actions":["Microsoft.KeyVault/locations/deletedVaults/purge/action"]}]}}'
answers 201 PUT "$S$A/roleDefinitions/${name%1}2" "$own"
answers 201 PUT "$S$A/roleAssignments/${name%1}4" \
    "{\"properties\":{\"roleDefinitionId\":\"$(get .id)\",\"principalId\":\"$id\"}}"
answers 200 PUT "${G%lab}default$KV/vaults/kvgone" "$(wanted '')"
answers 200 DELETE "${G%lab}default$KV/vaults/kvgone"
log_in management
token=$dir/service
answers 403 GET "$D/kvgone"
answers 200 POST "$D/kvgone/purge"
token=$KLUIS_TOKEN_FILE
refuses '404 DeletedVaultNotFound' kvgone GET "$D/kvgone"

answers 200 DELETE "$S$A/roleDefinitions/$own_id"
answers 204 DELETE "$S$A/roleDefinitions/$own_id"
answers 200 DELETE "$G$A/roleAssignments/$name"
answers 204 DELETE "$G$A/roleAssignments/$name"
refuses '404 RoleAssignmentNotFound' "$name" GET "$G$A/roleAssignments/$name"
front=graph answers 204 DELETE "/v1.0/applications/$id"
front=graph refuses '404 Request_ResourceNotFound' "$id" GET "/v1.0/servicePrincipals/$id"
refuses '409 ScopeLocked' vaults/kvb DELETE "$G"
for vault in kvb kvpp kvs; do answers 200 DELETE "$V/$vault"; done
answers 200 DELETE "$G"
refuses '404 ResourceGroupNotFound' lab DELETE "$G"
