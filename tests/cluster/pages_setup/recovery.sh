# Causes the disasters of deploy/docs/recovery.md.
# shellcheck shell=bash

# Only n4 and n5 survive. The witness stops first, so n4 has the most data.
lose_three() {
    on n5 systemctl stop kluisd
    eventually prints_secret --endpoint n4.example.net:7400 --consistency stale
    sleep 1
    lose n1 n2 n3
}

prints_secret() { [ "$(kluis secret show --vault-name team --name db --query value "$@")" = s3cret ]; }

check_survivors() {
    eventually prints_secret
    eventually on n5 systemctl is-active kluisd
}

leave_only_vault_backups() {
    mkdir ~/backups
    kluis backup run --directory ~/backups
    lose n4 n5
}
