#!/usr/bin/env bash
# Tests the modules of Ansible's collection azure.azcollection for secrets and keys against three nodes.
# shellcheck disable=SC2317 # check calls the functions
# shellcheck source=tests/conformance/checks.sh
source "$(dirname "$0")/checks.sh"
export LC_ALL=C.UTF-8 # Ansible refuses other encodings.

# The collection imports three libraries for Microsoft Graph that neither Debian nor conda-forge has. The modules for
# vaults do not use them, so placeholders with only the imported names suffice.
mkdir -p placeholders/kiota_authentication_azure
echo 'AzureIdentityAuthenticationProvider = None' >placeholders/kiota_authentication_azure/azure_identity_authentication_provider.py
echo 'GraphClientFactory = NationalClouds = None' >placeholders/msgraph_core.py
echo 'GraphRequestAdapter = GraphServiceClient = None' >placeholders/msgraph.py
export PYTHONPATH=$PWD/placeholders

# module RESULT NAME ARGUMENTS: runs a module, whose output must match RESULT.
module() {
    local uri=keyvault_uri
    [[ $2 != *_info ]] || uri=vault_uri
    ansible localhost -m "azure.azcollection.azure_rm_keyvault$2" -a "auth_source=env $uri=https://tools$KV_SUFFIX $3" | tee module.out
    grep -qE "$1" module.out
}

check "recipe: preparation" recipe Preparation || finish
check "recipe: Ansible" recipe Ansible || finish
check "the same value changes nothing" module '"changed": false' secret 'secret_name=db secret_value=correct-horse'
check "the leader is killed" lose_leader
check "read the secret" module '"secret": "correct-horse"' secret_info name=db
check "a role for keys" kluis role assignment create --assignee "$AZURE_CLIENT_ID" --role 'Key Vault Crypto Officer' --scope "$TOOLS_ID"
check "a key with a curve and the default type" module CHANGED key 'key_name=curved curve=P-521'
check "kluis has that key" prints RSA kluis key show --vault-name tools --name curved --query key.kty
check "delete the secret" module CHANGED secret 'secret_name=db state=absent'
check "kluis has the deleted secret" kluis secret show-deleted --vault-name tools --name db
finish
