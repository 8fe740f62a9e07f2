#!/usr/bin/env bash
# Tests the commands that delete, list, recover and purge individual versions, and their errors.
set -euo pipefail
. "$(dirname "$0")/node.sh"

# refused EXIT TEXT COMMAND...: checks that the command exits with EXIT and prints TEXT on stderr.
refused() {
    local code=0
    "${@:3}" >/dev/null 2>error || code=$?
    [ $code = "$1" ] || fail "${*:3}: exit status $code, not $1: $(cat error)"
    grep -qF -- "$2" error || fail "${*:3}: $(cat error)"
}
versions() { kluis "$1" list-versions --vault-name team --name db --query 'length(@)' --output tsv; }

kluis vault create --name team >/dev/null
db="--vault-name team --name db"
for i in 1 2 3 4 5; do
    kluis secret set $db --value "v$i" --query version --output tsv >>ids
done
mapfile -t ids <ids

refused 5 'kluis vault update --name team --enable-version-deletion' kluis secret version delete $db --version "${ids[0]}"
is true kluis vault update --name team --enable-version-deletion --query properties.enableVersionDeletion --output tsv
refused 5 'the current version cannot be deleted' kluis secret version delete $db --version "${ids[4]}"
refused 2 'either --version or --keep-newest' kluis secret version delete $db
refused 2 'either --version or --keep-newest' kluis secret version delete $db --version "${ids[0]}" --keep-newest 2
refused 3 'kluis secret version list-deleted' kluis secret version recover $db --version "${ids[0]}"
refused 7 '32 hex digits' kluis secret version delete $db --version latest

is 1 kluis secret version delete $db --version "${ids[1]}" --query deleted --output tsv
refused 3 'no such version' kluis secret show $db --version "${ids[1]}"
is "${ids[1]}" kluis secret version list-deleted $db --query '[].version' --output tsv
kluis secret version recover $db --version "${ids[1]}"
is v2 kluis secret show $db --version "${ids[1]}" --query value --output tsv
is 3 kluis secret version delete $db --keep-newest 2 --query deleted --output tsv
is 0 kluis secret version delete $db --keep-newest 2 --query deleted --output tsv
is "${ids[3]} ${ids[4]}" bash -c "kluis secret list-versions $db --query '[].version' --output tsv | xargs"
is "${ids[0]} ${ids[1]} ${ids[2]}" bash -c "kluis secret version list-deleted $db --query '[].version' --output tsv | xargs"
kluis secret version purge --id "kluis://team/secrets/db/${ids[0]}"
refused 2 '/secrets/NAME/VERSION' kluis secret version purge --id kluis://team/secrets/db
refused 3 'no such deleted version' kluis secret version recover $db --version "${ids[0]}"
is 4 bash -c "kluis events --vault-name team --query '[].type' --output tsv | grep -c Kluis.SecretVersionDeleted"

# A vault backup preserves the deleted versions and the version deletion setting.
kluis vault backup --name team --file team.vault >/dev/null
kluis vault restore --file team.vault --name again >/dev/null
is true kluis vault show --name again --query properties.enableVersionDeletion --output tsv
is 2 kluis secret version list-deleted --vault-name again --name db --query 'length(@)' --output tsv
kluis secret version recover --vault-name again --name db --version "${ids[2]}"
is v3 kluis secret show --vault-name again --name db --version "${ids[2]}" --query value --output tsv

# Deleting a certificate's version also deletes that version of its key and secret.
kluis certificate get-default-policy >policy.json
for i in 1 2; do kluis certificate create --vault-name team --name www --policy @policy.json >/dev/null; done
is AutoRenew kluis certificate show --vault-name team --name www --query 'policy.lifetimeActions[0].action.actionType'
old=$(kluis certificate list-versions --vault-name team --name www --query '[0].version' --output tsv)
refused 5 'belongs to the certificate' kluis key version delete --vault-name team --name www --version "$old"
kluis certificate version delete --vault-name team --name www --version "$old" >/dev/null
refused 3 'no such version' kluis secret show --vault-name team --name www --version "$old"
is 1 kluis key list-versions --vault-name team --name www --query 'length(@)' --output tsv
kluis certificate version recover --vault-name team --name www --version "$old"
is 2 kluis key list-versions --vault-name team --name www --query 'length(@)' --output tsv
kluis key create --vault-name team --name signs >/dev/null
kluis key rotate --vault-name team --name signs >/dev/null
is 1 kluis key version delete --vault-name team --name signs --keep-newest 1 --query deleted --output tsv

kluis vault update --name team --enable-purge-protection >/dev/null
refused 4 'kluis secret version list-deleted' kluis secret version purge $db --version "${ids[2]}"
