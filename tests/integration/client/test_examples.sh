#!/usr/bin/env bash
# test_examples.sh KLUISD DIR KLUIS: runs the example programs in DIR against a private node, configured only by a profile.
set -eu
kluisd=$(realpath "$1") examples=$(realpath "$2") kluis=$(realpath "$3")
dir=$(mktemp -d)
pid='' server='' forking=''
trap 'kill $forking 2>/dev/null || true; kill -9 $pid $server 2>/dev/null || true; rm -rf "$dir"' EXIT

touch "$dir/log" "$dir/server" # they may be read before the programs open them
"$kluisd" --dev --dir "$dir/node" --listen 127.0.0.1:0 >"$dir/log" 2>&1 &
pid=$!
for _ in $(seq 300); do
    port=$(sed -n 's/.* started .* port=\([0-9]*\).*/\1/p' "$dir/log")
    [ -z "$port" ] || break
    sleep 0.1
done
unset KLUIS_ENDPOINT KLUIS_CA_FILE KLUIS_TOKEN KLUIS_TOKEN_FILE KLUIS_PROFILE
export HOME=$dir
mkdir -p "$dir/.config/kluis"
printf '%s\n' "endpoint = 127.0.0.1:$port" 'ca_file = ~/node/ca.crt' 'token_file = ~/node/admin.token' \
    >"$dir/.config/kluis/profile"

# says PATTERN COMMAND...: checks that the command's output matches PATTERN.
says() {
    "${@:2}" >"$dir/out" 2>&1 && grep -q "$1" "$dir/out" || { echo "${*:2}: not \"$1\":"; cat "$dir/out"; exit 1; }
}
says '^examples/passphrase is at version [0-9a-f]\{32\}$' "$examples/set_get"
says '^1 versions, [0-9]* bytes$' "$examples/backup_restore" backup examples passphrase "$dir/blob"
says '^others/other is at version ' "$examples/set_get" others other
says '^restored others/passphrase, now at version ' "$examples/backup_restore" restore others "$dir/blob"
says '^200 reads, 0 failed, ' "$examples/async_many" others passphrase 200 16

# Each worker of the pre-forking server has its own client, and sees a new version.
touch "$dir/prefork"
"$examples/prefork" examples passphrase 0 >"$dir/prefork" 2>&1 &
forking=$!
for _ in $(seq 300); do
    at=$(sed -n 's/^port //p' "$dir/prefork")
    [ -z "$at" ] || break
    sleep 0.1
done
version=$("$kluis" secret set --vault-name examples -n passphrase --value new --query id | sed 's|.*/||')
touch "$dir/workers"
for _ in $(seq 1000); do
    says "^worker [0-9]*: version $version$" bash -c "cat </dev/tcp/127.0.0.1/$at"
    sort -u -o "$dir/workers" "$dir/workers" "$dir/out"
    [ "$(wc -l <"$dir/workers")" -lt 4 ] || break
done
[ "$(wc -l <"$dir/workers")" = 4 ] || { echo "not all workers answer:"; cat "$dir/workers" "$dir/prefork"; exit 1; }
kill $forking
wait $forking
forking=''

# A certificate whose key stays in the vault.
"$kluis" key create --vault-name examples -n authority --kty EC -o none
says 'BEGIN CERTIFICATE' "$examples/remote_key" examples authority 'An authority'
cp "$dir/out" "$dir/ca.pem"
says ': OK$' openssl verify -check_ss_sig -CAfile "$dir/ca.pem" "$dir/ca.pem"

# The libuv example signs and verifies without a thread of its own, and reports a failed call.
says '^300 signatures verified, 0 failed$' "$examples/event_loop" examples authority 300
if "$examples/event_loop" examples missing 3 >"$dir/out" 2>&1 || ! grep -q '^0 signatures verified, 3 failed$' "$dir/out"; then
    echo "event_loop does not report a missing key:"
    cat "$dir/out"
    exit 1
fi

# The example server presents the new certificate after it is renewed.
shown() {
    openssl s_client -connect "127.0.0.1:$at" </dev/null 2>/dev/null | openssl x509 -noout -fingerprint -sha1 |
        sed 's/.*=//; s/://g'
}
current() { "$kluis" certificate show --vault-name examples -n www --query x509ThumbprintHex; }
"$kluis" certificate get-default-policy >"$dir/policy.json"
"$kluis" certificate create --vault-name examples -n www --policy "@$dir/policy.json" -o none
"$examples/tls_server" examples www 0 >"$dir/server" 2>&1 &
server=$!
for _ in $(seq 100); do
    at=$(sed -n 's/^port //p' "$dir/server")
    [ -z "$at" ] || break
    sleep 0.1
done
first=$(shown)
[ "$first" = "$(current)" ] || { echo "the server shows $first"; exit 1; }
"$kluis" certificate create --vault-name examples -n www -o none
second=$(shown)
[ "$second" = "$(current)" ] || { echo "the server shows $second"; exit 1; }
[ "$second" != "$first" ] || { echo "there is no new certificate"; exit 1; }
