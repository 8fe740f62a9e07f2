#!/usr/bin/env bash
# Tests the commands that create, verify, rehearse and restore vault backups, and their errors.
set -euo pipefail
. "$(dirname "$0")/node.sh"

kluis vault create --name team --enable-purge-protection --tags owner=ops >/dev/null
for i in 1 2 3; do kluis secret set --vault-name team --name db --value "hunter$i" >/dev/null; done
kluis secret set --vault-name team --name off --value x --disabled >/dev/null
kluis secret set --vault-name team --name gone --value x >/dev/null
kluis secret delete --vault-name team --name gone >/dev/null
kluis key create --vault-name team --name orders --kty EC >/dev/null
kluis certificate get-default-policy >policy.json
kluis certificate create --vault-name team --name www --policy @policy.json >/dev/null

kluis vault backup --name team --file team.vault >/dev/null
is 5 kluis backup verify team.vault --query '[0].objects' --output tsv
! grep -q hunter team.vault || fail "plaintext in the backup"
[ "$(stat -c %a team.vault)" = 600 ] || fail "others can read the backup"

[ -n "$(kluis vault show --name team --query properties.lastBackup --output tsv)" ] || fail "no date of the backup"

# A rehearsal leaves no vault behind, even if the original vault cannot be purged.
is team kluis backup rehearse team.vault --query '[0].vault' --output tsv
is team kluis vault list --query '[].name' --output tsv
is '' kluis vault list-deleted --query '[].name' --output tsv

kluis vault restore --file team.vault --name again >/dev/null
is hunter3 kluis secret show --vault-name again --name db --query value --output tsv
is 3 kluis secret list-versions --vault-name again --name db --query 'length(@)' --output tsv
is ops kluis vault show --name again --query tags.owner --output tsv
is true kluis vault show --name again --query properties.enablePurgeProtection --output tsv
kluis secret recover --vault-name again --name gone >/dev/null

refused 8 'team.vault already exists' kluis vault backup --name team --file team.vault
refused 2 'must name a file, not -' kluis vault backup --name team --file -
refused 8 'not a regular file' kluis vault backup --name team --file /dev/null --force
refused 4 'without objects' kluis vault restore --file team.vault
echo mine >other.part
refused 4 'is not a partial backup' kluis vault backup --name team --file other
[ "$(cat other.part)" = mine ] || fail "somebody's file was written over"

head -c -100 team.vault >short
refused 7 'ends within part 0' kluis backup verify short
refused 7 'ends within part 0' kluis backup rehearse short
(head -c 1000 team.vault; printf 'was changed'; tail -c +1012 team.vault) >changed
refused 7 'part 0 was changed' kluis backup verify changed
refused 7 'part 0 was changed' kluis backup rehearse changed
refused 7 'the file is not a backup' kluis backup verify log
refused 8 'No such file' kluis backup rehearse none
kluis secret backup --vault-name team --name db --file db.blob >/dev/null
refused 7 'of one object; use kluis secret restore' kluis backup rehearse db.blob
refused 7 'of one object; use kluis secret restore' kluis vault restore --file db.blob --name other
(printf KLUISCLS && cat team.vault) >all.cluster
refused 7 'of a whole cluster; use kluisd restore' kluis backup verify all.cluster
refused 7 'of a whole cluster; use kluisd restore' kluis vault restore --file all.cluster --name other
refused 7 'not a backup of a whole vault' kluis backup rehearse log
cp team.vault ./-team
is -team kluis backup verify --query '[0].file' -o tsv -- -team
is 'again team' bash -c "kluis vault list --query '[].name' --output tsv | tr '\n' ' ' | sed 's/ $//'"
is '' kluis vault list-deleted --query '[].name' --output tsv

# old DIRECTORY VAULT DAY...: makes backups, and names them and their origin files after days of January 2020.
old() {
    local day made
    for day in "${@:3}"; do
        made=$(kluis backup run -d "$1" "$2" --query '[0].file' --output tsv)
        mv "$made" "$1/$2-2020010${day}T000000Z.vault"
        mv "$1/.origin-${made##*/}.json" "$1/.origin-$2-2020010${day}T000000Z.vault.json"
    done
}

