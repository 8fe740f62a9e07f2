#!/usr/bin/env bash
# terraform.sh: Terraform with the azurerm provider against three nodes. It applies the configuration in terraform/,
# changes it and destroys it; the plan after each apply must be empty. Most of the time goes to the provider's fixed
# waits, so the recipe of the manual runs at the same time.
# shellcheck disable=SC2317 # check calls the functions
# shellcheck source=tests/conformance/checks.sh
source "$(dirname "$0")/checks.sh"

# With only a mirror configured, Terraform asks no registry.
cat >terraformrc <<END
disable_checkpoint = true
provider_installation {
  filesystem_mirror { path = "$KV_PROGRAMS/plugins" }
}
END
export TF_CLI_CONFIG_FILE=$PWD/terraformrc CHECKPOINT_DISABLE=1 TF_IN_AUTOMATION=1 TF_INPUT=0 TF_CLI_ARGS=-no-color
export ARM_USE_MSI=false ARM_USE_CLI=false ARM_USE_OIDC=false ARM_DISABLE_TERRAFORM_PARTNER_ID=true
: "${ARM_METADATA_HOSTNAME:?kluis az-env must set it, or the provider would look for Azure}"

# The recipe asks for confirmation, which the variable gives.
run_recipe() {
    mkdir recipe && cd recipe && recipe Preparation &&
        TF_CLI_ARGS_apply=-auto-approve recipe "Terraform with a cluster"
}

# tf COMMAND...: runs Terraform with its output in tf.log, and prints what is not a progress line.
tf() {
    local code=0
    timeout 900 terraform "$@" >tf.log 2>&1 || code=$?
    grep -avE '^$|: (Still |Refreshing |Reading|Read |Creat|Modif|Destr|Open|Clos)|unchanged .* hidden|known after apply' tf.log
    return "$code"
}
apply() { tf apply -auto-approve -parallelism=50 "$@"; }
plan_is_empty() { tf plan -detailed-exitcode -parallelism=50; }
output() { terraform output -raw "$1"; }
object_id() { kluis principal show --id "$(kluis principal create --name "$1" --no-secret --query appId)" --query id; }
count() { kluis "${@:2}" --query "length([?$1])"; }

leader() { kluis cluster status --query 'groups[1].leaderId' -o tsv; }

# Takes the leader's address out of the host names. The provider does not repeat a write whose connection is reset, so
# it must reach the leader through a node that stays alive.
avoid_leader() {
    local others
    until avoided=$(leader) && [ "$avoided" != 0 ]; do sleep 0.1; done
    others=$(grep -v "^127\.0\.0\.$avoided .*\.$DOMAIN\$" /etc/hosts)
    echo "$others" >/etc/hosts # the namespace's own file
}

# Asks for the leader to be killed when Terraform begins to write into the vaults. If another node leads by then,
# Terraform may be connected to it, and the kill waits for the end of the apply.
disturb_first_write() {
    until grep -qas '^azurerm_key_vault_secret\..*: Creating' tf.log; do sleep 0.1; done
    [ "$(leader)" != "$avoided" ] || touch "$KV_HALF"
}

make_inputs() {
    local revision
    for revision in 1 2; do
        openssl req -x509 -newkey rsa:2048 -nodes -days 400 -subj "/O=Example/CN=import$revision" \
            -keyout import.key -out import.crt &&
            openssl pkcs12 -export -inkey import.key -in import.crt -passout pass:import \
                -out "import-$revision.pfx" || return
    done
    TF_VAR_services=$(printf '["%s", "%s"]' "$(object_id first)" "$(object_id second)")
    export TF_VAR_services TF_VAR_location=$KV_LOCATION
}

# check_revision N: compares what Terraform reads, and what kluis holds, with revision N of the configuration.
check_revision() {
    check "revision $1: the plan is empty" plan_is_empty
    check "revision $1: kluis has the secret" prints "password $1" \
        kluis secret show --vault-name "$KV_VAULT_A" --name password --query value
    check "revision $1: kluis has the write-only secret" prints "hidden $1" \
        kluis secret show --vault-name "$KV_VAULT_A" --name write-only --query value
    check "revision $1: the data sources agree with the resources" prints "" output disagreements
}

avoid_leader
(run_recipe) >recipe.log 2>&1 &
recipe_job=$!

export ARM_CLIENT_ID=$KV_CLIENT_ID ARM_CLIENT_SECRET=$KV_CLIENT_SECRET # kluis az-env sets the rest
cp "$here"/terraform/*.tf .
check "inputs" make_inputs || finish
check "init" tf init || finish
disturb_first_write &
export TF_VAR_revision=1
check "revision 1: apply" apply && check_revision 1
lose_leader
export TF_VAR_revision=2
check "revision 2: apply" apply && check_revision 2

check "destroy" tf destroy -auto-approve -parallelism=50
ours="name == '$KV_VAULT_A' || name == '$KV_VAULT_B'"
check "no vault is left" prints 0 count "$ours" vault list
check "no deleted vault is left" prints 0 count "$ours" vault list-deleted
check "no custom role is left" prints 0 count "roleName == 'Secret Rotator'" role definition list

recipe_result() { wait "$recipe_job" || { cat recipe.log; return 1; }; }
check "recipe: Terraform" recipe_result
finish
