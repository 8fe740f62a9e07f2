# Provides the archive that deploy/docs/archive.md restores.
# shellcheck shell=bash

archive_and_fetch() {
    local archiver
    install -D -m 0600 ~/prod/seal ~/safe/seal
    mkdir ~/archive
    kluis archive run --to ~/archive --keep 30d &
    archiver=$!
    eventually kluis archive verify --from ~/archive 2>/dev/null
    kill $archiver
    wait $archiver
}

check_on_a_node() {
    scp -rp ~/archive root@n1:
    on n1 kluisd restore --check --config /etc/kluis/kluisd.conf --from archive
}
