#!/usr/bin/env bash
# Tests sops, and through it the current Azure SDK for Go (azidentity and azkeys), against three
# nodes.
# shellcheck disable=SC2317 # check calls the functions
# shellcheck source=tests/conformance/checks.sh
source "$(dirname "$0")/checks.sh"
export SOPS_DISABLE_VERSION_CHECK=true

# An older azidentity ignores this variable, and would go on to look for a managed identity.
check "sops can be limited to one kind of credential" grep -qa AZURE_TOKEN_CREDENTIALS "$(command -v sops)" || finish

password() { sops decrypt --extract '["password"]' "$1"; }
key() { kluis key "$1" --vault-name tools --name sops "${@:2}"; }

check "recipe: preparation" recipe Preparation || finish
check "recipe: Go" recipe Go || finish
check "recipe: sops" recipe sops || finish
check "the file holds no plaintext" prints 0 awk '/correct-horse/ { n++ } END { print n + 0 }' app.enc.yaml
first=$(key list-versions --query '[0].version')
check "the file names the version of the key" grep -q "version: \"\\?$first" app.enc.yaml

lose_leader
check "decrypt without the old leader" prints correct-horse password app.enc.yaml
check "rotate the key" key rotate
check "decrypt with the old version" prints correct-horse password app.enc.yaml
check "encrypt again" sops encrypt --azure-kv "https://tools$KV_SUFFIX/keys/sops/" --output new.yaml app.yaml
check "the new file does not name the old version" prints 0 awk "/$first/ { n++ } END { print n + 0 }" new.yaml
check "change a value" sops set new.yaml '["password"]' '"changed"'
check "rotate the data key" sops rotate --in-place new.yaml
check "decrypt the changed file" prints changed password new.yaml

check "disable the old version" key set-attributes --version "$first" --enabled false
check "a disabled version does not decrypt" refused 'KeyDisabled|disabled' password app.enc.yaml
check "enable the old version" key set-attributes --version "$first" --enabled true
check "a wrong client secret is refused" refused 7000215 with AZURE_CLIENT_SECRET=wrong password app.enc.yaml

export ISSUER=https://kubernetes.example TOKEN_FILE=$PWD/web.token
check "an issuer of service account tokens" make_issuer
check "recipe: workload identity" recipe 'Workload identity'
check "another service account is refused" refused 'AADSTS700' \
    with AZURE_FEDERATED_TOKEN_FILE="$PWD/other.token" password app.enc.yaml
finish
