# Provides the checks for client/docs/microsoft-names.md.
# shellcheck shell=bash

configuration_is_valid() {
    [ "$(on n1 runuser -u kluis -- kluisd --check --config /etc/kluis/kluisd.conf)" = "/etc/kluis/kluisd.conf: ok" ]
}

each_node_serves_the_secret() {
    local n
    for n in n1 n2 n3; do
        curl --silent --show-error --fail --retry 10 --retry-all-errors --cacert ~/prod/ca/ca.crt \
            --connect-to "::$n.example.net:7443" --header "Authorization: Bearer $(cat ~/prod/operator.token)" \
            'https://team.vault.azure.net/secrets/db?api-version=7.4' | jq -e '.value == "s3cret"' || return
    done
}
