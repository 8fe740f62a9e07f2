#!/usr/bin/env bash
# Tests kluis events: listing, following, a reader that closes the output, and errors.
set -euo pipefail
. "$(dirname "$0")/node.sh"

kluis vault create --name team >/dev/null
until kluis events --vault-name team >/dev/null 2>error; do # wait until the node has raised its feature level
    grep -q QUORUM error || fail "$(cat error)"
    sleep 0.2
done
: >calls
kluis events --vault-name team --after now --follow --maxresults 3 --query type --verbose >followed 2>calls &
follower=$!
until grep -q 'Events/.*: OK after' calls; do # the first reply turns "now" into a position
    kill -0 $follower || fail "the follower has ended: $(cat calls)"
    sleep 0.1
done
kluis secret set --vault-name team --name db --value x >/dev/null
at=$(kluis events --vault-name team --query '[-1].position')
kluis certificate get-default-policy >policy.json
kluis certificate create --vault-name team --name www --policy @policy.json >/dev/null
kluis vault update --name team --enable-rbac-authorization >/dev/null
kluis secret delete --vault-name team --name db >/dev/null

# --maxresults ends the command after that many events.
wait $follower || fail "$(cat calls)"
is "Microsoft.KeyVault.SecretNewVersionCreated
Microsoft.KeyVault.CertificateNewVersionCreated
Microsoft.KeyVault.VaultAccessPolicyChanged" cat followed
is "Microsoft.KeyVault.CertificateNewVersionCreated
Microsoft.KeyVault.VaultAccessPolicyChanged
Kluis.SecretDeleted" kluis events --vault-name team --after "$at" --query '[].type'
is 1 kluis events --vault-name team --after "$at" --maxresults 1 --output json --query 'length(@)'

# --objects selects objects and kinds. A certificate's events also cover its secret.
is "db
db" kluis events --vault-name team --objects secret/DB key/other --query "[?kind!='vault'].name"
is www kluis events --vault-name team --after "$at" --follow --maxresults 1 --objects secret/www --query name
is www kluis events --vault-name team --after "$at" --objects certificate --query '[].name'

# TSV lines are printed page by page, and match the full list.
for _ in $(seq 60); do
    kluis secret set --vault-name team --name "many" --value x >/dev/null &
    kluis secret set --vault-name team --name "more" --value x >/dev/null
    wait $!
done
kluis events --vault-name team --output tsv >lines
is "$(cut -f 6 lines)" kluis events --vault-name team --query '[].position'
[ "$(sort -u lines | wc -l)" -gt 120 ] || fail "$(wc -l lines)"

# A closed output ends the command, even when there are no events to write.
timeout 20 kluis events --vault-name team --after now --follow | true

# refused EXIT TEXT COMMAND...: checks that the command exits with EXIT and prints TEXT on stderr.
refused() {
    local code=0
    timeout 20 "${@:3}" >/dev/null 2>error || code=$?
    [ $code = "$1" ] || fail "${*:3}: exit status $code, not $1: $(cat error)"
    grep -qF -- "$2" error || fail "${*:3}: $(cat error)"
}
refused 7 'not a valid event position' kluis events --vault-name team --after yesterday
refused 3 'again without a position' kluis events --vault-name team --after "ffffffff${at:8}"
refused 2 'such as secret/db' kluis events --vault-name team --objects secrets/db
refused 2 'such as secret/db' kluis events --vault-name team --objects secret/
refused 7 'filters.name' kluis events --vault-name team --objects secret/a_b
refused 3 'no vault' kluis events --vault-name other --follow
refused 8 'cannot write' sh -c 'exec kluis events --vault-name team --follow >/dev/full'
refused 8 'cannot write' sh -c 'exec kluis events --vault-name team --output tsv >/dev/full'
