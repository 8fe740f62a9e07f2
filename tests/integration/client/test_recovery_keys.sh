#!/usr/bin/env bash
# test_recovery_keys.sh KLUISD KLUIS: checks that import-recovery lists the keys of a recovery file
# when they do not all fit into the new cluster, so that the user can import one of them.
set -eu
. "$(dirname "$0")/node.sh"

for _ in $(seq 15); do kluis operator rotate --backup-key -o none 2>/dev/null; done
mkdir recovery
kluis operator export-recovery --directory recovery -o none
kill "$pid"
wait "$pid"

: >log # empty it now, because it may be read before the new node opens it
"$kluisd" --dev --dir "$dir/new" --listen "$KLUIS_ENDPOINT" >log 2>&1 &
pid=$!
until grep -q 'kluis is ready' log; do kill -0 "$pid" && sleep 0.1 || fail "$(cat log)"; done
export KLUIS_CA_FILE=$dir/new/ca.crt KLUIS_TOKEN_FILE=$dir/new/admin.token
"$kluisd" --operator-token new/seal.key >proof
import=(kluis operator import-recovery --file recovery/* --seal-file node/seal.key --proof-file proof)
refused 7 'the file holds these keys' "${import[@]}"
"${import[@]}" --key-id "$(tail -n 1 error | tr -d ' ')" -o none
