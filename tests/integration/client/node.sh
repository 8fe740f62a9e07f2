# Sourced with the arguments KLUISD KLUIS. Starts a private node for a test, with an empty profile,
# and changes to a temporary directory.
kluisd=$(realpath "$1") PATH=$(dirname "$(realpath "$2")"):$PATH
dir=$(mktemp -d)
pid=
trap 'kill -9 $pid 2>/dev/null || true; rm -rf "$dir"' EXIT
cd "$dir"
: >log # create it now, because it may be read before the node opens it
"$kluisd" --dev --dir "$dir/node" --listen 127.0.0.1:0 >log 2>&1 &
pid=$!
# The node listens before its feature level has risen, so wait until it says that it is ready.
for _ in $(seq 600); do
    ! grep -q 'kluis is ready' log || break
    sleep 0.1
done
port=$(sed -n 's/.* started .* port=\([0-9]*\).*/\1/p' log)
export KLUIS_ENDPOINT=127.0.0.1:$port KLUIS_CA_FILE=$dir/node/ca.crt KLUIS_TOKEN_FILE=$dir/node/admin.token
unset KLUIS_TOKEN KLUIS_PROFILE KLUIS_VAULT
# Leak detection doubles the run time of each short command. The unit tests of client/cli cover leaks.
export ASAN_OPTIONS=${ASAN_OPTIONS:+$ASAN_OPTIONS:}detect_leaks=0
export HOME=$dir

fail() { echo "$*" >&2; exit 1; }
set -E
trap 'echo "exit status $? of line $LINENO: $BASH_COMMAND" >&2' ERR # report failures that print nothing
# is WANT COMMAND...: checks that the standard output of the command is exactly WANT.
is() {
    local got
    got=$("${@:2}") || fail "${*:2}: failed"
    [ "$got" = "$1" ] || fail "${*:2}: \"$got\", not \"$1\""
}
# refused EXIT TEXT COMMAND...: checks that the command exits with EXIT and prints TEXT on stderr.
refused() {
    local code=0
    "${@:3}" >/dev/null 2>error || code=$?
    [ $code = "$1" ] || fail "${*:3}: exit status $code, not $1: $(cat error)"
    grep -qF -- "$2" error || fail "${*:3}: $(cat error)"
}
