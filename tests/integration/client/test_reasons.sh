#!/usr/bin/env bash
# test_reasons.sh KLUISD KLUIS: provokes real errors and checks the reason code that the command
# reports for each.
set -eu
. "$(dirname "$0")/node.sh"

# because REASON COMMAND...: checks that the kluis command fails with this reason.
because() {
    ! kluis "${@:2}" -o json >/dev/null 2>error || fail "${*:2}: succeeded"
    [ "$(tail -n 1 error | jq -r .error.reason)" = "$1" ] || fail "${*:2}: not $1: $(cat error)"
}

kluis vault create -n team -o none
export KLUIS_VAULT=team
kluis certificate get-default-policy | jq '.keyProperties = {keyType: "EC", curve: "P-256", exportable: true} |
    .x509CertificateProperties.keyUsage = ["digitalSignature"]' >policy
jq '.issuerParameters.name = "Unknown"' policy >manual
version=$(kluis secret set -n secret --value 1 --query id)
kluis secret set -n secret --value 2 -o none
kluis key create -n key --kty EC -o none
kluis certificate create -n certificate --policy @policy -o none
kluis certificate create -n pending --policy @manual -o none

because NOT_FOUND secret show -n missing
because VERSION_NOT_FOUND secret show -n secret --version 00000000000000000000000000000000
because VERSION_NOT_FOUND secret set-attributes -n secret --version 00000000000000000000000000000000 --enabled false
because VERSION_DELETION_DISABLED secret version delete -n secret --version "${version##*/}"
because CERTIFICATE_POLICY_REQUIRED certificate create -n new
because CERTIFICATE_PENDING secret set -n pending --value 1
because CERTIFICATE_PENDING certificate create -n pending --policy @manual
because SECRET_EXISTS certificate create -n secret --policy @policy
because KEY_EXISTS certificate create -n key --policy @policy
because HSM_NOT_CONFIGURED key create -n hsm --protection hsm
kluis certificate set-attributes -n certificate --enabled false -o none
because CERTIFICATE_DISABLED secret show -n certificate

kluis key create -n old --kty RSA --expires 2001-01-01 -o none
kluis key create -n early --kty RSA --not-before 2200-01-01 -o none
because KEY_EXPIRED key encrypt -n old --algorithm RSA-OAEP --value eA==
because KEY_NOT_YET_VALID key encrypt -n early --algorithm RSA-OAEP --value eA==

kluis secret backup -n secret --file backup -o none
for kind in secret key certificate; do
    kluis $kind delete -n $kind -o none
    because "DELETED_${kind^^}_EXISTS" certificate create -n $kind --policy @manual
done
because DELETED_SECRET_EXISTS secret set -n secret --value 3
kluis secret purge --vault-name team -n secret --with-backups -o none
because BACKUP_REVOKED secret restore --file backup

kluis vault update -n team --purge-approvals 1 -o none
because CLI_PARTIAL vault update -n team --purge-approvals 0
because PURGE_NEEDS_APPROVAL key purge --vault-name team -n key
"$kluisd" --make-seal new.key >/dev/null
echo "not a proof" >proof
because OPERATOR_PROOF_REQUIRED operator reseal --provider file --file new.key --proof-file proof
echo not-a-token-of-this-node >unknown.token
chmod 600 unknown.token
KLUIS_TOKEN_FILE=unknown.token because TOKEN_UNKNOWN vault list

kluis principal create --name app -o json >app 2>/dev/null
kluis vault create -n gone -o none
kluis vault delete -n gone -o none
login=(login --service-principal -u "$(jq -r .appId app)" -p "$(jq -r .password app)")
KLUIS_TOKEN_FILE='' kluis "${login[@]}" -o none 2>/dev/null
KLUIS_TOKEN_FILE='' because VAULT_PURGE_FORBIDDEN vault purge -n gone
kluis principal update --id "$(jq -r .appId app)" --enabled false -o none
KLUIS_TOKEN_FILE='' because PRINCIPAL_DISABLED whoami

subscription=$(kluis vault show -n team --query id | sed -n 's,.*/subscriptions/\([^/]*\)/.*,\1,p')
kluis subscription set --subscription "$subscription" --not-deletable -o none
because SUBSCRIPTION_NOT_DELETABLE vault purge -n gone
