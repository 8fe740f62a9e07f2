# Causes the disasters of deploy/docs/recovery.md.
# shellcheck shell=bash

# Builds two regions and a witness, of which n4 and n5 survive. The witness stops first, so n4 has the most data.
five_nodes_lose_three() {
    lose n1 n2 n3
    kluis logout
    rm -r ~/prod
    cluster --node n1,west,n1.example.net --node n2,west,n2.example.net --node n3,east,n3.example.net \
        --node n4,east,n4.example.net --witness n5,hill,n5.example.net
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
