#!/usr/bin/env bash
# Tests the SDK for .NET against three nodes. Four programs log in in different ways, and each repeats the life of
# secrets, keys and certificates while the leader is killed.
# shellcheck disable=SC2317 # check calls the functions
# shellcheck source=tests/conformance/checks.sh
source "$(dirname "$0")/checks.sh"
url=https://tools$KV_SUFFIX
logins=(secret certificate federated managed)
declare -A pids

add_credentials() {
    export ISSUER=https://kubernetes.example TOKEN_FILE=$PWD/web.token
    make_issuer && kluis trust set --name kubernetes --issuer "$ISSUER" --audience api://AzureADTokenExchange --jwks jwks.json &&
        kluis principal credential add --id "$AZURE_CLIENT_ID" --issuer kubernetes --subject system:serviceaccount:shop:web &&
        add_certificate &&
        kluis role assignment create --assignee "$AZURE_CLIENT_ID" --role 'Key Vault Administrator' --scope "$TOOLS_ID"
}

# as LOGIN TASK ARGUMENT: runs the program with only the credential of that login.
as() {
    local program=("$KV_WORK/dotnet/Conformance" "$1" "$url" "${@:2}")
    case $1 in
    certificate) with_certificate "${program[@]}" ;;
    federated) env -u AZURE_CLIENT_SECRET AZURE_FEDERATED_TOKEN_FILE="$TOKEN_FILE" "${program[@]}" ;;
    managed) with_managed_identity "${program[@]}" ;;
    *) "${program[@]}" ;;
    esac
}

rounds() { grep -c '^round' "$1.log"; }
# reaches LOGIN ROUNDS: waits until that program has finished so many rounds.
reaches() {
    for _ in $(seq 3000); do
        [ "$(rounds "$1")" -lt "$2" ] || return 0
        kill -0 "${pids[$1]}" 2>/dev/null || break
        sleep 0.1
    done
    cat "$1.log"
    return 1
}
ends_well() { wait "${pids[$1]}" || { cat "$1.log" && false; }; }

check "the program compiles without a warning" build_dotnet || finish
check "recipe: preparation" recipe Preparation || finish
check "a certificate and a federated credential" add_credentials || finish

for login in "${logins[@]}"; do
    : >"$login.log"
    as "$login" life "$PWD/stop" >>"$login.log" 2>&1 &
    pids[$login]=$!
done
for login in "${logins[@]}"; do check "$login: the life of all objects" reaches "$login" 1; done
check "the leader is killed" lose_leader
# The first of two more rounds was in progress during the failover, and the second logs in after it.
for login in "${logins[@]}"; do check "$login: through the failover" reaches "$login" $(($(rounds "$login") + 2)); done
touch stop
for login in "${logins[@]}"; do check "$login: the last round" ends_well "$login"; done

check "kluis reads what .NET has restored" prints two kluis secret show --vault-name tools --name federated-1-secret --query value
check "the login of Azure PowerShell" prints two as powershell read secret-1-secret
check "a wrong client secret is refused" refused 7000215 with AZURE_CLIENT_SECRET=wrong as secret read secret-1-secret
check "another service account is refused" refused AADSTS700 with TOKEN_FILE="$PWD/other.token" as federated read secret-1-secret
finish
