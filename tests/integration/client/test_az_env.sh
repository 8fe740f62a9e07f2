#!/usr/bin/env bash
# test_az_env.sh KLUIS: checks that kluis az-env prints valid input for shells, az and DNS zones, and follows its options.
# tests/conformance checks that real clients work with these settings.
set -eu
PATH=$(dirname "$(realpath "$1")"):$PATH
HOME=$(mktemp -d)
export HOME
trap 'rm -rf "$HOME"' EXIT
cd "$HOME"
unset KLUIS_ENDPOINT KLUIS_CA_FILE KLUIS_PROFILE KLUIS_TOKEN_FILE
fail() { echo "$*" >&2; exit 1; }
# No node answers here, so the variables lack the tenant.
env_of() { kluis az-env --domain kluis.example "$@" || [ $? = 10 ]; }
# is WANT COMMAND...: checks that the standard output of the command is exactly WANT.
is() {
    local got
    got=$("${@:2}") || fail "${*:2}: failed"
    [ "$got" = "$1" ] || fail "${*:2}: \"$got\", not \"$1\""
}
# fails CODE TEXT OPTIONS...: checks that az-env exits with CODE and prints TEXT on stderr.
fails() {
    local code=0
    kluis az-env "${@:3}" >out 2>err || code=$?
    [ $code = "$1" ] || fail "${*:3}: $code, not $1: $(cat err)"
    if [ -s out ] || ! grep -qF -e "$2" err; then fail "${*:3}: $(cat out err)"; fi
}

fails 2 'no endpoint' --domain kluis.example
fails 2 'no CA' --domain kluis.example --endpoint 127.0.0.1:7400
fails 8 'none' --domain kluis.example --endpoint 127.0.0.1:7400 --ca-file none
mkdir "it's" .config .config/kluis
touch "it's/ca.crt"
printf 'endpoint = 127.0.0.2:7400, [::1]:7400\nca_file = %s\n' "$PWD/it's/ca.crt" >.config/kluis/profile
fails 2 '--domain' --shell
for domain in . -a a..b 'a b' "a'b" 'a;b'; do fails 2 'is not a domain' --domain "$domain"; done
fails 2 '--https-port' --domain kluis.example --https-port 65536
fails 2 'HOST:PORT' --domain kluis.example --endpoint localhost

# ---- without a node, az-env warns about its assumptions
env_of --shell >out 2>err
grep -q 'Port 443 is assumed' err || fail "no warning about the port: $(cat err)"
KLUIS_TOKEN_FILE=none env_of --shell --https-port 443 >out 2>err
if grep -q 'Port 443' err || ! grep -q 'ARM_TENANT_ID .* left out' err; then fail "$(cat err)"; fi
if grep -q ARM_TENANT_ID out; then fail "a tenant was made up: $(cat out)"; fi
status() { kluis az-env --domain kluis.example "$@" >out 2>err && echo 0 || echo $?; }
is 10 status --shell
is 10 status --query environment
is 0 status --query cloud

# ---- the exported values survive shell quoting
(
    eval "$(env_of --shell --https-port 8443)"
    is "$HOME/it's/ca.crt" printenv REQUESTS_CA_BUNDLE
    is "$HOME/it's/ca.crt" printenv NODE_EXTRA_CA_CERTS
    is https://login.kluis.example:8443 printenv AZURE_AUTHORITY_HOST
    is management.kluis.example:8443 printenv ARM_METADATA_HOSTNAME
)
is https://login.kluis.example env_of --https-port 443 --query environment.AZURE_AUTHORITY_HOST

# ---- the guide and --json contain the same cloud definition for az
env_of | sed -n "/^cat >kluis-cloud.json <<'END'\$/,/^END\$/p" >script
bash script
env_of --json >all
jq -e --slurpfile shown kluis-cloud.json '.cloud == $shown[0]' all >/dev/null || fail "$(cat kluis-cloud.json)"
is '.vault.kluis.example https://login.kluis.example/adfs' \
    jq -r '"\(.suffixes.keyvaultDns) \(.endpoints.activeDirectory)"' kluis-cloud.json
env_of | grep -q "AZURE_TENANT_ID=TENANT_ID for the Java" || fail "Java lacks its settings: $(env_of)"

# ---- host names
is '127.0.0.2 login.kluis.example management.kluis.example graph.kluis.example team.vault.kluis.example' \
    env_of --vault-name team --query 'hosts[0]'
is '*.vault.kluis.example. 300 IN AAAA ::1' env_of --query 'zone[-1]'
is 4 env_of --endpoint 127.0.0.3:1,127.0.0.3:2 --query 'length(zone)'
is address=/login.kluis.example/management.kluis.example/graph.kluis.example/vault.kluis.example/::1 env_of --query 'dnsmasq[-1]'
