# shellcheck shell=bash
# Shared by the shell suites that run in the environment of tests/conformance/run.
set -u
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
page=$here/../../client/docs/azure-clients.md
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

with() { (export "${1?}" && "${@:2}"); } # VARIABLE=VALUE COMMAND...

base64url() { basenc --base64url -w 0 | tr -d =; }

# service_account_token SUBJECT: prints a token like those that Kubernetes projects into a pod.
service_account_token() {
    local header claims
    header=$(printf '{"alg":"RS256","kid":"cluster"}' | base64url)
    claims=$(printf '{"iss":"%s","sub":"%s","aud":["api://AzureADTokenExchange"],"iat":%d,"exp":%d}' \
        "$ISSUER" "$1" "$EPOCHSECONDS" $((EPOCHSECONDS + 3600)) | base64url)
    printf '%s.%s.' "$header" "$claims"
    printf '%s.%s' "$header" "$claims" | openssl dgst -sha256 -sign issuer.key | base64url
}

# Writes the keys of the issuer $ISSUER to jwks.json, and the tokens of two service accounts to $TOKEN_FILE and other.token.
make_issuer() {
    local modulus
    openssl genrsa -out issuer.key 2048 || return
    modulus=$(openssl rsa -in issuer.key -noout -modulus | sed 's/.*=//' | basenc --base16 -d | base64url)
    printf '{"keys":[{"kid":"cluster","kty":"RSA","alg":"RS256","use":"sig","n":"%s","e":"AQAB"}]}' "$modulus" >jwks.json
    service_account_token system:serviceaccount:shop:web >"$TOKEN_FILE"
    service_account_token system:serviceaccount:shop:other >other.token
}

# Compiles the program in dotnet/ to $KV_WORK/dotnet/Conformance. It needs no package source.
build_dotnet() {
    export DOTNET_ROOT=$KV_CLIENTS/conda/dotnet/lib/dotnet DOTNET_SYSTEM_GLOBALIZATION_INVARIANT=1 \
        DOTNET_CLI_TELEMETRY_OPTOUT=1 DOTNET_CLI_WORKLOAD_UPDATE_NOTIFY_DISABLE=1 DOTNET_NOLOGO=1 DOTNET_LTTNG=0
    "$DOTNET_ROOT/dotnet" build "$here/dotnet" --disable-build-servers --source "$KV_WORK" --artifacts-path "$KV_WORK/artifacts" \
        --output "$KV_WORK/dotnet" "-p:AzureSdk=$KV_CLIENTS/dotnet-assemblies"
}

# Gives the service $AZURE_CLIENT_ID a certificate, and writes it with its key to client.pem.
add_certificate() {
    openssl req -x509 -newkey rsa:2048 -noenc -keyout client.key -out client.crt -subj /CN=tools &&
        cat client.key client.crt >client.pem && kluis principal credential add --id "$AZURE_CLIENT_ID" --certificate client.crt
}

# These run a command as the service $AZURE_CLIENT_ID, without giving it the client secret.
with_certificate() { env -u AZURE_CLIENT_SECRET AZURE_CLIENT_CERTIFICATE_PATH="$PWD/client.pem" "$@"; }
with_managed_identity() {
    env -u KLUIS_TOKEN_FILE -u AZURE_CLIENT_SECRET -u AZURE_CLIENT_ID KLUIS_CLIENT_ID="$AZURE_CLIENT_ID" \
        KLUIS_CLIENT_SECRET="$AZURE_CLIENT_SECRET" kluis exec --managed-identity -- "$@"
}
