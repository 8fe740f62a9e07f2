# Checks the setting that deploy/docs/emergency-reads.md turns on.
# shellcheck shell=bash

reads_secret() { [ "$(kluis secret show --vault-name team --name db --query value)" = s3cret ]; }

survivor_serves() {
    eventually on n1 journalctl --quiet -u kluisd --grep 'applied a changed setting what="emergency_reads"'
    lose n2 n3
    eventually on n1 journalctl --quiet -u kluisd --grep 'emergency reads have started'
    eventually reads_secret
}
