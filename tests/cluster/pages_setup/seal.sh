# Provides the functions that deploy/docs/seal.md names in its "call" marks.
# shellcheck shell=bash

can_read_secret() { [ "$(kluis secret show --vault-name team --name db --query value)" = s3cret ]; }
waits_for_shares() { [ "$(kluis operator seal-status --query '[].threshold' --output tsv | xargs)" = "3 3 3" ]; }

# Stops all nodes before it starts any, so that each must obtain the seal again.
restart_all() {
    local n
    for n in n1 n2 n3; do on $n systemctl stop kluisd; done
    for n in n1 n2 n3; do on $n systemctl start kluisd; done
}

# Takes the place of three holders, who would enter their shares at the prompt.
restart_and_unseal() {
    local i
    restart_all
    KLUIS_TOKEN_FILE=operator.token eventually waits_for_shares
    for i in 1 4 5; do kluis operator unseal --file shares/share-$i; done
    can_read_secret
}

# Returns to the seal file, with which the procedure for a leak starts, and switches to the static token.
prepare_leak() {
    local n
    export KLUIS_TOKEN_FILE=$PWD/operator.token
    cat shares/share-[123] | kluisd --operator-token - | kluis operator reseal --provider file --file seal --proof-file -
    for n in n1 n2 n3; do
        on $n sed -i 's,^seal_file.*,seal_file = /etc/kluis/seal,' /etc/kluis/kluisd.conf
        on $n systemctl reload kluisd
    done
}

# Checks that every node has the new seal in a file that it can read.
check_restart() {
    restart_all
    healthy
    can_read_secret
}
