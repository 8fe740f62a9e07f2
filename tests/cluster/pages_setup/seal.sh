# Provides the functions that deploy/docs/seal.md names in its "call" marks.
# shellcheck shell=bash

can_read_secret() { [ "$(kluis secret show --vault-name team --name db --query value)" = s3cret ]; }
# shellcheck disable=SC2016 # JMESPath
waits_for_shares() { [ "$(kluis operator seal-status --query '[?threshold > `0`].threshold' --output tsv | xargs)" = "3 3 3 3" ]; }

# Stops all nodes before it starts any, so that each must obtain the seal again.
restart_all() {
    local n
    for n in n1 n2 n3 n4 n5; do on $n systemctl stop kluisd; done
    for n in n1 n2 n3 n4 n5; do on $n systemctl start kluisd; done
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
    cat shares/share-[123] | kluisd --operator-token - | kluis operator reseal --provider file --file seal --proof-file -
    configure -e 's,^seal_file.*,seal_file = /etc/kluis/seal,' -e 's,^rights = .*,rights = *,'
    kluis logout
}

configure() { # OPTION... of sed
    local n
    for n in n1 n2 n3 n4 n5; do
        sed -i "$@" $n/kluisd.conf
        scp $n/kluisd.conf root@$n:/etc/kluis
        on $n systemctl reload kluisd
    done
}

keep_new_seal() {
    local folder
    for folder in ~/safe . n[1-4]; do cp --backup new-seal "$folder/seal"; done
}

renew_client_secrets() {
    local name id secret
    for name in admin shop archiver; do
        id=$(head -n 1 $name.login)
        secret=$(kluis principal credential add --id "$id" --query password)
        printf '%s\n' "$id" "$secret" >$name.login
    done
    cp admin.login ~/safe
    on app sed -i "s,^KLUIS_CLIENT_SECRET=.*,KLUIS_CLIENT_SECRET=$(tail -n 1 shop.login)," /etc/kluis/shop.env
    tail -n 1 archiver.login | on backup sh -c 'cat >/etc/kluis/archive.secret && systemctl restart kluis-archive'
    configure 's,^rights = .*,rights = cluster/read,'
    ready_for_disaster
}

# Checks that every node has the new seal in a file that it can read.
check_restart() {
    restart_all
    healthy
    can_read_secret
}
