#!/usr/bin/env bash
# test_audit.sh KLUISD KLUIS: runs a node with audit_format = azure and audit_on_loss = refuse, whose audit log is on
# a small file system. Calls are refused while that is full and resume afterwards, and the audit log still verifies.
# Exits with 77 (skipped) without the permission to mount a file system.
set -eu
if [ -z "${MOUNTS:-}" ]; then
    unshare -m true 2>/dev/null || exit 77
    MOUNTS=own exec unshare -m "$(realpath "$0")" "$(realpath "$1")" "$(realpath "$2")"
fi
kluisd=$1 PATH=$(dirname "$2"):$PATH
dir=$(mktemp -d)
pid=
trap 'kill -9 $pid 2>/dev/null || true; umount "$dir/trail" 2>/dev/null || true; rm -rf "$dir"' EXIT
cd "$dir"
export HOME=$dir
unset KLUIS_TOKEN KLUIS_PROFILE KLUIS_ENDPOINT
fail() { echo "$*" >&2; exit 1; }
mkdir trail
mount -t tmpfs -o size=256k tmpfs trail || exit 77

"$kluisd" --make-ca tls --cluster audit >/dev/null
"$kluisd" --issue tls --name n1 --cluster audit --node-id 1 --hosts 127.0.0.1 >/dev/null
"$kluisd" --make-seal seal >/dev/null
hash=$("$kluisd" --make-token token)
cat >conf <<END
[cluster]
name = audit
geography = audit
subscription = 00000000-0000-0000-0000-000000000000
[this]
listen_metrics = 127.0.0.1:0
node = n1
listen_client = 127.0.0.1:0
listen_peer = 127.0.0.1:0
data_dir = $dir/data
ca_file = $dir/tls/ca.crt
cert_file = $dir/tls/n1.crt
key_file = $dir/tls/n1.key
seal_file = $dir/seal
audit_file = $dir/trail/audit.log
audit_format = azure
audit_to = file
audit_on_loss = refuse
[node n1]
id = 1
region = west
client_address = 127.0.0.1:1
peer_address = 127.0.0.1:2
[principal ops]
token_sha256 = $hash
rights = *
END
"$kluisd" --init --config conf >/dev/null 2>&1
export KLUIS_CA_FILE=$dir/tls/ca.crt KLUIS_TOKEN_FILE=$dir/token

start() {
    : >log
    : >log
    "$kluisd" --config conf 2>log &
    pid=$!
    port=
    for _ in $(seq 300); do
        port=$(sed -n 's/.* started .* port=\([0-9]*\).*/\1/p' log)
        [ -z "$port" ] || break
        sleep 0.1
    done
    [ -n "$port" ] || fail "not started: $(cat log)"
    export KLUIS_ENDPOINT=127.0.0.1:$port
}
stop() { kill "$1" $pid; wait $pid || true; }
get() { curl -s --noproxy '*' -m 30 "127.0.0.1:$(sed -n 's/.*metrics are served.* port=//p' log)$1" "${@:2}"; }
counter() { kluis cluster status --query "counters.$1" -o tsv; }

start
kluis vault create -n team -o none
kluis secret set --vault-name team -n db --value first -o none
kluis audit verify trail/audit.log >said || fail "a whole trail is none: $(cat said)"
grep -q '"operationName":"SecretSet"' trail/audit.log || fail "the call is not in the trail"

# Fill the rest of the file system with a ballast file.
dd if=/dev/zero of=trail/ballast bs=4k 2>/dev/null || true
for _ in $(seq 100); do # repeat until the last disk block of the audit log is full
    kluis secret set --vault-name team -n db --value second --timeout 1 -o none 2>err || true
    # A busy machine may let a call time out, so only the refusal ends the loop.
    if grep -q 'cannot write audit records' err; then break; fi
done
grep -q 'cannot write audit records.*nothing was done' err || fail "not refused, or not clearly: $(cat err)"
[ "$(counter audit_fails)" = 1 ] || fail "the status does not tell that the trail fails"
[ "$(counter audit_lost_total)" -gt 0 ] || fail "nothing is counted as lost"
! kluis health -o tsv >said || fail "health is content while calls are refused"
grep -q 'NOT_SERVING.*audit log cannot be written' said || fail "health does not say why: $(cat said)"
kluis cluster status --query health -o tsv >said
grep -q '^writes in .* stopped; .*audited calls are refused$' said || fail "the status does not say why: $(cat said)"
! get /readyz -f || fail "ready while calls are refused"
get /readyz | grep -q 'audit log cannot be written' || fail "/readyz does not say why"
get /metrics | grep '^kluis_problem{kind="audit_refusing".* 1$' >/dev/null || fail "the metric does not show it"

rm trail/ballast
kluis secret set --vault-name team -n db --value third -o none || fail "refused although there is room again"
kluis health -o none || fail "not healthy although there is room again"
kluis audit verify trail/audit.log >said || fail "not whole after a full disk: $(cat said)"
grep -q '"operationName":"AuditRecordsLost"' trail/audit.log || fail "the trail does not tell what it lacks"

stop -KILL
start
kluis secret show --vault-name team -n db -o none
last=$(counter audit_records)
stop -TERM
kluis audit verify --last "$last" trail/audit.log >said || fail "not whole after a restart: $(cat said)"
! grep -rq -e first -e second -e third trail || fail "a value is in the trail"

sed -i '$d' trail/audit.log
code=0
kluis audit verify trail/audit.log >said 2>&1 || code=$?
[ "$code" = 7 ] || fail "exit $code for a trail without its end"
grep -q 'the end was cut off' said || fail "the cut was not found: $(cat said)"

# With `count`, the node keeps serving when it cannot write the audit log. It stays ready and reports the loss.
sed -i 's/^audit_on_loss.*/audit_on_loss = count/' conf
rm trail/*
start
dd if=/dev/zero of=trail/ballast bs=4k 2>/dev/null || true
for _ in $(seq 100); do
    kluis secret set --vault-name team -n db --value fourth -o none # No summary replaces its record.
    [ "$(counter audit_fails)" = 0 ] || break
done
kluis secret show --vault-name team -n db -o none || fail "refused although records may be lost"
kluis cluster status --query health -o tsv >said
grep -q 'audit log cannot be written, so audit records are lost' said || fail "the status does not show the loss: $(cat said)"
get /metrics | grep '^kluis_problem{kind="audit_losing".* 1$' >/dev/null || fail "the metric does not show the loss"
get /readyz -f >/dev/null || fail "not ready although calls are served"
kluis health -o none || fail "not healthy although calls are served"
rm trail/ballast
kluis secret set --vault-name team -n db --value fifth -o none
get /metrics | grep '^kluis_problem{kind="audit_losing".* 0$' >/dev/null || fail "the loss is reported although there is room again"
stop -TERM
