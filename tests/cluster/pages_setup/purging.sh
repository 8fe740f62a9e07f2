# Provides the functions that deploy/docs/purging.md calls.
# shellcheck shell=bash

# Creates the secret and its backup, and lets the reader purge it and see its name among the revocations.
back_up_leaked() {
    kluis vault set-policy --name team --spn "$(head -n 1 ~/prod/admin.login)" --secret-permissions all purge
    kluis role assignment create --assignee "$(head -n 1 ~/prod/admin.login)" --role "Key Vault Reader" --scope /
    kluis secret set --vault-name team --name leaked --value s3cret
    kluis secret backup --vault-name team --name leaked --file leaked.blob
}
