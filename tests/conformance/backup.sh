#!/usr/bin/env bash
# Runs the az script from Azure's page on backups unchanged, as a user who logged in with a browser.
# Each kind of object is backed up in one vault and restored into another. It runs in the
# environment that tests/conformance/run sets up. The last line is "N passed, N failed".
set -eu
# shellcheck source=tests/conformance/checks.sh
source "$(dirname "$0")/checks.sh"

# step COMMAND...: a line of the script, which must succeed.
step() {
    if "$@" >out 2>err; then
        passed=$((passed + 1))
    else
        failed=$((failed + 1))
        echo "FAIL  $*: $(tail -n 3 err)"
    fi
}
# same KIND FIELD...: what the two vaults say of its versions.
same() {
    local kind=$1 vault
    for vault in "$KV_VAULT_A" "$KV_VAULT_B"; do
        kluis "$kind" list-versions --vault-name "$vault" --name "a-$kind" --query "[].[version, attributes.created]" -o tsv >"$vault.versions"
    done
    [ "$(wc -l <"$KV_VAULT_A.versions")" = 2 ] && cmp "$KV_VAULT_A.versions" "$KV_VAULT_B.versions"
}

# ---- what there is to back up, and who does it

echo 'correct horse battery' >password
kluis principal create --kind user --name ann@example.org --password-file password -o none
for role in Contributor 'Key Vault Administrator'; do
    kluis role assignment create --assignee ann@example.org --role "$role" --scope / -o none
done
kluis vault create -n "$KV_VAULT_A" --enable-rbac-authorization -o none
kluis vault create -n "$KV_VAULT_B" --enable-rbac-authorization -o none
kluis certificate get-default-policy >policy
for _ in 1 2; do
    kluis secret set --vault-name "$KV_VAULT_A" --name a-secret --value "$RANDOM" -o none
    kluis key create --vault-name "$KV_VAULT_A" --name a-key -o none
    kluis certificate create --vault-name "$KV_VAULT_A" --name a-certificate --policy @policy -o none
done

# browser: does what az says: opens the page, enters the code, logs in.
browser() {
    local code page=$KV_LOGIN/device
    until code=$(grep -oE 'code [A-Z0-9]{4}-?[A-Z0-9]{4,5}' err) && grep -qF "$page" err; do sleep 0.2; done
    web() { curl -sS --cacert "$KV_CA" -b cookies -c cookies -H "Origin: ${page%/device}" "$@" "$page"; }
    hidden() { sed -n 's/.*name="token" value="\([^"]*\)".*/\1/p' page; }
    web -o page
    web -o page --data-urlencode "token=$(hidden)" -d "user_code=${code#code }"
    web -o page
    web -o page --data-urlencode "token=$(hidden)" -d "user_code=${code#code }" -d name=ann@example.org \
        --data-urlencode "password=$(cat password)"
}

# ---- the script

SUBSCRIPTION=$KV_SUB CERTIFICATE=a-certificate KEY=a-key SECRET=a-secret FILE=$PWD/backup
printf '%s' "$KV_CLOUD" >cloud
az cloud register -n kluis --cloud-config @cloud 2>err
az cloud set -n kluis 2>err

: >err
browser &
step az login
VAULT=$KV_VAULT_A
step az account set --subscription "$SUBSCRIPTION"
step az provider register -n Microsoft.KeyVault
step az keyvault certificate backup --file "$FILE.certificate" --name "$CERTIFICATE" --vault-name "$VAULT" --subscription "$SUBSCRIPTION"
step az keyvault key backup --file "$FILE.key" --name "$KEY" --vault-name "$VAULT" --subscription "$SUBSCRIPTION"
step az keyvault secret backup --file "$FILE.secret" --name "$SECRET" --vault-name "$VAULT" --subscription "$SUBSCRIPTION"
lose_leader # az does not retry a restore whose connection is reset, so the kill comes first
VAULT=$KV_VAULT_B
step az keyvault certificate restore --file "$FILE.certificate" --vault-name "$VAULT" --subscription "$SUBSCRIPTION"
step az keyvault key restore --file "$FILE.key" --vault-name "$VAULT" --subscription "$SUBSCRIPTION"
step az keyvault secret restore --file "$FILE.secret" --vault-name "$VAULT" --subscription "$SUBSCRIPTION"

for kind in certificate key secret; do step same $kind; done
value() { kluis secret show --vault-name "$1" --name a-secret --query value; }
step [ "$(value "$KV_VAULT_A")" = "$(value "$KV_VAULT_B")" ]
finish
