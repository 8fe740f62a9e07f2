#!/usr/bin/env bash
# test_restrictions.sh KLUISD KLUIS: a restriction in a known member takes effect or is refused.
# members.py covers unknown members and letter case.
set -eu
. "$(dirname "$(realpath "$0")")/gate.sh"
api=2023-07-01

# As in gate.sh, of the host in $front.
ask() {
    local host=$front.kluis.localhost
    printf '%s' "${3-}" >question
    status=$(curl -sS -g --max-time 60 --noproxy '*' --resolve "$host:$https:127.0.0.1" --cacert "$KLUIS_CA_FILE" \
        -X "$1" -H "Authorization: Bearer $(cat "$KLUIS_TOKEN_FILE")" -H 'Content-Type: application/json' \
        --data-binary @question -o answer -w '%{http_code}' "https://$host:$https$2?api-version=$api") ||
        fail "$1 $2: no answer"
}
# Prints the status of a login with the service's secret.
login_status() {
    curl -sS --max-time 60 --noproxy '*' --resolve "login.kluis.localhost:$https:127.0.0.1" --cacert "$KLUIS_CA_FILE" \
        -d grant_type=client_credentials -d "client_id=$app" --data-urlencode "client_secret=$secret" \
        -d "resource=https://vault.kluis.localhost:$https" -o token -w '%{http_code}' \
        "https://login.kluis.localhost:$https/adfs/oauth2/token"
}

# ---- Graph: accountEnabled, and the validity period of credentials
front=graph
gives true .accountEnabled POST /v1.0/applications '{"displayName":"shop"}'
app=$(get .appId) service=/v1.0/servicePrincipals/$(get .id)
ask POST "$service/addPassword" '{}'
secret=$(get .secretText)
is 200 login_status
gives '' . PATCH "$service" '{"accountEnabled":false}'
[ "$(login_status)" != 200 ] || fail "a disabled principal logs in"
gives false .accountEnabled POST /v1.0/servicePrincipals "{\"appId\":\"$app\",\"accountEnabled\":true}"
gives '' . PATCH "$service" '{"accountEnabled":true}'
is 200 login_status
gives false .accountEnabled POST /v1.0/servicePrincipals "{\"appId\":\"$app\",\"accountEnabled\":false}"
gives false .accountEnabled POST /v1.0/applications '{"displayName":"off","accountEnabled":false}'

refuses '400 BadRequest' appRoleAssignmentRequired PATCH "$service" '{"appRoleAssignmentRequired":true}'
refuses '400 BadRequest' passwordCredentials PATCH "$service" '{"passwordCredentials":[]}'
refuses '400 BadRequest' startDateTime POST "$service/addPassword" \
    '{"passwordCredential":{"startDateTime":"2099-01-01T00:00:00Z"}}'
key=$(openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=a -days 90 -keyout key.pem \
    -outform DER 2>/dev/null | base64 -w 0)
end=$(date -u -d '+2 days' +%FT%TZ)
refuses '400 BadRequest' usage PATCH "$service" "{\"keyCredentials\":[{\"key\":\"$key\",\"usage\":\"Encrypt\"}]}"
gives '' . PATCH "$service" "{\"keyCredentials\":[{\"key\":\"$key\",\"endDateTime\":\"$end\"}]}"
gives "$end" '.keyCredentials[0].endDateTime' GET "$service"
refuses '400 BadRequest' endDateTime PATCH "$service" "$(jq '.keyCredentials[0].endDateTime = "2020-01-01T00:00:00Z"' answer)"
refuses '400 BadRequest' keyId PATCH "$service" '{"keyCredentials":[{"keyId":"00000000-0000-4000-8000-000000000009"}]}'
gives 1 '.keyCredentials | length' GET "$service"

# Terraform and az send settings that restrict nothing, and Terraform sends times with the local offset.
gives tf .displayName POST /v1.0/applications '{"displayName":"tf","api":{"requestedAccessTokenVersion":2},
    "isFallbackPublicClient":false,"isDeviceOnlyAuthSupported":false,"owners@odata.bind":["a"],
    "web":{"redirectUris":["https://a.example"],"implicitGrantSettings":{"enableIdTokenIssuance":false}}}'
refuses '400 BadRequest' servicePrincipalLockConfiguration PATCH "$service" \
    '{"servicePrincipalLockConfiguration":{"isEnabled":true}}'
gives 2099-01-01T01:30:00Z .endDateTime POST "$service/addPassword" \
    '{"passwordCredential":{"startDateTime":"2020-01-01T00:00:00+01:00","endDateTime":"2099-01-01T00:00:00.5-01:30"}}'
refuses '400 BadRequest' endDateTime POST "$service/addPassword" \
    '{"passwordCredential":{"endDateTime":"2099-01-01T00:00:00Zx"}}'

# ---- vaults
front=management
V=/subscriptions/00000000-0000-0000-0000-000000000000/resourceGroups/default/providers/Microsoft.KeyVault/vaults
guards='"\(.properties.enablePurgeProtection) \(.properties.enableRbacAuthorization)"'
gives Deny .properties.networkAcls.defaultAction PUT "$V/spelled" \
    '{"location":"local","properties":{"networkACLs":{"defaultAction":"Deny"}}}'
refuses '400 BadRequest' networkAcls PUT "$V/one" '{"location":"local","properties":{"networkAcls":{"ipRules":"10.0.0.1"}}}'
gives Deny .properties.networkAcls.defaultAction PUT "$V/nested" \
    '{"location":"local","properties":{"networkAcls":{"value":{"defaultAction":"Deny"}}}}'
# Published templates have these members.
gives 1 '.properties.accessPolicies | length' PUT "$V/copied" '{"location":"local","properties":{
    "enabledForVolumeEncryption":false,"networkAcls":{"value":{"defaultAction":"Allow","bypass":"AzureServices"}},
    "accessPolicies":[{"objectId":"'"${service##*/}"'","applicationId":"","permissions":{"keys":["get"]}}]}}'
gives 'true true' "$guards" PUT "$V/one" \
    '{"location":"local","properties":{"EnablePurgeProtection":true,"enableRBACAuthorization":true}}'
gives 'true true' "$guards" PUT "$V/one" "$(cat answer)"
gives 'null false' "$guards" PUT "$V/two" '{"location":"local"}'
gives '' . DELETE "$V/two"
gives 'true true' "$guards" PUT "$V/two" \
    '{"location":"local","properties":{"createMode":"recover","enablePurgeProtection":true,"enableRbacAuthorization":true}}'

# ---- certificate policies on the command line
create() { kluis certificate create --vault-name team -n site -o none --policy "$1"; }
policy() { echo "{\"keyProperties\":{\"keyType\":\"EC\"},\"x509CertificateProperties\":{\"subject\":\"CN=a\",$1}${2-}}"; }
refused 7 basic_constraints.ca create "$(policy '"basic_constraints":{"ca":true}')"
refused 7 basicConstraints.pathLenConstraint create "$(policy '"basicConstraints":{"pathLenConstraint":0}')"
refused 7 attributes.enabled create "$(policy '"ekus":[]' ',"attributes":{"enabled":false}')"
refused 7 'did you mean keyUsage' create "$(policy '"keyUsge":["digitalSignature"]')"
create "$(policy '"basic_constraints":{"ca":false}')"
create "$(kluis certificate show --vault-name team -n site --query policy -o json)"
