#!/usr/bin/env bash
# Gives an empty file to every option that reads one, and an empty value to every option of kluisd.
# tests/unit/client/test_cli_errors.c covers the empty values of kluis.
set -euo pipefail
source=$(realpath "$(dirname "$0")/../../..")
. "$(dirname "$0")/node.sh"
export KLUIS_VAULT=team
umask 077
: >nothing
echo >newline
printf '\357\273\277' >mark
echo 'a long passphrase' >password
"$kluisd" --operator-token node/seal* >proof
kluis vault create --name team -o none
kluis principal create --kind user --name ann --password-file password -o none
kluis certificate issuer create --issuer-name ca --provider-name Test -o none
app=$(kluis principal create --name app --query appId)
recovery=$(kluis operator export-recovery -d . -o none && echo cluster-*.recovery)
url=https://$KLUIS_ENDPOINT

# These options name a folder or an output, or a profile, which may be empty.
covered=' --directory --to --from --out-file --profile '
# rejects COMMAND... OPTION: checks that each kind of empty file is refused as the option's value.
rejects() {
    local file code
    for file in nothing newline mark -; do
        code=0
        "$@" $file <nothing >error 2>&1 || code=$?
        [[ $code = [2-578] ]] || fail "$* $file: exit status $code: $(cat error)"
        if grep -E 'unknown option|is required' error; then fail "$*: the case is incomplete"; fi
    done
    covered+="${*: -1} "
}
rejects kluis principal update --id ann --password-file
rejects kluis principal update --id ann --password-file password --current-password-file
rejects kluis principal create --kind user --name bob --password-file
rejects kluis certificate issuer update --issuer-name ca --password-file
rejects kluis principal credential add --id "$app" --certificate
rejects kluis login --federated-token-file
rejects kluis key import --name k --pem-file
rejects kluis key import --name k --byok-file
rejects kluis certificate create --name c --policy
rejects kluis role definition create --role-definition
rejects kluis agent --once --config
rejects kluis audit verify node/data/audit.log --key-file
rejects kluis secret import --file
rejects kluis secret restore --file
rejects kluis certificate import --name c --file
rejects kluis vault restore --name team --file
rejects kluis operator import-recovery --file "$recovery" --seal-file node/seal* --proof-file
rejects kluis operator import-recovery --file "$recovery" --proof-file proof --seal-file
for option in --jwks --issuer-ca --client-secret-file; do
    rejects kluis trust set --name t --issuer "$url" --client-id c $option
done
for option in --secret-file --destination-ca; do
    rejects kluis webhook create --name w --url "$url" $option
done
rejects kluis migrate azure --from "$url" --from-token-file
rejects kluis migrate azure --from "$url" --from-token-file proof --from-ca-file
rejects kluis migrate azure --from "$url" --from-authority "$url" --tenant "$app" --from-client-id "$app" \
    --from-client-secret-file
rejects kluis vault list --ca-file
rejects kluis vault list --token-file
while read -r option; do
    [[ $covered = *" $option "* ]] || fail "$option has no case in this test"
done < <(grep -Pzo '"\K--[a-z-]+(?=",\s+PATH\()' "$source/client/cli/options.def" | tr '\0' '\n')

# An empty secret is a value, and a key without a password has an empty one.
kluis secret set --name s --file nothing -o none
openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out key.pem
kluis key import --name k --pem-file key.pem --password-file nothing -o none

rejects "$kluisd" --check --config
rejects "$kluisd" --operator-token
# empty_values SOURCE [WORD]: tries each option of a table in that file. The stray last word keeps
# kluisd from acting if it accepts the value.
empty_values() {
    local option options
    options=$(grep -Po '"\K[a-z-]+(?=", required_argument)' "$source/server/$1")
    for option in $options; do
        [ "$1 $option" = 'setup/make_cluster.c hosts' ] ||
            refused 2 "--$option must not be empty" "$kluisd" "${@:2}" "--$option=" stop
    done
}
empty_values main.c
empty_values recover/recover.c recover
empty_values recover/restore.c restore
empty_values setup/make_cluster.c --make-cluster=new
