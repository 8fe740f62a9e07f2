# Provides the functions that every page can name in a "call" mark of tests/cluster/pages.
# shellcheck shell=bash disable=SC2154

on() { "$_setup/machine" on "$@"; } # HOST COMMAND...

# Destroys machines. Their names then lead to new machines.
lose() { # HOST...
    local host
    for host in "$@"; do "$_setup/machine" lose "$host"; done
}

# Repeats a command until it succeeds, for at most three minutes.
eventually() { # COMMAND...
    local deadline=$((SECONDS + 180))
    until "$@"; do
        [ $SECONDS -lt $deadline ] || { echo "waited in vain for: $*" >&2; return 1; }
        sleep 0.5
    done
}

is_healthy() { [ "$(kluis cluster status --query health 2>/dev/null)" = "all is well" ]; }
healthy() { eventually is_healthy || { kluis cluster status >&2; return 1; }; }

# Writes ~/prod, installs its nodes, and loads its settings.
install_cluster() { # OPTION... of kluisd --make-cluster
    local folder job installations=()
    cd || return
    kluisd --make-cluster ~/prod --cluster prod --domain kluis.example.net "$@"
    [ ! -e ~/prod/n5 ] || sed -i '/^\[this\]/a backup_dir = /var/lib/kluis/backups' ~/prod/n[1-4]/kluisd.conf
    for folder in ~/prod/n?; do
        { scp -rp "$folder" "root@${folder##*/}:" && on "${folder##*/}" sh -c 'kluis-install-node n? && rm -r n?'; } &
        installations+=($!)
    done
    for job in "${installations[@]}"; do wait "$job"; done
    # shellcheck disable=SC1090 # --make-cluster wrote it
    . ~/prod/env
    healthy
}

# Creates a cluster, logs in as its Owner, and stores the secret db in the vault team, which uses access policies.
cluster() { # OPTION... of kluisd --make-cluster
    install_cluster "$@"
    (umask 077 && kluis operator init --query "[appId, password]" >~/prod/admin.login)
    log_in
    kluis vault create --name team
    kluis secret set --vault-name team --name db --value s3cret
}

log_in() { tail -n 1 ~/prod/admin.login | kluis login --service-principal -u "$(head -n 1 ~/prod/admin.login)" --password-file -; }

three_nodes() { cluster --node n1,west,n1.example.net --node n2,west,n2.example.net --node n3,west,n3.example.net; }

# Creates the cluster that production.md leaves, by running that page's own commands from the first administrator on.
five_nodes() {
    install_cluster --node n1,west,n1.example.net --node n2,west,n2.example.net --node n3,east,n3.example.net \
        --node n4,east,n4.example.net --witness n5,hill,n5.example.net
    cd ~/prod || return
    install -D -m 0600 seal ~/safe/seal
    follow production "The first administrator"
    follow production "The first application"
    follow production "The archive"
    archive_is_restorable
    cd || return
}

# Runs the blocks of a section of deploy/docs/PAGE.md, except those that have a mark.
follow() { # PAGE HEADING
    local commands
    commands=$(awk -v heading="## $2" '/^## / { here = $0 == heading }
        /^ *```/ { wanted = /```sh/ && before !~ /<!-- test:/; next }
        here && wanted
        { before = $0 }' ~/../kluis/deploy/docs/"$1".md)
    [ -n "$commands" ]
    eval "$commands"
}

archive_is_restorable() { eventually on backup kluis archive list --from /var/lib/kluis-archive 2>/dev/null; }

# Checks what the next disaster needs after a procedure: the folders in ~/prod match the nodes, the witness has no seal,
# the application and the saved login work, and ~/safe/seal restores a new write from the archive.
ready_for_disaster() {
    local file node since
    for file in ~/prod/n?/{kluisd.conf,*.crt,*.key} ~/prod/n[1-4]/seal; do
        node=$(basename "${file%/*}")
        on "$node" cmp - "/etc/kluis/${file##*/}" <"$file"
    done
    on n5 test ! -e /etc/kluis/seal
    cmp ~/{prod,safe}/admin.login
    log_in
    [ "$(on app sh -ac '. /etc/kluis/shop.env; kluis secret show --vault-name team --name db --query value')" = s3cret ]
    since=$(date -u +%FT%T.%3NZ)
    kluis secret set --vault-name team --name marker --value "$since"
    eventually archive_reaches "$since" 2>/dev/null || archive_reaches "$since"
}

archive_reaches() { # TIME
    local copy id
    copy=$(mktemp -d)
    scp -rp root@backup.example.net:/var/lib/private/kluis-archive "$copy/archive" &&
        id=$(kluis archive list --from "$copy/archive" |
            awk -v t="$1" '$1 == "restorable" && $3 >= t { id = $NF } END { print id }') &&
        [ -n "$id" ] &&
        kluisd --make-cluster "$copy/test" --restore-from "$copy/archive" --restore-cluster "$id" --seal ~/safe/seal --temporary
}

# Logs in as the administrator over HTTPS, and prints the access token for the vaults.
access_token() { # CA-FILE
    curl --silent --show-error --retry 10 --retry-all-errors --cacert "$1" \
        https://login.kluis.example.net:7443/adfs/oauth2/v2.0/token \
        -d grant_type=client_credentials -d scope=https://vault.kluis.example.net/.default \
        -d client_id="$(head -n 1 ~/prod/admin.login)" --data-urlencode client_secret="$(tail -n 1 ~/prod/admin.login)" |
        jq -r .access_token
}