# backup run writes each vault to the directory, and removes old backups but no other files.
mkdir kept
touch kept/team-notes.vault kept/team-a-20200101T000000Z.vault
old kept team 1 2
old kept again 1
kluis backup run --directory kept --keep 2 >/dev/null
[ "$(cd kept && echo again-2020* team-*2020* team-notes*)" = \
    "again-20200101T000000Z.vault team-20200102T000000Z.vault team-a-20200101T000000Z.vault team-notes.vault" ] ||
    fail "kept: $(ls kept)"
kluis backup run -d kept again --keep 1 --query '[0].file' --output tsv >file
is "$(cat file)" find kept -name 'again-*'
kluis backup verify "$(cat file)" kept/team-202[1-9]* >/dev/null
code=0
kluis backup run -d kept none team --query '[].vault' --output tsv >file 2>error || code=$?
[ $code = 3 ] && [ "$(cat file)" = team ] || fail "one of two: $code, $(cat file error)"
grep -q 'no new backup of vault none' error || fail "one of two: $(cat error)"
refused 2 'is not a valid vault name' kluis backup run -d kept ../team
refused 8 'No such file' kluis backup run -d missing
touch file && refused 8 'Not a directory' kluis backup run -d file
# A file without an origin file is neither counted nor removed. A killed run's complete backup is renamed, and the
# partial backup of a deleted vault is removed.
touch kept/team-20990101T000000Z.vault kept/.kluis-gone.part
cp team.vault kept/.kluis-team
rm kept/team-202[1-9]*
kluis backup run -d kept --keep 1 team >file 2>error
grep -q 'leaves 2 files' error || fail "no word of it: $(cat error)"
[ "$(find kept -name 'team-202*' -size +1k | wc -l)" = 2 ] && [ -e kept/team-20990101T000000Z.vault ] || fail "kept: $(ls kept)"
kluis backup run -d kept --keep 1 >/dev/null 2>&1
[ -z "$(find kept -name '.kluis-*')" ] || fail "left over: $(ls -A kept)"
# A node names the vault's files, which saves the listing. A name that is repeated, or whose file is gone, a folder or
# another vault's, does not count.
mkdir told told/team-20200105T000000Z.vault
old told team 1 2 3
old told again 1
KLUIS_BACKUP_FILES=/$(printf '%s/' team-2020010{2,3,3,4,5}T000000Z.vault again-20200101T000000Z.vault) \
    kluis backup run -d told --keep 2 team >/dev/null
[ "$(cd told && echo ./*-2020010*)" = "$(echo ./again-20200101T000000Z.vault ./team-2020010{1,3,5}T000000Z.vault)" ] ||
    fail "told: $(ls told)"
exec 9<kept
flock 9
refused 4 'another backup run' kluis backup run -d kept
exec 9<&-

# A principal that may not purge can rehearse too. The temporary vault is then deleted, and purged after its retention.
kluis cluster upgrade -o none
kluis principal create --name ops -o json >ops 2>/dev/null
field() { sed -n "s/^  \"$1\": \"\(.*\)\",*\$/\1/p" ops; }
kluis role assignment create --assignee "$(field appId)" --role Contributor --scope / -o none
KLUIS_CLIENT_ID=$(field appId) KLUIS_CLIENT_SECRET=$(field password)
export KLUIS_CLIENT_ID KLUIS_CLIENT_SECRET
admin=$KLUIS_TOKEN_FILE
unset KLUIS_TOKEN_FILE
kluis backup rehearse team.vault >/dev/null 2>said || fail "as Contributor: $(cat said)"
grep -q 'is deleted and will be purged automatically in 7 days' said || fail "as Contributor: $(cat said)"
export KLUIS_TOKEN_FILE=$admin
is 1 kluis vault list-deleted --query 'length(@)' --output tsv
