# Provides the functions that deploy/docs/maintenance.md calls.
# shellcheck shell=bash

# Gives the node's folder a static token that the running nodes no longer have.
keep_retired_token() { # NAME
    printf '[principal retired]\ntoken_sha256 = %s\nrights = *\n' "$(kluisd --make-token ~/retired.token)" \
        >>~/prod/"$1"/kluisd.conf
}

token_stays_retired() { # NAME
    local answer
    healthy
    kluis whoami --endpoint "$1.example.net:7400" --token-file ~/prod/operator.token
    answer=$(kluis whoami --endpoint "$1.example.net:7400" --token-file ~/retired.token 2>&1 || true)
    [[ $answer = *UNAUTHENTICATED* ]]
}

# Repeats "On a new machine" for the witness.
replace_witness() {
    healthy
    lose n5
    scp -rp ~/prod/n5 root@n5.example.net:
    ssh root@n5.example.net 'kluis-install-node --join n5 && rm -r n5'
    kluis cluster replace-node --node-id 5
    healthy
}

forget_node() { # NAME
    rm -r ~/prod/"$1"
    ready_for_disaster
}
