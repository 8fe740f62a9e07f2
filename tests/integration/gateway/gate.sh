# Source this file with the arguments KLUISD KLUIS. It starts a private node with a vault named
# "team", and defines helpers that call the node over HTTPS as Azure clients do. The test runs in
# the node's temporary directory.
. "$(dirname "$(realpath "${BASH_SOURCE[0]}")")/../client/node.sh"
for _ in $(seq 300); do
    https=$(sed -n 's,.*\.kluis\.localhost:\([0-9]*\)/secrets/.*,\1,p' log)
    [ -z "$https" ] || break
    sleep 0.1
done
[ -n "$https" ] || fail "not ready: $(cat log)"
kluis vault create -n team -o none
vault=team api=7.4 n=0

# url VAULT: where it is.
url() { echo "https://$1.vault.kluis.localhost:$https"; }
# ask METHOD PATH [JSON]: the answer is in the file `answer` then, its status in $status. PATH may have a query.
ask() {
    local join='?' host=$vault.vault.kluis.localhost
    case $2 in *\?*) join='&' ;; esac
    printf '%s' "${3-}" >question
    status=$(curl -sS -g --max-time 60 --noproxy '*' --resolve "$host:$https:127.0.0.1" --cacert "$KLUIS_CA_FILE" \
        -X "$1" -H "Authorization: Bearer $(cat "$KLUIS_TOKEN_FILE")" -H 'Content-Type: application/json' \
        --data-binary @question -o answer -w '%{http_code}' "https://$host:$https$2${join}api-version=$api") ||
        fail "$1 $2: no answer"
    n=$((n + 1))
}
# get FILTER: what jq finds in the last answer.
get() { jq -r "$1" answer; }
# gives WANT FILTER METHOD PATH [JSON]: the answer is no error, and has just that.
gives() {
    local got
    ask "${@:3}"
    got=$(get "$2")
    case $status in 2??) ;; *) fail "$3 $4: $status: $(cat answer)" ;; esac
    [ "$got" = "$1" ] || fail "$3 $4: $2 is \"$got\", not \"$1\": $(cat answer)"
}
# refuses "STATUS CODE [INNER]" TEXT METHOD PATH [JSON]: an error as Azure's, whose message has that text.
refuses() {
    local got
    ask "${@:3}"
    got="$status $(get '[.error.code, .error.innererror.code // empty] | join(" ")')"
    [ "$got" = "$1" ] || fail "$3 $4 ${5-}: \"$got\", not \"$1\": $(cat answer)"
    get .error.message | grep -qF -e "$2" || fail "$3 $4 ${5-}: no \"$2\" in $(get .error.message)"
}
# send STATUS METHOD URL CURL-OPTIONS...: sends a request for any host to the node. The body is then in
# `answer`, and the headers are in `headers`.
send() {
    status=$(curl -sS -g --max-time 60 --noproxy '*' --connect-to "::127.0.0.1:$https" --cacert "$KLUIS_CA_FILE" -X "$2" \
        -H "x-ms-client-request-id: $(cat /proc/sys/kernel/random/uuid)" \
        "${@:4}" -D headers -o answer -w '%{http_code}' "$3") || fail "$2 $3: no answer"
    [ "$status" = "$1" ] || fail "$2 $3: $status, not $1: $(cat answer)"
}
# call TOKEN STATUS METHOD URL [JSON]: works like send, with a token and a body.
call() {
    printf '%s' "${5-}" >question
    send "$2" "$3" "$4" -H "Authorization: Bearer $1" -H 'Content-Type: application/json; charset=utf-8' --data-binary @question
}
# challenge URL USER-AGENT: prints the challenge that this client gets without a token.
challenge() {
    send 401 GET "$1" -A "$2"
    tr -d '\r' <headers | sed -n 's/^WWW-Authenticate: Bearer //Ip'
}
# restart KLUISD-OPTIONS...: stops the node, starts it with these options, and waits until it serves the vault.
restart() {
    kill "$pid"
    wait "$pid"
    "$kluisd" "$@" >log 2>&1 &
    pid=$!
    kluis secret list --vault-name team --timeout 60 -o none || fail "not ready: $(cat log)"
}
# reconfigure LINES: restarts the node on the same ports, with these further lines in [cluster].
reconfigure() {
    printf '%s\n' "$1" | sed -e '/^\[cluster\]/r /dev/stdin' -e "s/^\(listen_client = .*\):0$/\1:$port/" \
        -e "s/^\(listen_https = .*\):0$/\1:$https/" node/kluisd.conf >node/changed.conf
    restart --config node/changed.conf
}
