# Provides the functions that deploy/docs/configuration.md calls.
# shellcheck shell=bash

# Checks that the edited file is valid, and that the reload has applied it.
use_monitor_token() {
    on n1 kluisd --check --config /etc/kluis/kluisd.conf | grep -qxF '/etc/kluis/kluisd.conf: ok'
    scp -p root@n1.example.net:monitor.token .
    kluis cluster status --node n1.example.net:7400 --token-file monitor.token
}

fill_in_digest() { sed -i "s/DIGEST/$(tr -d '\n' <operator.token | sha256sum | cut -d' ' -f1)/" kluisd.conf; }

use_own_cluster() {
    export KLUIS_ENDPOINT=n1.example.net:7400 KLUIS_CA_FILE=$PWD/ca/ca.crt KLUIS_TOKEN_FILE=$PWD/operator.token
    eventually kluis health
    healthy
    kluis vault create --name team
    kluis secret set --vault-name team --name db --value s3cret
    [ "$(kluis secret show --vault-name team --name db --query value)" = s3cret ]
}
