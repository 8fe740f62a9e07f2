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

# Creates a cluster as production.md does, logs in as its Owner, and stores the secret db in the vault team.
cluster() { # OPTION... of kluisd --make-cluster
    local folder job installations=()
    cd || return
    kluisd --make-cluster ~/prod --cluster prod --domain kluis.example.net "$@"
    for folder in ~/prod/n?; do
        { scp -rp "$folder" "root@${folder##*/}:" && on "${folder##*/}" sh -c 'kluis-install-node n? && rm -r n?'; } &
        installations+=($!)
    done
    for job in "${installations[@]}"; do wait "$job"; done
    # shellcheck disable=SC1090 # --make-cluster wrote it
    . ~/prod/env
    healthy
    (umask 077 && kluis operator init --query "[appId, password]" >~/prod/admin.login)
    unset KLUIS_TOKEN_FILE
    log_in
    kluis vault create --name team
    kluis secret set --vault-name team --name db --value s3cret
}

log_in() { tail -n 1 ~/prod/admin.login | kluis login --service-principal -u "$(head -n 1 ~/prod/admin.login)" --password-file -; }

three_nodes() { cluster --node n1,west,n1.example.net --node n2,west,n2.example.net --node n3,west,n3.example.net; }
