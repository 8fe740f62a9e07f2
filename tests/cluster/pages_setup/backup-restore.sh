# Makes the backups that deploy/docs/backup-restore.md restores, and causes the losses.
# shellcheck shell=bash

make_backups() {
    local since
    kluis vault create --name billing --enable-rbac-authorization
    kluis role assignment create --assignee administrator --role "Key Vault Administrator" \
        --scope "$(kluis vault show --name billing --query id)"
    since=$(date -u +%FT%T.%3NZ)
    kluis secret set --vault-name billing --name db --value s3cret
    kluis cluster backup --file prod.cluster
    kluis vault backup --name team --file team.vault
    eventually archive_reaches "$since" 2>/dev/null
    # The page describes this variant in words.
    kluisd --make-cluster ~/elsewhere --restore-from prod.cluster --seal ~/prod/seal --cluster prod \
        --node n1,west,192.0.2.21 --node n2,west,192.0.2.22 --node n3,east,192.0.2.23
}

# The rest of the page uses the restored cluster, as its Owner.
# shellcheck disable=SC2154 # the page sets it
log_in_again() {
    local host
    for host in backup app; do scp ~/prod/ca/ca.crt root@$host:/etc/kluis; done
    cp ~/safe/admin.login ~/prod
    rm -r "$fetched" ~/prod/n1/backup.cluster ~/prod.lost
    ready_for_disaster
}

copy_cluster_backup() {
    scp prod.cluster root@n1:/var/lib/kluis
    on n1 chown kluis /var/lib/kluis/prod.cluster
}

check_restored_cluster() {
    healthy
    [ "$(kluis secret show --vault-name team --name db --query value)" = s3cret ]
}

# The copy of the archive keeps only the cluster that runs now.
lose_vault() {
    local since id
    since=$(date -u +%FT%T.%3NZ)
    kluis secret set --vault-name team --name marker --value "$since"
    eventually archive_reaches "$since" 2>/dev/null
    before_purge=$(date -u +%FT%T.%3NZ)
    kluis vault delete --name billing
    kluis vault purge --name billing
    eventually archive_reaches "$before_purge" 2>/dev/null
    scp -rp root@backup.example.net:/var/lib/private/kluis-archive ~/archive
    id=$(kluis archive list --from ~/archive | awk -v t="$before_purge" '$1 == "restorable" && $3 >= t { id = $NF } END { print id }')
    find ~/archive -maxdepth 1 -name 'cluster-*' ! -name "cluster-$id" -exec rm -r {} +
}

lose_object() {
    kluis secret delete --vault-name billing --name db
    kluis secret purge --vault-name billing --name db
}

unset_backup_dir() {
    local n
    for n in n1 n2 n3 n4; do on $n sh -c 'sed -i /^backup_dir/d /etc/kluis/kluisd.conf && systemctl reload kluisd'; done
}

# The page now makes these files itself.
forget_backups() { rm prod.cluster team.vault; }

check_timer() {
    on backup systemctl is-active kluis-cluster-backup.timer
    on backup bash -c 'ls /var/lib/private/kluis-backups/cluster-*.{cluster,recovery}'
}
