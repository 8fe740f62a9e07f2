#!/usr/bin/env bash
# Checks that a command exits with 0 only if it has done what was asked.
set -eu
. "$(dirname "$0")/node.sh" "$@"
kluis vault create --name team -o none
export KLUIS_VAULT=team

# ---- an invalid signature
kluis key create --name release --kty EC -o none
signed=$(printf '11%.0s' {1..32}) changed=$(printf '22%.0s' {1..32})
signature=$(kluis key sign --name release -a ES256 --digest "$signed" --query signature)
verify() { kluis key verify --name release -a ES256 --signature="$signature" --digest "$@"; }
is true verify "$signed" --query isValid
code=0
verify "$changed" -o json >out 2>error || code=$?
is '7 false' echo "$code" "$(jq .isValid out)"
is '' cat error

# ---- a file's key_ops do not widen a restricted key
import_jwk() { kluis key import --name limited --pem-string "{\"kty\": \"oct\", \"k\": \"$(printf 'A%.0s' {1..43})\", \"key_ops\": [$1]}" "${@:2}"; }
import_jwk '"encrypt", "wrapKey"' -o none
is wrapKey import_jwk '"wrapKey", "unwrapKey"' --query key.keyOps -o tsv
refused 7 'give --ops' import_jwk '"decrypt"'
is decrypt import_jwk '"decrypt"' --ops decrypt --query key.keyOps -o tsv

# ---- a variable that is already set
kluis secret set --name db --value s3cret -o none
DB=outdated refused 4 'give --allow DB' kluis exec --secrets db -- touch started
DB=outdated refused 4 'give --allow DB' kluis exec --watch -- touch started
DB=s3cret refused 4 'give --allow DB' kluis exec --watch -- touch started
DB='' refused 4 'give --allow DB' kluis exec -- touch started
[ ! -e started ] || fail "the program was started"
if grep -q s3cret error; then fail "the error has the secret"; fi
DB=s3cret is s3cret kluis exec -- printenv DB
DB=outdated is s3cret kluis exec --allow DB -- printenv DB
DB=outdated is s3cret kluis exec --secrets DB=db -- printenv DB
DB=outdated is mine kluis exec --allow DB -- env DB=mine printenv DB

# ---- an import that changes only a name's spelling, and a dry run without a vault
kluis secret set --name api-key --value same --expires 2090-01-01 -o none
kluis secret import --file - -o none <<<'api_key=same' 2>/dev/null
is 2090-01-01T00:00:00Z kluis secret show --name api-key --query attributes.expires
refused 3 VAULT_NOT_FOUND kluis secret import --vault-name nosuch --file - --dry-run --force <<<'A=1'
refused 3 VAULT_NOT_FOUND kluis secret copy --name api-key --to-vault nosuch --dry-run --force
kluis secret delete --name api-key -o none

# ---- a transfer of the leadership without another node
refused 5 'no other voter' kluis cluster transfer --group 1

# ---- a value that is not text
printf 'p\344ss' | kluis secret set --name latin --file - -o none 2>/dev/null
for output in '--query value' '-o json' '-o tsv' '--query {v:value}' '--encoding utf-8'; do
    # shellcheck disable=SC2086 # an option and its value
    refused 7 'give --encoding base64' kluis secret show --name latin $output
done
is cORzcw== kluis secret show --name latin --encoding base64 --query value
script -qec 'kluis secret show --name latin' /dev/null >screen
for text in cORzcw== 'shown as base64'; do
    grep -q "$text" screen || fail "a terminal shows: $(cat screen)"
done
is latin kluis secret show --name latin --query name
is '' kluis secret show --name latin -o none

# ---- changes that have no effect
kluis principal create --kind service --name maker -o json >maker.json 2>/dev/null
kluis vault create --name roles --enable-rbac-authorization -o none
refused 10 'has no effect while the vault roles uses RBAC' \
    kluis vault set-policy --name roles --spn maker --secret-permissions get
refused 10 'deleted, but that has no effect' kluis vault delete-policy --name roles --spn maker
refused 7 'give it with --spn' \
    kluis vault set-policy --name team --object-id "$(jq -r .appId maker.json)" --secret-permissions get
is 0 kluis vault list-policies --name team --query 'length(@)'

team=$(kluis vault show --name team --query id) roles=$(kluis vault show --name roles --query id)
assignment() { kluis role assignment "$1" --assignee maker --role "$2" --scope "$3" -o none; }
kluis role definition create -o none \
    --role-definition '{"Name": "Signer", "DataActions": ["Microsoft.KeyVault/vaults/keys/sign/action"]}'
for verb in create delete; do
    refused 10 'team uses access policies' assignment $verb 'Key Vault Secrets Officer' "$team"
    refused 10 'team uses access policies' assignment $verb Signer "$team/keys/release"
    assignment $verb 'Key Vault Reader' "$team"
    assignment $verb Signer "${team%/providers/*}"
    assignment $verb Signer "${roles^^}"
    assignment $verb Signer "$team-to-come"
done
refused 10 "roles is in ${roles%/providers/*};" assignment create Reader "${roles/default/default2}"
assignment delete Reader "${roles/default/default2}"

