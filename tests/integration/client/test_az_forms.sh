#!/usr/bin/env bash
# test_az_forms.sh KLUISD KLUIS: checks that kluis prints the fields of az, and accepts the input that az and the Azure portal
# use. tests/conformance/az_fields.py makes the full comparison with az itself.
set -eu
# shellcheck source=tests/integration/client/node.sh
. "$(dirname "$0")/node.sh"
export KLUIS_VAULT=forms
# field FILTER COMMAND...: applies a jq filter to the JSON of a kluis command.
field() { kluis "${@:2}" -o json | jq -cr "$1"; }

# ---- vaults
kluis vault create -n forms --tags 'hidden-enabled-for=disk-encryption' -o none
is 'standard' kluis vault show -n forms --query properties.sku.name
is '[false,true]' field '.properties | [.enabledForDeployment, .enabledForDiskEncryption]' vault show -n forms
is '["forms",["get"],["get"]]' field '[.name, .permissions.secrets, .properties.accessPolicies[0].permissions.secrets]' \
    vault set-policy -n forms --object-id 12121212-0000-4000-8000-000000000001 --secret-permissions get

# ---- an import may name the type and curve of the key
openssl ecparam -name secp256k1 -genkey -noout -out key.pem
is P-256K kluis key import -n k --kty EC --curve P-256K --pem-file key.pem --query key.crv
refused 7 key_type kluis key import -n other --kty RSA --pem-file key.pem
refused 7 curve kluis key import -n other --curve P-256 --pem-file key.pem
is "$(kluis key show -n k --query key.kid)" kluis key list --query '[].kid'

# ---- rotation policies are printed in both forms, which must agree
is P30D kluis key rotation-policy update -n k --query expiresIn \
    --value '{"attributes": {"expires_in": "P30D"}, "lifetimeActions": [{"action": "Rotate", "timeAfterCreate": "P10D"}]}'
field '.attributes.expiryTime = "P60D" | .lifetimeActions[0].trigger = {timeBeforeExpiry: "P9D"}' \
    key rotation-policy show -n k >rotation.json
refused 7 'expiresIn differs from attributes.expiryTime' kluis key rotation-policy update -n k --value rotation.json
jq '.expiresIn = "P60D"' rotation.json >half.json
refused 7 'timeAfterCreate differs from trigger.timeAfterCreate' kluis key rotation-policy update -n k --value half.json
kluis key rotate -n k -o none
is '["P60D",null,"P9D"]' field '[.expiresIn, (.lifetimeActions[0] | .timeAfterCreate, .timeBeforeExpiry)]' \
    key rotation-policy update -n k --value "$(jq 'del(.lifetimeActions[0].timeAfterCreate)' half.json)"

# ---- a role file of the portal
role() { echo '{"properties": {"roleName": "r", "permissions": [{"dataActions": ["Microsoft.KeyVault/vaults/keys/read"]}]'"$1}$2}"; }
refused 7 properties.notAction kluis role definition create --role-definition "$(role ', "notAction": ["a"]' '')"
refused 7 notDataActions kluis role definition create --role-definition "$(role '' ', "notDataActions": ["a"]')"
is 'r Microsoft.KeyVault/vaults/keys/read' field '"\(.roleName) \(.permissions[0].dataActions[0])"' \
    role definition create --role-definition "$(role '' '')"

# ---- an error in a JSON file names the file, and for a syntax error the line
printf '{\n"keyProps": x}' >bad.json
refused 7 '--policy @bad.json: invalid JSON at line 2' kluis certificate create -n bad --policy @bad.json
echo '{"keyProps": 1}' >bad.json
refused 7 '--policy bad.json: keyProperties must be an object' kluis certificate create -n bad --policy bad.json

# ---- a certificate policy that is shown and written back loses nothing
names='.policy | [.preserveCertOrder, (.x509CertificateProperties.subjectAlternativeNames | .ipAddresses, .uris)]'
echo '{"issuerParameters": {"name": "Self"}, "keyProperties": {"keyType": "EC"}, "preserveCertOrder": true,
       "x509CertificateProperties": {"subject": "CN=c", "sans": {"ipAddresses": ["192.0.2.1"], "uris": ["urn:a"]}}}' >policy.json
kluis certificate create -n c --policy policy.json -o none
field .policy certificate show -n c >shown.json
is '[true,["192.0.2.1"],["urn:a"]]' field "$names" certificate set-attributes -n c --policy shown.json
kluis certificate create -n c --policy shown.json -o none
is '[true,["192.0.2.1"],["urn:a"]]' field "$names" certificate show -n c
kluis certificate download -n c -f - | openssl x509 -noout -ext subjectAltName | grep -q 'IP Address:192.0.2.1' ||
    fail 'the certificate lacks its IP address'
# Released programs leave these members out. An empty list removes the entries.
jq 'del(.preserveCertOrder, (.x509CertificateProperties.subjectAlternativeNames | .ipAddresses, .uris))' shown.json >old.json
is '[true,["192.0.2.1"],["urn:a"]]' field "$names" certificate set-attributes -n c --policy old.json
jq '.x509CertificateProperties.subjectAlternativeNames.uris = []' shown.json >fewer.json
is '[true,["192.0.2.1"],null]' field "$names" certificate set-attributes -n c --policy fewer.json
is inProgress kluis certificate create -n waits --policy "$(jq '.issuerParameters.name = "Unknown"' policy.json)" --query status

# ---- tables mark the secrets and keys of a certificate; TSV keeps its columns
kluis secret set -n plain --value v -o none
for kind in secret key; do
    kluis $kind list >table
    # shellcheck disable=SC2016 # awk's fields
    is 'MANAGED c:true' awk 'NR == 1 { printf "%s", $NF } NR > 1 && $NF == "true" { printf " %s:true", $1 }' table
    kluis $kind show -n c | grep -c '^Managed  *true' | grep -qx 1 || fail "$kind show does not mark it once"
done
is 6 awk -F '\t' 'END { print NF }' <(kluis secret list -o tsv)
is "$(kluis certificate show -n c --query kid)" kluis secret show -n c --query kid
is kluis://forms/deletedsecrets/plain kluis secret delete -n plain --query recoveryId
