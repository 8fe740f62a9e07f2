# Provides the functions that deploy/docs/maintenance.md calls.
# shellcheck shell=bash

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
