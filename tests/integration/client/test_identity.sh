#!/usr/bin/env bash
# test_identity.sh KLUISD KLUIS: tests the managed identity endpoint of `kluis exec` and the agent with plain HTTP requests.
# tests/applications/test_managed_identity.sh runs Azure's SDKs against it.
set -eu
export IDENTITY_ENDPOINT=http://127.0.0.1:9/inherited IDENTITY_HEADER=inherited
here=$(dirname "$(realpath "$0")")
. "$here/node.sh"
for _ in {1..600}; do [ -e node/env ] && break; sleep 0.1; done
. node/env

kluis vault create -n shop --enable-rbac-authorization -o none
kluis secret set --vault-name shop -n db --value s3cret -o none
refused 2 'needs the credentials of a service principal' kluis exec --managed-identity -- true

export ADMIN_TOKEN_FILE=$KLUIS_TOKEN_FILE CLIENT_ID=$AZURE_CLIENT_ID HTTPS_PORT=${AZURE_AUTHORITY_HOST##*:}
export KLUIS_CLIENT_ID=$AZURE_CLIENT_ID KLUIS_CLIENT_SECRET=$AZURE_CLIENT_SECRET
unset KLUIS_TOKEN_FILE
refused 2 'keep-credentials' kluis exec --managed-identity --keep-credentials -- true
refused 3 gone kluis exec --managed-identity -- sh -c 'echo gone >&2; exit 3'

# The program gets no credential, and secrets only if the command names their vault.
KLUIS_VAULT=shop MSI_ENDPOINT=http://127.0.0.1:9/ kluis exec --managed-identity -- env >first
kluis exec --managed-identity --vault-name shop -- env >second
if grep -F -e "$KLUIS_CLIENT_SECRET" -e inherited -e MSI_ -e AZURE_CLIENT_ID -e s3cret first; then fail "not withheld"; fi
grep -qx DB=s3cret second
is 2 sh -c 'grep -hxE "IDENTITY_HEADER=[0-9a-f]{64}" first second | sort -u | wc -l'

# The agent logs in with a certificate, and keeps its header across a restart.
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=shop -keyout key -out crt 2>/dev/null
kluis principal credential add --id "$CLIENT_ID" --certificate crt --token-file "$ADMIN_TOKEN_FILE" -o none
cat key crt >shop.pem
configure() { echo "{\"managed_identity\": {\"env_file\": \"identity.env\", \"port\": $1}}" >agent.json; }
configure "${KLUIS_ENDPOINT##*:}"
refused 8 'choose another port' kluis agent --config agent.json
configure "$(PYTHONPATH=$here/../../cluster python3 -Bc 'import three_nodes; print(*three_nodes.free_ports(1))')"
for run in 1 2; do
    : >agent.log
    env -u KLUIS_CLIENT_SECRET KLUIS_CLIENT_CERTIFICATE_FILE=shop.pem kluis agent --config agent.json 2>agent.log &
    pid="$pid $!"
    until grep -q 'agent: ready' agent.log; do
        kill -0 $! || fail "the agent has ended: $(cat agent.log)"
        sleep 0.1
    done
    [ $run = 2 ] || { set -a && . ./identity.env && set +a; }
    python3 -B "$here/identity_requests.py" read
    kill $!
    wait $!
    pid=${pid% *}
done
is 600 stat -c %a identity.env

# The agent does not keep a header that another user has chosen. Only root can create such a file.
if [ "$(id -u)" = 0 ]; then
    chown 12345 identity.env
    : >agent.log
    kluis agent --config agent.json 2>agent.log &
    pid="$pid $!"
    timeout 60 sh -c 'until grep -q "agent: ready" agent.log; do sleep 0.1; done'
    if grep -F "$IDENTITY_HEADER" identity.env; then fail "the header was kept"; fi
    kill $!
    wait $!
    pid=${pid% *}
fi

# The client secret is replaced while the program runs.
admin() { kluis "$@" --id "$CLIENT_ID" --token-file "$ADMIN_TOKEN_FILE" -o tsv; }
OLD_KEY=$(admin principal show --query "credentials[?kind=='secret'].keyId | [0]")
(umask 077 && echo "$KLUIS_CLIENT_SECRET" >shop.secret && admin principal credential add --query password >next.secret)
unset KLUIS_CLIENT_SECRET
export OLD_KEY KLUIS_CLIENT_SECRET_FILE=shop.secret
kluis exec --managed-identity -- python3 -B "$here/identity_requests.py" read replaced refusals disabled 2>exec.log ||
    fail "$(cat exec.log)"
is 1 grep -c 'the managed identity cannot get a token' exec.log
