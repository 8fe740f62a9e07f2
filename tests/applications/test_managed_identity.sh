#!/usr/bin/env bash
# test_managed_identity.sh PREFIX: runs client/docs/managed-identity.md with Debian's Azure SDK for Python, and with the newest
# one for JavaScript, which requests its tokens through MSAL.
# shellcheck disable=SC2317 # manual.sh calls prepare
prepare() {
    install_packages curl python3-azure
    "$top/tests/conformance/run" js --install
}
# shellcheck source=tests/applications/manual.sh
source "$(dirname "$0")/manual.sh"
page=client/docs/managed-identity.md

echo '127.0.0.1 localhost shop.vault.kluis.localhost' >hosts
mount --bind hosts /etc/hosts
ln -s /usr/bin/python3 bin/
ln -s "$clients/js/node_modules" .
start_node
follow $page "Running a program"

# each PROGRAM WRAPPER...: checks that the program reads the secret with each SDK.
each() {
    is s3cret "${@:2}" python3 "$1.py"
    is s3cret "${@:2}" node "$1.mjs"
    echo "ok: $*"
}
# refused PROGRAM TEXT WRAPPER...: checks that the program fails with each SDK, and shows the endpoint's message.
refused() {
    local run
    for run in "python3 $1.py" "node $1.mjs"; do
        # shellcheck disable=SC2086 # a command with arguments
        if "${@:3}" $run >out 2>&1; then fail "$run succeeded"; fi
        grep -qF "$2" out || fail "$run: $(cat out)"
    done
    echo "ok: $1 is refused: $2"
}
selecting() { # NAME CLIENT_ID: writes programs that ask for a user-assigned identity.
    sed "s/Credential()/Credential(client_id='$2')/" shop.py >"$1.py"
    sed "s/Credential()/Credential({ clientId: '$2' })/" shop.mjs >"$1.mjs"
}
for type in py mjs; do sed s/ManagedIdentityCredential/DefaultAzureCredential/ shop.$type >default.$type; done
selecting own "$KLUIS_CLIENT_ID"
selecting other 00000000-0000-4000-8000-000000000000

# The development node's settings include a client secret, which DefaultAzureCredential would prefer. This wrong one
# makes the programs fail if they receive it.
AZURE_CLIENT_SECRET=wrong each default kluis exec --managed-identity --
each own kluis exec --managed-identity --
refused other "an identity that this endpoint does not serve" kluis exec --managed-identity --

follow $page "With the agent"
agent=$!
unset AZURE_CLIENT_ID AZURE_CLIENT_SECRET
each shop env -u KLUIS_CLIENT_ID -u KLUIS_CLIENT_SECRET_FILE
refused shop "X-IDENTITY-HEADER is missing or wrong" env IDENTITY_HEADER=wrong

# Programs that have the variables of the first agent work with the second.
kill -9 $agent
wait $agent || true
kluis agent --config agent.json 2>agent.log &
eventually grep -qs 'agent: ready' agent.log
each default env -u KLUIS_CLIENT_ID -u KLUIS_CLIENT_SECRET_FILE

# The endpoint reports an outage with a status that the SDKs retry, and works again afterwards.
kill -9 "$node"
wait "$node" || true
is 503 curl --silent --output /dev/null --write-out '%{http_code}' --header "X-IDENTITY-HEADER: $IDENTITY_HEADER" \
    "$IDENTITY_ENDPOINT?api-version=2019-08-01&resource=https://vault.kluis.localhost"
start_node
each shop env -u KLUIS_CLIENT_ID -u KLUIS_CLIENT_SECRET_FILE
