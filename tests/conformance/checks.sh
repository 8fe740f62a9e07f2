# shellcheck shell=bash
# Shared by the shell suites that run in the environment of tests/conformance/run.
set -u
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
page=$here/../../client/compatibility.md
cd "${KV_WORK:?start this script with tests/conformance/run}" || exit 1
export DOMAIN=${KV_SUFFIX#.vault.} REGION=$KV_LOCATION # the recipes expect these
passed=0 failed=0

# check NAME COMMAND...: counts one check, and shows the end of the output if the command fails.
check() {
    if "${@:2}" >"$KV_WORK/output" 2>&1; then
        passed=$((passed + 1))
        [ -z "${V:-}" ] || echo "ok    $1 ($SECONDS s)"
        return 0
    fi
    failed=$((failed + 1))
    echo "FAIL  $1"
    tail -n 60 "$KV_WORK/output" | cut -c 1-500 | sed 's/^/      /'
    return 1
}

finish() {
    echo "$passed passed, $failed failed"
    exit $((failed != 0))
}

# prints TEXT COMMAND...: succeeds if the command succeeds and prints exactly this text.
prints() {
    local got
    got=$("${@:2}") || return
    [ "$got" = "$1" ] || { echo "expected \"$1\", got \"$got\""; return 1; }
}

# refused PATTERN COMMAND...: succeeds if the command fails with a message that matches.
refused() {
    local got
    if got=$("${@:2}" 2>&1); then
        echo "the command succeeded"
        return 1
    fi
    echo "$got"
    [[ $got =~ $1 ]]
}

# recipe HEADING: runs the shell blocks below this heading of $page. Every command must succeed, and
# every "# prints TEXT" must be a line of the output. The variables that the recipe exports are kept.
recipe() {
    local line
    awk -v heading="### $1" '
        inside && /^ *```$/ { inside = 0; next }
        inside { if (wanted) print substr($0, inside); next }
        /^ *```sh$/ { inside = index($0, "`") }
        /^#+ / { wanted = "###" substr($0, length($1) + 1) == heading }' "$page" >recipe.sh
    [ -s recipe.sh ] || { echo "the page has no recipe \"$1\""; return 1; }
    timeout 900 bash -eu -o pipefail -c 'source ./recipe.sh; export -p >recipe.env' >recipe.out ||
        { cat recipe.out; return 1; }
    while read -r line; do
        grep -qxF -e "$line" recipe.out || { cat recipe.out; echo "the recipe did not print \"$line\""; return 1; }
    done < <(sed -n 's/.*# prints //p' recipe.sh)
    # shellcheck disable=SC1090 # the output of export
    source <(sed 's/^declare -x/export/' recipe.env)
}

# Asks tests/conformance/run to kill the leader, and waits for that. Without --disturb it returns at once.
lose_leader() {
    touch "$KV_HALF"
    [ -n "$KV_KILLED" ] || return 0
    for _ in $(seq 600); do
        [ ! -e "$KV_KILLED" ] || return 0
        sleep 0.1
    done
    return 1
}
