#!/usr/bin/env bash
# Usage: test_dev.sh KLUISD KLUIS
# Tests the service principal, the portal user and the file `env` of kluisd --dev, over restarts.
set -eu
# shellcheck source-path=SCRIPTDIR source=tests/integration/gateway/gate.sh
. "$(dirname "$0")/gate.sh"

# restart: stops the node and starts it on the directory $home, then sources its settings.
restart() {
    kill "$pid"
    wait "$pid"
    [ ! -d node ] || mv node "$home"
    : >log
    "$kluisd" --dev --dir "$home" --listen 127.0.0.1:0 >log 2>&1 &
    pid=$!
    for _ in $(seq 1200); do
        ! grep -q 'kluis az-env' log || break
        sleep 0.1
    done
    grep -q 'kluis is ready' log || fail "not ready: $(cat log)"
    unset "${!AZURE_@}" "${!ARM_@}"
    # shellcheck disable=SC1091 # the node writes it
    . "$home/env"
}
fetch() { curl -sS --max-time 60 --noproxy '*' --cacert "$SSL_CERT_FILE" -o answer -w '%{http_code}' "$@"; }
# log_in OPTION...: gets a token, and checks that it may create a vault and read the cluster's status.
log_in() {
    local auth arm=https://$ARM_METADATA_HOSTNAME
    is 200 fetch "$AZURE_AUTHORITY_HOST/$ARM_TENANT_ID/oauth2/v2.0/token" -d scope=https://management.kluis.localhost/.default "$@"
    auth="Authorization: Bearer $(get .access_token)"
    is 200 fetch "$arm/providers/Kluis.Cluster/status?api-version=2023-07-01" -H "$auth"
    is 201 fetch -X PUT "$arm/subscriptions/$ARM_SUBSCRIPTION_ID/resourceGroups/group$((++n))?api-version=2023-07-01" -H "$auth" \
        -H 'Content-Type: application/json' -d '{"location": "local"}'
}
service_logs_in() { log_in -d grant_type=client_credentials -d "client_id=$ARM_CLIENT_ID" --data-urlencode "client_secret=$ARM_CLIENT_SECRET"; }
user_logs_in() {
    log_in -d grant_type=password -d client_id=6b6c7569-7300-4000-8000-706f7274616c \
        -d "username=$(head -n 1 "$home/portal.login")" -d "password=$(tail -n 1 "$home/portal.login")"
}
names() { kluis principal list -o json | jq -r 'map(.name) | sort | join(" ")'; }

# ---- a restart keeps both principals, and the directory's name stays text
refused 3 'as a comment' "$kluisd" --dev --dir "$dir/dev #2"
home="$dir/it's \$(touch ran), \"x\""
cat node/*.login >before
cp node/ca.crt first-ca.crt
chmod 660 node/env
restart
[ ! -e ran ] || fail "the shell ran a part of the directory's name"
is "$home/ca.crt" printenv KLUIS_CA_FILE
is "$home/ca.crt" sh -c "$(grep 'export KLUIS_CA_FILE' log); printenv KLUIS_CA_FILE"
is '600 600 600 ' stat --printf '%a ' "$home"/{env,*.login}
cat "$home"/*.login | cmp - before
is 'kluis-dev kluis-dev-service' names
is 6 kluis role assignment list --query 'length(@)'
service_logs_in
user_logs_in
grep -qF "https://$ARM_METADATA_HOSTNAME/portal/" log || fail "the portal's address is not printed: $(cat log)"
if grep -qF -e "$ARM_CLIENT_SECRET" -e "$(tail -n 1 "$home/portal.login")" log "$home/data/audit.log"; then
    fail "a secret is in the output or in the audit log"
fi

# ---- the settings agree with those of kluis az-env
kluis az-env --json >all
is true jq '.environment | to_entries | all(env[.key] == .value)' all
is "$(jq -r '.cloud[][]' all | sort)" sort <(sed -n 's/.* = //p' "$AZURE_CONFIG_DIR/clouds.config")

# ---- a deleted principal is replaced, and a user with the same name is not taken over
kluis principal delete --id "$ARM_CLIENT_ID" -o none
rm "$home/portal.login"
restart
is 'kluis-dev kluis-dev-service kluis-dev2' names
service_logs_in
user_logs_in

# ---- with a damaged file the node warns, and still serves kluis
echo damaged >"$home/service.login"
restart
grep -q 'warn .*service.login does not hold' log || fail "no warning: $(cat log)"
is '' echo "${AZURE_AUTHORITY_HOST:-}"
is 'kluis-dev kluis-dev-service kluis-dev2' names

# ---- the CA's key is not kept, and a restart keeps the CA
[ ! -e "$home/ca.key" ] || fail "the key of the CA, which browsers trust, is still there"
[ ! -e "$home/https-microsoft.crt" ] || fail "the CA has signed Microsoft's names"
cmp first-ca.crt "$home/ca.crt"

# ---- a directory of an earlier release keeps its CA and loses the key; another cluster's CA keeps both
for cluster in company dev; do
    rm -f "$home"/{ca,node,https}.{crt,key}
    "$kluisd" --make-ca "$home" --cluster $cluster >/dev/null
    cp "$home/ca.crt" earlier.crt
    restart
    cmp earlier.crt "$home/ca.crt"
    is "$([ $cluster = dev ] || echo ca.key)" find "$home" -name 'ca.key*' -printf %f
done

# ---- a missing certificate brings a new CA
rm "$home/https.crt"
restart
if cmp -s earlier.crt "$home/ca.crt" || [ -e "$home/ca.key" ]; then fail "the CA was not replaced: $(cat log)"; fi
grep -q 'replaces its CA' log || fail "no warning: $(cat log)"
openssl verify -CAfile "$home/ca.crt" "$home/https.crt" >/dev/null
is 'kluis-dev kluis-dev-service kluis-dev2' names

# ---- a missing CA brings new certificates
rm "$home/ca.crt"
restart
openssl verify -CAfile "$home/ca.crt" "$home"/{node,https}.crt >/dev/null

# ---- the folder of a real CA is left alone, even if its cluster is called dev
"$kluisd" --make-ca real --cluster dev >/dev/null
refused 3 'would delete that key' "$kluisd" --dev --dir real
is $'ca.crt\nca.key' ls real
