# Sourced with the arguments KLUISD KLUIS by a test that runs in network, mount and process
# namespaces of its own, so that every process ends with it. It changes to a temporary directory.
PATH=$(dirname "$1"):$(dirname "$2"):$PATH:/usr/sbin
dir=$(mktemp -d)
trap '[ $? = 0 ] || tail -n 20 "$dir"/*.log >&2; rm -rf "$dir"' EXIT
set -E
trap 'echo "exit status $? of line $LINENO: $BASH_COMMAND" >&2' ERR
cd "$dir" || exit 1
ip link set lo up
unset KLUIS_TOKEN KLUIS_PROFILE KLUIS_VAULT
export HOME=$dir no_proxy='*'
# Leak detection doubles the run time of each short command, so only the nodes keep it.
node_options=${ASAN_OPTIONS:-}
export ASAN_OPTIONS=${ASAN_OPTIONS:+$ASAN_OPTIONS:}detect_leaks=0

fail() { echo "$*" >&2; exit 1; }
# is WANT COMMAND...: checks that the standard output of the command is exactly WANT.
is() {
    local got
    got=$("${@:2}") || fail "${*:2}: failed"
    [ "$got" = "$1" ] || fail "${*:2}: \"$got\", not \"$1\""
}
# await COMMAND...: repeats the command until it succeeds, for at most a minute.
await() {
    local end=$((SECONDS + 60))
    until "$@"; do
        [ $SECONDS -lt $end ] || fail "timed out waiting for: $*"
        sleep 0.05
    done
}

start() {
    ASAN_OPTIONS=$node_options kluisd --config "$1.conf" 2>>"$1.log" &
    echo $! >"$1.pid"
}
# stop NODE: stops the node and checks its exit status.
stop() {
    kill "$(cat "$1.pid")"
    wait "$(cat "$1.pid")"
}
kill_node() {
    kill -9 "$(cat "$1.pid")"
    wait "$(cat "$1.pid")" 2>/dev/null || true
}

# These print parts of a configuration file. HOST has brackets if it is an IPv6 address.
cluster_section() { # TOKEN-DIGEST
    printf '%s\n' '[cluster]' 'name = test' 'geography = europe' 'domain = kluis.example' \
        'subscription = 00000000-0000-4000-8000-000000000001' '[principal operator]' "token_sha256 = $1" 'rights = *'
}
node_section() { # ID HOST [PORT]
    local port=${3:-7400}
    printf '%s\n' "[node n$1]" "id = $1" 'region = west' "client_address = $2:$port" "peer_address = $2:$((port + 1))"
}
this_section() { # ID HOST [PORT]
    local port=${3:-7400}
    printf '%s\n' '[this]' "node = n$1" "data_dir = data-n$1" 'ca_file = ca/ca.crt' "cert_file = ca/n$1.crt" \
        "key_file = ca/n$1.key" 'seal_file = seal' "listen_metrics = $2:$((port + 2))" "listen_https = $2:$((port + 43))"
}
