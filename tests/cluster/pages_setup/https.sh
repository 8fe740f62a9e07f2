# Provides the functions that deploy/docs/https.md names in its "call" marks.
# shellcheck shell=bash

# Signs the request with a new root, which the page's openssl command then trusts as it would a company's.
sign_as_company() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -keyout root.key -out root.crt -subj "/CN=Company root"
    openssl x509 -req -in company.csr -CA root.crt -CAkey root.key -copy_extensions copy -days 90 -out company.crt
    export SSL_CERT_FILE=$PWD/root.crt
}

# Reads the secret from each node with a client that trusts only one CA.
check_https() { # CA-FILE
    local n
    for n in n1 n2 n3 n4; do
        [ "$(curl --silent --show-error --retry 10 --retry-all-errors --cacert "$1" --connect-to "::$n.example.net:" \
            --header "Authorization: Bearer $(access_token "$1")" \
            "https://team.vault.kluis.example.net:7443/secrets/db?api-version=7.4" | jq -r .value)" = s3cret ]
    done
}
