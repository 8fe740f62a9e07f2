#!/usr/bin/env bash
# Usage: test_roles.sh KLUISD KLUIS
# Tests that each member of a role definition or assignment is either honoured or refused by name,
# over HTTPS and in the command line.
set -eu
. "$(dirname "$(realpath "$0")")/gate.sh"
api=2022-04-01

# As in gate.sh, for the resource manager.
ask() {
    local host=management.kluis.localhost
    printf '%s' "${3-}" >question
    status=$(curl -sS -g --max-time 60 --noproxy '*' --resolve "$host:$https:127.0.0.1" --cacert "$KLUIS_CA_FILE" \
        -X "$1" -H "Authorization: Bearer $(cat "$KLUIS_TOKEN_FILE")" -H 'Content-Type: application/json' \
        --data-binary @question -o answer -w '%{http_code}' "https://$host:$https$2?api-version=$api") ||
        fail "$1 $2: no answer"
}

V=$(kluis vault show --name team --query id)
S=${V%%/resourceGroups/*} G=${V%%/providers/*} A=/providers/Microsoft.Authorization
secrets=Microsoft.KeyVault/vaults/secrets uuid=11111111-2222-3333-4444-555555555555
who=$(kluis principal create --name app --query id 2>notes)

# ---- definitions over HTTPS
# role PROPERTIES PERMISSION: a document with these members added.
role() { echo '{"properties":{'"$1"'"roleName":"web","type":"CustomRole","permissions":[{'"$2"'"dataActions":["'$secrets'/*"]}]}}'; }
put=(PUT "$S$A/roleDefinitions/$uuid")
refuses '400 BadRequest' condition "${put[@]}" "$(role '' '"Condition":"true","conditionVersion":"2.0",')"
refuses '400 BadRequest' properties.condition "${put[@]}" "$(role '"condition":"true",' '')"
refuses '400 BadRequest' 'permissions[0].not_data_actions' "${put[@]}" "$(role '' '"not_data_actions":["*"],')"
refuses '400 BadRequest' properties.notDataActions "${put[@]}" "$(role '"notDataActions":["*"],' '')"
refuses '400 BadRequest' ataActions "${put[@]}" "$(role '' '"DataActions":[],')"
refuses '400 BadRequest' permissions "${put[@]}" "$(role '' '"actions":["*"]},{')"
refuses '400 BadRequest' assignableScopes "${put[@]}" "$(role '"assignableScopes":"'"$G"'",' '')"
gives "$G $secrets/delete" '.properties | .assignableScopes + .permissions[0].notDataActions | join(" ")' "${put[@]}" \
    "$(role '"AssignableScopes":["'"$G"'"],' '"NOTDATAACTIONS":["'$secrets'/delete"],"condition":null,')"
id=$(get .name)
gives "$G" '.properties.assignableScopes[]' PUT "$S$A/roleDefinitions/$id" "$(cat answer)" # an answer can be sent back
gives '2.0 true' '.properties.permissions[0] | "\(.conditionVersion) \(.condition | contains("GuidEquals"))"' \
    GET "$S$A/roleDefinitions/8b54135c-b56d-4d72-a534-26097cfdc8d8"

# ---- assignments over HTTPS
assignment() { echo '{"properties":{'"$1"'"roleDefinitionId":"'"$id"'","principalId":"'"$who"'"}}'; }
put=(PUT "$G$A/roleAssignments/$uuid")
refuses '400 BadRequest' assignableScopes PUT "$S$A/roleAssignments/$uuid" "$(assignment '')"
refuses '400 BadRequest' condition "${put[@]}" "$(assignment '"CONDITION":"true",')"
refuses '400 BadRequest' '"scope"' "${put[@]}" "$(assignment '"scope":"'"$V"'",')"
refuses '400 BadRequest' properties.endDateTime "${put[@]}" "$(assignment '"endDateTime":"2030-01-01T00:00:00Z",')"
gives "$G" .properties.scope "${put[@]}" \
    "$(assignment '"principalType":"ServicePrincipal","description":"For the shop.","condition":"","conditionVersion":null,')"
gives "$G" .properties.scope "${put[@]}" "$(cat answer)"

# ---- the command line
create=(kluis role definition create --role-definition)
all='"dataActions":["'$secrets'/*"]'
refused 7 condition "${create[@]}" '{"roleName":"a","permissions":[{'"$all"',"condition":"true"}]}'
refused 7 condition "${create[@]}" '{"Name":"a",'"$all"',"Condition":"true"}'
refused 7 'permissions[0].except' "${create[@]}" '{"roleName":"a","permissions":[{'"$all"',"except":["*"]}]}'
refused 7 'list of objects' "${create[@]}" '{"Name":"a",'"$all"',"permissions":{"notDataActions":["*"]}}'
refused 7 'several entries' "${create[@]}" '{"Name":"a","permissions":[{'"$all"'},{"notDataActions":["*/delete"]}]}'
refused 7 twice "${create[@]}" '{"Name":"a",'"$all"',"NotDataActions":[],"not_data_actions":["*/delete"]}'
kluis role definition list --name 'Key Vault Data Access Administrator' --query '[0]' -o json | jq '.roleName = "a"' >copy
refused 7 condition "${create[@]}" @copy
is "$secrets/delete" "${create[@]}" '{"Name":"a","AssignableScopes":["'"$V"'"],"permissions":[{'"$all"',
    "not_data_actions":["'$secrets'/delete"]}]}' --query 'permissions[0].notDataActions[0]'
is "$V" kluis role definition list --name a --query '[0].assignableScopes[0]'
refused 7 assignableScopes kluis role assignment create --assignee "$who" --role a --scope "$G"
refused 10 'the assignment is stored' kluis role assignment create --assignee "$who" --role a --scope "$V"
is '*/read' "${create[@]}" '{"Name":"b","permissions":[{'"$all"'},{"actions":["*/read"]}]}' --query 'permissions[0].actions[0]'

# ---- deleting a role without the permission to read it
id=$(kluis role definition list --name b --query '[0].id')
kluis principal create --name blind -o json >blind.json 2>notes
send 200 POST "https://login.kluis.localhost:$https/adfs/oauth2/v2.0/token" -d grant_type=client_credentials \
    -d scope=https://management.kluis.localhost/.default -d "client_id=$(jq -r .appId blind.json)" \
    --data-urlencode "client_secret=$(jq -r .password blind.json)"
get .access_token >blind.token
KLUIS_TOKEN_FILE=blind.token refuses '403 AuthorizationFailed' roleDefinitions DELETE "$S$A/roleDefinitions/$id"
"${create[@]}" '{"Name":"definer","Actions":["Microsoft.Authorization/roleDefinitions/*"],"NotActions":["*/read"]}' -o none
kluis role assignment create --assignee "$(jq -r .id blind.json)" --role definer --scope / -o none
KLUIS_TOKEN_FILE=blind.token ask DELETE "$S$A/roleDefinitions/$id"
is 204 echo "$status"
refuses '404 RoleDefinitionDoesNotExist' "$id" GET "$S$A/roleDefinitions/$id"
