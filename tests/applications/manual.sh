# shellcheck shell=bash
# Sourced with the argument PREFIX by tests that run a page of the manual against `kluisd --dev`. The test defines the
# function `prepare` first, which installs its programs. It then continues in a temporary home directory and in
# namespaces that have only a loopback network, and whose processes all end with the test.
set -eu
top=$(cd "$(dirname "$0")/../.." && pwd)
prefix=$(realpath "$1")
clients=${KLUIS_CLIENTS:-/var/cache/kluis}

fail() { echo "FAILED: $*" >&2; exit 1; }

install_packages() { # PACKAGE...
    local apt="apt-get -qq -o DPkg::Lock::Timeout=600 -o Acquire::Retries=3"
    dpkg -s "$@" >/dev/null 2>&1 && return
    $apt update
    DEBIAN_FRONTEND=noninteractive $apt install -y --no-install-recommends "$@"
}

if [ -z "${KLUIS_TEST_HOME:-}" ]; then
    [ "$(id -u)" = 0 ] || fail "this test needs root, for packages and namespaces"
    mkdir -p "$clients"
    prepare
    home=$(mktemp -d)
    trap 'rm -rf "$home"' EXIT
    # The test gets no credential or proxy of its caller. With the two identity variables set, an SDK never looks for
    # a cloud's metadata address, even if it is started without kluis.
    env -i KLUIS_TEST_HOME=yes KLUIS_CLIENTS="$clients" HOME="$home" LC_ALL=C \
        PATH="$home/bin:$prefix/bin:$prefix/sbin:$PATH" LD_LIBRARY_PATH="$prefix/lib" \
        IDENTITY_ENDPOINT=http://127.0.0.1:9/unused IDENTITY_HEADER=unused \
        unshare --net --mount --pid --fork --kill-child --mount-proc "$0" "$@"
    exit
fi

set -E
trap 'echo "exit status $? of line $LINENO: $BASH_COMMAND" >&2' ERR
ip link set lo up
cd "$HOME"
mkdir bin

eventually() { # COMMAND...
    local end=$((SECONDS + 120))
    until "$@"; do
        [ $SECONDS -lt $end ] || fail "timed out waiting for: $*"
        sleep 0.1
    done
}

is() { # WANT COMMAND...: checks that the command succeeds and prints exactly WANT.
    local got
    got=$("${@:2}") || fail "${*:2}: exit status $?"
    [ "$got" = "$1" ] || fail "${*:2}: \"$got\", not \"$1\""
}

start_node() {
    : >node.log
    kluisd --dev --dir ~/kluis-dev >node.log 2>&1 &
    # shellcheck disable=SC2034 # for the tests
    node=$!
    eventually grep -q 'kluis is ready' node.log
}

blocks() { # PAGE HEADING LANGUAGE: prints the blocks of that section, without their indentation.
    awk -v heading="## $2" -v fence="\`\`\`$3" '
        inside && $1 == "```" { inside = 0; next }
        inside { print substr($0, margin); next }
        /^## / { wanted = $0 == heading }
        wanted && $1 == fence { inside = 1; margin = index($0, "`") }' "$top/$1"
}

follow() { # PAGE HEADING: runs the commands of that section in this shell, and checks their "# prints" comments.
    blocks "$1" "$2" sh >section.sh
    [ -s section.sh ] || fail "$1 has no commands under \"$2\""
    # shellcheck source=/dev/null
    source ./section.sh >section.out
    awk 'NR == FNR { if (match($0, /# prints ./)) want[++n] = substr($0, RSTART + 9); next }
         seen < n && $0 == want[seen + 1] { seen++ }
         END { exit seen < n }' section.sh section.out || fail "\"$2\" printed: $(cat section.out)"
    echo "ok: $2"
}
