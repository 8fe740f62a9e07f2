# Causes the accident that deploy/docs/accidents.md repairs.
# shellcheck shell=bash disable=SC2034

# Lets the principal nightly-sync overwrite one secret and delete another. The page uses $script and $accident.
cause_accident() {
    local password
    kluis secret set --vault-name team --name api-key --value k3y
    { read -r script; read -r password; } < <(kluis principal create --name nightly-sync --query "[appId, password]" -o tsv)
    kluis vault set-policy --name team --spn "$script" --secret-permissions set delete
    sleep 2
    accident=$(date +%FT%T)
    sleep 1
    (
        export KLUIS_CLIENT_ID=$script KLUIS_CLIENT_SECRET=$password
        kluis secret set --vault-name team --name db --value undefined
        kluis secret delete --vault-name team --name api-key
    )
}

check_repair() {
    [ "$(kluis secret show --vault-name team --name api-key --query value)" = k3y ]
    [ "$(kluis audit search --vault-name team --object secret/api-key --operation SecretDelete \
        --query "[].principal")" = nightly-sync ]
}