kluis vault create --name open --default-action Allow --network-acls-ips 10.1.0.5 -o none 2>/dev/null
refused 10 'default action is Allow' kluis vault network-rule remove --name open --ip-address 10.1.0.5

# ---- settings that a variable overrides
for setting in vault=roles endpoint=other:7400 ca_file=other token_file=other; do
    name=${setting%=*}
    refused 10 "KLUIS_${name^^} overrides" kluis configure --defaults $setting
done
KLUIS_TOKEN_FILE='' KLUIS_CLIENT_ID=app refused 10 'KLUIS_CLIENT_ID overrides' kluis configure --defaults token_file=other
kluis configure --defaults vault=team endpoint="$KLUIS_ENDPOINT" ca_file=./node/ca.crt 'token_file=~/node/admin.token'
kluis configure --defaults endpoint= ca_file= token_file=

# ---- concurrent changes
# together COMMAND ENDING...: runs kluis COMMAND with each ending at the same time.
together() {
    local pids=() each
    for each in "${@:2}"; do
        # shellcheck disable=SC2086 # several words
        kluis $1 $each -o none &
        pids+=($!)
    done
    for each in "${pids[@]}"; do wait "$each"; done
}
for n in 1 2 3; do
    kluis vault create --name "raced$n" -o none
    together "vault set-policy --name raced$n --spn maker" --{secret,key,certificate}'-permissions get'
    is $'get\nget\nget' kluis vault list-policies --name "raced$n" --query '[0].permissions.*[]' -o tsv
    together "configure --profile raced$n --defaults" vault=team output=tsv endpoint="$KLUIS_ENDPOINT"
    is 3 grep -c = "raced$n"
done

# ---- a creator who may not set access policies
kluis role definition create -o none --role-definition '{"Name": "Maker",
    "Actions": ["Microsoft.KeyVault/vaults/read", "Microsoft.KeyVault/vaults/write"],
    "NotActions": ["Microsoft.KeyVault/vaults/accessPolicies/write"]}'
kluis role assignment create --assignee maker --role Maker --scope / -o none
as_maker() {
    env -u KLUIS_TOKEN_FILE KLUIS_CLIENT_ID="$(jq -r .appId maker.json)" \
        KLUIS_CLIENT_SECRET="$(jq -r .password maker.json)" "$@"
}
refused 10 'the vault was created, but your access policy' as_maker kluis vault create --name made --only-show-errors
as_maker kluis vault create --name made2 --no-self-perms -o none

# ---- a login as the service that the variables name
jq -r .password maker.json >maker.secret
login=(kluis login --service-principal -u "$(jq -r .appId maker.json)" --password-file maker.secret -o none)
as_maker "${login[@]}"
refused 10 'KLUIS_CLIENT_ID takes' as_maker env KLUIS_CLIENT_ID=other "${login[@]}"
refused 10 'KLUIS_CLIENT_ID takes' as_maker env -u KLUIS_CLIENT_SECRET "${login[@]}"
kluis logout

# ---- an inherited spelling, for a caller that cannot look it up
kluis vault set-policy --name team --spn maker --secret-permissions get -o none
db=outdated refused 4 'give --allow db' as_maker kluis exec --secrets db -- true
db=outdated is s3cret as_maker kluis exec --secrets db --allow db -- printenv db
db=mine is mine kluis exec --secrets db -- printenv db

# ---- queries
is sign kluis key show --name release --query 'key.keyOps[0]'
refused 2 'the command succeeded' kluis secret set --name written --value x --query tags.owner

# ---- each backup's name sorts after the earlier ones, even after --keep has removed them
mkdir backups
for what in team --cluster; do
    for _ in 1 2 3 4 5; do
        kluis backup run "$what" --directory backups --keep 1 --query '[0].file'
    done >names
    kluis backup run "$what" --directory backups --query '[0].file' >>names
    is 6 grep -c . names
    LC_ALL=C sort --check --unique names
done

# ---- a password that was set can be typed
create() { printf '%b\n' "$2" | kluis principal create --kind user --name "$1" --password-file - -o none; }
log_in() { printf '%b\n' "$2" | env -u KLUIS_TOKEN_FILE kluis login -u "$1" --password-file - -o none; }
composed='gr\xc3\xbcne Birnen im Mai' decomposed='gru\xcc\x88ne Birnen im Mai'
refused 7 'UTF-8' create ann 'gr\xfcne Birnen im Mai'
refused 7 'control character' create ann 'gruene Birnen\tim Mai'
create ann "$decomposed\xe2\x80\x8b" # with a zero-width space
log_in ann "$composed"
log_in ann "$decomposed"

# ---- times as date prints them
for form in '' -R -Iseconds -Ins --rfc-3339=seconds; do
    is 2099-03-04T05:06:07Z kluis secret set-attributes --name db --query attributes.expires \
        --expires "$(LC_ALL=C date -u ${form:+"$form"} -d '2099-03-04 05:06:07Z')"
done
refused 2 'it has no zone' kluis secret set-attributes --name db --expires '2099-03-04 05:06:07'
