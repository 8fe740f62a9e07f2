#!/usr/bin/env bash
# Checks that a restored or rehearsed vault has at least the protection of the original vault.
set -euo pipefail
. "$(dirname "$0")/node.sh"

kluis cluster upgrade -o none
count() { kluis secret list --vault-name "$1" --query 'length(@)' -o tsv; }

kluis vault create -n pay --enable-rbac-authorization -o none
kluis secret set --vault-name pay -n card --value 4111 -o none
head -c 18000 /dev/urandom | base64 -w0 >large
for _ in $(seq 14); do kluis secret set --vault-name pay -n large --file large -o none; done
kluis vault backup -n pay --file pay.vault -o none

# The server refuses a target with access policies, even one that is set up as a scratch vault.
kluis vault create -n open --retention-days 7 -o none
refused 4 'uses RBAC' kluis vault restore --file pay.vault -n open
is 0 count open

# A vault with the name of a rehearsal is no exception.
kluis vault create -n rehearsal-0123456789ab --retention-days 7 -o none
refused 4 'uses RBAC' kluis vault restore --file pay.vault -n rehearsal-0123456789ab

# The server also refuses a target that stopped using RBAC while the restore was in progress.
head -c -100 pay.vault >short
refused 7 'ends within part' kluis vault restore --file short -n late
! grep -q 'within part 0' error || fail "the backup has only one part"
kluis vault update -n late --enable-rbac-authorization false -o none
refused 4 'uses RBAC' kluis vault restore --file pay.vault -n late
is 0 count late
kluis vault update -n late --enable-rbac-authorization true -o none
kluis vault restore --file pay.vault -n late -o none
is 2 count late

kluis vault create -n kept --enable-purge-protection -o none
kluis secret set --vault-name kept -n db --value x -o none
kluis vault backup -n kept --file kept.vault -o none
kluis vault create -n plain -o none
refused 4 'purge protection' kluis vault restore --file kept.vault -n plain

kluis vault create -n shared --purge-approvals 2 -o none
kluis secret set --vault-name shared -n db --value x -o none
kluis vault backup -n shared --file shared.vault -o none
refused 4 '2 purge approvals' kluis vault restore --file shared.vault -n plain
is 0 count plain

# A target with more protection is accepted, and a rehearsal can still remove its own copy.
kluis vault update -n plain --enable-purge-protection true --purge-approvals 2 -o none
kluis vault restore --file shared.vault -n plain -o none
is 1 count plain
kluis backup rehearse pay.vault kept.vault shared.vault -o none
is 0 kluis vault list-deleted --query 'length(@)' -o tsv

# A caller who may not purge leaves the copy behind, deleted. It must still use RBAC.
kluis principal create --name ops -o json >ops 2>/dev/null
field() { sed -n "s/^  \"$1\": \"\(.*\)\",*\$/\1/p" ops; }
assign() { kluis role assignment create --assignee "$(field appId)" --role "$1" --scope / -o none; }
as_ops() { env -u KLUIS_TOKEN_FILE KLUIS_CLIENT_ID="$(field appId)" KLUIS_CLIENT_SECRET="$(field password)" kluis "$@"; }
rehearse_as_ops() { as_ops backup rehearse pay.vault -o none; }
assign Contributor
refused 5 'the vault unfilled was created and is still empty' as_ops vault restore --file pay.vault -n unfilled
refused 5 'at the resource group or above' rehearse_as_ops
kluis vault purge -n "$(kluis vault list-deleted --query '[0].name' -o tsv)" -o none
assign 'Key Vault Administrator'
as_ops vault restore --file pay.vault -n unfilled -o none
is 2 count unfilled
rehearse_as_ops 2>said || fail "rehearsal: $(cat said)"
copy=$(kluis vault list-deleted --query '[0].name' -o tsv)
kluis vault recover -n "$copy" -o none
is true kluis vault show -n "$copy" --query properties.enableRbacAuthorization -o tsv
