#!/usr/bin/env bash
# Tests OpenTofu against three nodes: the azurerm provider, and a state that a key in a vault encrypts.
# shellcheck source=tests/conformance/checks.sh
source "$(dirname "$0")/checks.sh"

# The mirror has the provider under the name of Terraform's registry.
mkdir mirror
cp -rs "$KV_PROGRAMS/plugins/registry.terraform.io" mirror/registry.opentofu.org
printf 'provider_installation {\n  filesystem_mirror { path = "%s/mirror" }\n}\n' "$PWD" >tofurc
export TF_CLI_CONFIG_FILE=$PWD/tofurc TF_INPUT=0 TF_CLI_ARGS=-no-color TF_CLI_ARGS_apply=-auto-approve
export ARM_USE_MSI=false ARM_USE_OIDC=false

check "recipe: preparation" recipe Preparation || finish
check "recipe: OpenTofu" recipe OpenTofu || finish
check "the state holds no plaintext" prints 0 awk '/correct-horse/ { n++ } END { print n + 0 }' terraform.tfstate
check "the leader is killed" lose_leader
check "the plan is empty" tofu plan -detailed-exitcode
printf 'data "azurerm_client_config" "own" {}\noutput "tenant" {\n  value = data.azurerm_client_config.own.tenant_id\n}\n' >tenant.tf
check "apply a data source" tofu apply
check "the provider knows the tenant's id" prints "$KV_TENANT" tofu output -raw tenant
check "disable the key" kluis key set-attributes --vault-name tools --name state --enabled false
check "the state cannot be read without the key" refused 'KeyDisabled|disabled' tofu show
finish
