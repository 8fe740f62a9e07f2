#!/usr/bin/env bash
# Tests clients that know only Microsoft's host names against three nodes, with the recipes of the manual. The clients get
# a credential and the CA, and the names under the cluster's own domain do not resolve.
# shellcheck disable=SC2317 # check calls the functions
# shellcheck source=tests/conformance/checks.sh
source "$(dirname "$0")/checks.sh"
page=$here/../../client/docs/microsoft-names.md
url=https://tools.vault.azure.net
ln -s /usr/bin/python3 ~/bin/

# Prints the variables that Azure's clients read, except the two that keep az quiet and in this directory.
settings() { compgen -e | grep -E '^(AZURE|ARM)_' | grep -vE '^AZURE_(CONFIG_DIR|CORE_)' | sort | xargs; }

one_round_of_dotnet() {
    dotnet/Conformance "$1" "$url" life "$1.stop" | { read -r && touch "$1.stop" && cat; }
    [ "${PIPESTATUS[*]}" = '0 0' ]
}

# Verifies cosign's signature with OpenSSL and the public key that kluis itself reports.
openssl_verifies() {
    kluis key download --vault-name tools --name release --file release.pem &&
        jq -r '.messageSignature.signature // .base64Signature' release.bundle | base64 -d >release.sig &&
        openssl dgst -sha256 -verify release.pem -signature release.sig release.txt
}

check "the program for .NET compiles" build_dotnet || finish
check "recipe: a client" recipe 'Preparing a client of a cluster' || finish
check "clients have only a credential" prints 'AZURE_CLIENT_ID AZURE_CLIENT_SECRET AZURE_TENANT_ID' settings
check "recipe: az" recipe az
check "recipe: Python" recipe Python
check "recipe: cosign" recipe cosign
check "OpenSSL verifies the signature of cosign" openssl_verifies

check "the leader is killed" lose_leader
check "recipe: chezmoi" recipe chezmoi
check ".NET: the life of all objects" one_round_of_dotnet secret
check "a certificate" add_certificate
check ".NET with a certificate" prints hello with_certificate dotnet/Conformance certificate $url read greeting
check ".NET with a managed identity" prints hello with_managed_identity dotnet/Conformance managed $url read greeting

check "az logs in as an owner" az login --service-principal -u "$KV_CLIENT_ID" --password="$KV_CLIENT_SECRET" --tenant "$KV_TENANT"
check "az creates a vault" prints https://shop.vault.azure.net/ \
    az keyvault create -n shop -g default -l "$REGION" --enable-rbac-authorization false --query properties.vaultUri -o tsv
check "az finds a service in Graph" az keyvault set-policy -n shop --spn "$AZURE_CLIENT_ID" --secret-permissions get
check "az follows an id" prints correct-horse az keyvault secret show --query value -o tsv \
    --id "$(az keyvault secret list --vault-name tools --query "[?name == 'db'].id" -o tsv)"
finish
