# Makes the backups that deploy/docs/backup-restore.md restores, and causes the losses.
# shellcheck shell=bash

make_backups() {
    local archiver
    kluis vault create --name billing
    kluis secret set --vault-name billing --name db --value s3cret
    kluis cluster backup --file prod.cluster
    kluis vault backup --name team --file team.vault
    install -D -m 0600 ~/prod/seal ~/safe/seal
    mkdir kluis-archive
    kluis archive run --to kluis-archive &
    archiver=$!
    eventually kluis archive list --from kluis-archive
    kill $archiver
    wait $archiver
    on backup install -d -m 0700 /var/lib/private
    scp -rp kluis-archive root@backup:/var/lib/private
    # The page describes this variant in words.
    kluisd --make-cluster ~/elsewhere --restore-from prod.cluster --seal ~/prod/seal --cluster prod \
        --node n1,west,192.0.2.21 --node n2,west,192.0.2.22 --node n3,west,192.0.2.23
}

# The rest of the page uses the restored cluster, as its Owner.
log_in_again() {
    cp ~/prod.lost/admin.login ~/prod
    rm -r ~/archive ~/prod/n1/backup.cluster
    unset KLUIS_TOKEN_FILE
    log_in
}

copy_cluster_backup() {
    scp prod.cluster root@n1:/var/lib/kluis
    on n1 chown kluis /var/lib/kluis/prod.cluster
}

check_restored_cluster() {
    healthy
    [ "$(kluis secret show --vault-name team --name db --query value)" = s3cret ]
}

lose_vault() {
    kluis vault delete --name billing
    kluis vault purge --name billing
}

# shellcheck disable=SC1090 # --make-cluster wrote it
temporary_node_serves() { (. ~/past/env && eventually kluis health); }

lose_object() {
    kluis vault set-policy --name team-restored --spn "$(head -n 1 ~/prod/admin.login)" --secret-permissions all purge
    kluis secret delete --vault-name team-restored --name db
    kluis secret purge --vault-name team-restored --name db
}

# The page now makes these files itself.
forget_backups() { rm prod.cluster team.vault; }

check_timer() {
    on backup systemctl is-active kluis-cluster-backup.timer
    on backup bash -c 'ls /var/lib/private/kluis-backups/cluster-*.{cluster,recovery}'
}
