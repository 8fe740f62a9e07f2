# Provides the functions that deploy/docs/audit.md calls.
# shellcheck shell=bash

read_on_n1() {
    for _ in 1 2; do kluis secret show --endpoint n1.example.net:7400 --consistency stale --vault-name team --name db; done
}

# Checks that the copy has the reads, that it is intact without --last too, and that a change of it is detected.
verify_copy() {
    local code=0
    grep -q SecretGet n1/audit.log
    kluis audit verify --key-file n1.key n1/audit.log
    sed -i '$s/SecretGet/SecretSet/' n1/audit.log
    kluis audit verify --key-file n1.key n1/audit.log || code=$?
    [ $code = 7 ]
}
