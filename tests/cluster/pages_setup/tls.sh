# Provides the functions that deploy/docs/tls.md names in its "call" marks.
# shellcheck shell=bash

# Checks that the cluster serves clients that trust only the new CA, over both protocols.
check_new_ca() {
    [ "$(grep -c 'BEGIN CERTIFICATE' ca/ca.crt)" = 1 ]
    [ "$(kluis secret show --ca-file ca/ca.crt --vault-name team --name db --query value)" = s3cret ]
    [ "$(curl --silent --show-error --retry 10 --retry-all-errors --cacert ca/ca.crt \
        --header "Authorization: Bearer $(access_token ca/ca.crt)" \
        "https://team.vault.kluis.example.net:7443/secrets/db?api-version=7.4" | jq -r .value)" = s3cret ]
    ready_for_disaster
}
