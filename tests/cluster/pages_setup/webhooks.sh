# Provides the functions that client/docs/webhooks.md names in its "call" marks.
# shellcheck shell=bash

receiver_listens() { on app ss -Hltn 'sport = 9300' | grep -q .; }

start_receiver() {
    scp receiver.py webhook.secret root@app:
    on app systemd-run --quiet --working-directory=/root --property=StandardOutput=file:/root/received python3 receiver.py
    eventually receiver_listens
}

check_delivery() {
    kluis secret set --vault-name team --name api-key --value s3cret
    eventually on app grep -qxF 'Microsoft.KeyVault.SecretNewVersionCreated api-key' received
    [ "$(kluis webhook list --vault-name team --query '[0].state')" = active ]
}
