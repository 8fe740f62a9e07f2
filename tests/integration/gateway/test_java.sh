#!/usr/bin/env bash
# Usage: test_java.sh KLUISD KLUIS
# Replays the requests of Azure's SDK for Java, as the source of azure-identity, MSAL4J and the Key
# Vault clients makes them, because those libraries are not available to the tests. The SDK throws
# unless the challenge names the tenant of its credential.
set -eu
. "$(dirname "$(realpath "$0")")/gate.sh"

at=kluis.localhost:$https
java='azsdk-java-azure-security-keyvault-secrets/4.10.0 (17.0.15; Linux; 6.1)'
go='azsdk-go-azsecrets/v1.4.0 (go1.25; linux)'
{ read -r client && read -r secret; } <node/service.login
tenant=$(kluis whoami --query tenantId)
kluis vault create -n shop --enable-rbac-authorization -o none

named_tenant() { challenge "$(url shop)/secrets/db/?api-version=7.6" "$1" | sed 's|.*authorization="https://[^/]*/\([^"]*\)".*|\1|'; }
data() { call "$token" "$1" "$2" "$(url shop)$3?api-version=7.6" "${4-}"; }
# uses_vault TOKEN-PATH: logs in as MSAL4J does. The SDK writes the current version as an empty segment.
uses_vault() {
    send 200 POST "https://login.$at/$1" -d grant_type=client_credentials -d client_info=1 -d "client_id=$client" \
        --data-urlencode "client_secret=$secret" --data-urlencode "scope=openid profile https://vault.$at/.default offline_access" \
        --data-urlencode 'claims={"access_token":{"xms_cc":{"values":["CP1"]}}}'
    token=$(get .access_token)
    data 200 PUT /secrets/db '{"value":"one","attributes":{}}'
    data 200 GET /secrets/db/
    is one get .value
    data 200 POST /keys/k/create '{"kty":"EC","attributes":{}}'
    data 200 POST /keys/k//sign '{"alg":"ES256","value":"AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"}'
}

# ---- by default, with the settings that az-env gives for Java
kluis az-env | grep -qF "AZURE_TENANT_ID=$(named_tenant "$java") for the Java program" || fail "$(kluis az-env)"
uses_vault "$tenant/oauth2/v2.0/token"

# ---- with adfs_challenge, Java and Go get the tenant of `az-env --shell`, and other SDKs still get the id
reconfigure 'adfs_challenge = yes'
is "$(kluis az-env --query environment.AZURE_TENANT_ID)" named_tenant "$java"
is adfs named_tenant "$go"
is "$tenant" named_tenant azsdk-js-keyvault-secrets/4.10.0
uses_vault adfs/oauth2/token
