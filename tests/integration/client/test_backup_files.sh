#!/usr/bin/env bash
# Tests that a backup overwrites no other file, and that a cluster restore needs every group of one backup.
set -euo pipefail
# shellcheck source=node.sh
. "$(dirname "$0")/node.sh"

kluis vault create --name team >/dev/null
kluis vault backup --name team --file old.vault >/dev/null

refused 4 'being written by another backup' flock busy.part kluis vault backup --name team --file busy
# A crash can leave the partial file as a second name of a finished backup.
cp old.vault expected
ln old.vault new.vault.part
kluis vault backup --name team --file new.vault >/dev/null
cmp old.vault expected
ln -s old.vault linked.part
refused 8 linked.part kluis vault backup --name team --file linked
cmp old.vault expected

check() { "$kluisd" restore --check --config node/kluisd.conf --from "$1"; }
# last_group FILE: prints the offset at which the last group of a cluster backup begins.
last_group() { LC_ALL=C grep -abo KLUISGRP "$1" | tail -n 1 | cut -d: -f1; }

for file in first second; do kluis cluster backup --file $file >/dev/null; done
check first >/dev/null
head -c "$(last_group first)" first >short
refused 5 'is missing: the backup is truncated' check short
tail -c +$(($(last_group second) + 1)) second | cat short - >mixed
refused 5 'was changed' check mixed
cat short old.vault >with-vault
refused 5 'was changed' check with-vault
refused 5 'a backup of one vault' check old.vault
