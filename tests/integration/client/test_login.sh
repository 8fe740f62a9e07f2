#!/usr/bin/env bash
# test_login.sh KLUISD KLUIS: tests the login of the first administrator, users, services and federated tokens, and checks
# that each can do only what its roles and access policies allow.
set -eu
. "$(dirname "$(realpath "$0")")/node.sh"
token=$KLUIS_TOKEN_FILE

# fails CODE TEXT COMMAND...: checks that the command exits with CODE and prints TEXT on stderr.
fails() {
    local code=0
    "${@:3}" >out 2>err || code=$?
    [ "$code" = "$1" ] || fail "${*:3}: exit status $code, not $1: $(cat err)"
    grep -qF -- "$2" err || fail "${*:3}: \"$2\" is not in: $(cat err)"
}
field() { sed -n "s/^  \"$1\": \"\(.*\)\",*\$/\1/p" "$2"; }
# as WHO COMMAND...: runs the command as a service principal that this test created.
# admin ARGUMENT...: runs kluis with the static token from the node configuration.
as() { KLUIS_CLIENT_ID=$(field appId "$1") KLUIS_CLIENT_SECRET=$(field password "$1") "${@:2}"; }
admin() { KLUIS_TOKEN_FILE=$token kluis "$@"; }
service() { admin principal create --name "$1" -o json >"$1" 2>/dev/null; }
base64url() { base64 -w 0 | tr '+/' '-_' | tr -d =; }

kluis cluster upgrade -o none
is token kluis whoami --query kind
kluis operator init -o json >root 2>said
grep -q "kluis login --service-principal -u $(field appId root)" said || fail "init: $(cat said)"
fails 4 'already' kluis operator init
unset KLUIS_TOKEN_FILE

# ---- before and after a login
fails 5 'kluis login' kluis whoami
fails 2 'no user is named; give -u NAME' kluis login
fails 2 'the password is missing' kluis login -u ann
fails 5 'the client id or the secret is wrong' kluis login --service-principal -u "$(field appId root)" -p wrong
fails 5 '--service-principal' kluis login -u "$(field appId root)" -p "$(field password root)"
fails 7 'belongs to the tenant' kluis login --service-principal -u "$(field appId root)" -p "$(field password root)" -t other
field password root >secret
kluis login --service-principal -u "$(field appId root)" --password-file secret -t "$(field tenant root)" -o none
is 'Owner at /' kluis whoami --query roles
is 600 stat -c %a .config/kluis/session
if grep -rqF "$(cat secret)" .config; then fail "the secret is in the session"; fi
fails 5 'at other endpoints' kluis whoami --endpoint "localhost:$port"
KLUIS_TOKEN_FILE=$token is token kluis whoami --query kind # a token takes precedence over the login
KLUIS_TOKEN_FILE=$token fails 10 'KLUIS_TOKEN_FILE takes precedence over this login' \
    kluis login --service-principal -u "$(field appId root)" --password-file secret

# ---- the token of the env file yields to a login, and a token that the user chose does not
(
    export XDG_CONFIG_HOME=$dir/sourced
    log_in() { kluis login --service-principal -u "$(field appId "$1")" -p "$(field password "$1")" -o none 2>err; }
    expire() { sed -i 's/^expires = .*/expires = 2020-01-01T00:00:00Z/; s/^token = .*/&x/' sourced/kluis/session; }
    service plain
    . node/env
    is token kluis whoami --query kind
    is plain as plain kluis whoami --query name
    KLUIS_CLIENT_SECRET=s fails 2 'KLUIS_CLIENT_ID is empty' kluis whoami
    log_in plain
    is '' cat err
    is plain kluis whoami --query name
    is plain env -i HOME="$HOME" XDG_CONFIG_HOME="$XDG_CONFIG_HOME" PATH="$PATH" sh -c '. node/env; kluis whoami --query name'
    cmp "$KLUIS_TOKEN_FILE" "$token"
    is token admin whoami --query kind
    is token kluis whoami --query kind --token-file "$KLUIS_TOKEN_FILE"
    is 'Owner at /' as root kluis whoami --query roles
    fails 5 'KLUIS_CLIENT_ID takes precedence over your login as plain' as plain kluis vault create -n refused

    # An unknown token stands for one that was removed from the nodes.
    cp -p "$token" kept
    echo a-token-that-no-node-knows >"$token"
    log_in plain
    is plain kluis whoami --query name
    fails 5 'KLUIS_TOKEN_FILE takes precedence over your login as plain; to use the login, run unset' admin whoami
    fails 5 'hint: --token-file takes precedence over your login' kluis whoami --token-file "$token"
    echo "token_file = $token" >profile
    KLUIS_PROFILE=profile is plain kluis whoami --query name
    KLUIS_PROFILE=profile KLUIS_TOKEN_FILE='' fails 5 'run kluis configure --defaults token_file=' kluis whoami
    rm "$token"
    KLUIS_TOKEN_FILE=$token log_in plain && code=0 || code=$?
    is 10 echo "$code"
    grep -q 'to use the login, run unset KLUIS_TOKEN_FILE' err || fail "no warning: $(cat err)"
    is plain kluis whoami --query name
    fails 8 'a token file takes precedence over your login' admin whoami
    kluis logout
    fails 8 'log in with kluis login' kluis whoami
    log_in plain
    mv kept "$token"
    # The static token never replaces a login that cannot be used.
    fails 5 'you logged in at other endpoints' kluis whoami --endpoint "localhost:$port"
    expire
    fails 5 'hint: log in again: kluis login; to use the static token' kluis whoami
    : >sourced/kluis/session
    fails 8 'cannot read the login' kluis whoami
    log_in plain
    is plain kluis whoami --query name
    kluis logout
    is token kluis whoami --query kind
)

# ---- the creator of a vault may use it
kluis vault create -n team -o none
kluis secret set --vault-name team -n db --value first -o none
is all kluis vault list-policies -n team --query '[].permissions.keys | [0]' -o tsv
kluis vault create -n bare --no-self-perms -o none
fails 5 'secrets/list' kluis secret list --vault-name bare
kluis vault create -n roles --enable-rbac-authorization -o none
fails 5 'secrets/set' kluis secret set --vault-name roles -n db --value x
scope=$(kluis vault show -n roles --query id)

# ---- a service, its secrets and its certificates
service app
fails 5 'secrets/get' as app kluis secret show --vault-name team -n db
kluis vault set-policy -n team --spn "$(field appId app)" --secret-permissions get list -o none
kluis vault set-policy -n team --object-id "$(field id app)" --key-permissions sign -o none # the secret permissions are kept
is first as app kluis secret show --vault-name team -n db --query value
fails 5 'secrets/set' as app kluis secret set --vault-name team -n db --value x
fails 7 'Azure permission names' kluis vault set-policy -n team --spn "$(field appId app)" --key-permissions sing
fails 2 'name the principal' kluis vault set-policy -n team --key-permissions sign
kluis vault delete-policy -n team --spn "$(field appId app)"
fails 5 'secrets/get' as app kluis secret show --vault-name team -n db
fails 3 'list-policies' kluis vault delete-policy -n team --spn "$(field appId app)"
fails 2 'KLUIS_CLIENT_ID needs' env KLUIS_CLIENT_ID=x kluis whoami
for kind in 'RSA -pkeyopt rsa_keygen_bits:2048' 'EC -pkeyopt ec_paramgen_curve:P-256'; do
    # shellcheck disable=SC2086
    openssl req -x509 -newkey $kind -nodes -subj /CN=app -days 30 -keyout key -out crt 2>/dev/null
    cat key crt >both
    kluis principal credential add --id "$(field appId app)" --certificate both -o none
    kluis login --service-principal -u "$(field appId app)" --certificate both -o none
    is app kluis whoami --query name
    KLUIS_CLIENT_ID=$(field appId app) KLUIS_CLIENT_CERTIFICATE_FILE=both is app kluis whoami --query name
    kluis login --service-principal -u "$(field appId root)" --password-file secret -o none
done
fails 5 'no valid certificate' kluis login --service-principal -u "$(field appId root)" --certificate both
twin=$(kluis principal credential add --id "$(field appId app)" --certificate both --query 'credentials[-1].keyId')
kluis principal credential remove --id "$(field appId app)" --key-id "$twin" -o none
fails 5 'UNAUTHENTICATED' kluis login --service-principal -u "$(field appId app)" --certificate both
fails 2 '--expires' kluis principal credential add --id "$(field appId app)" --issuer ci --subject x --expires 2035-01-02
fails 2 '--display-name' kluis principal credential add --id "$(field appId app)" --issuer ci --subject x --display-name x
fails 7 'only a client secret' kluis principal create -n temp --kind user --expires 2035-01-02
fails 7 'only a client secret' kluis principal create -n temp --no-secret --expires 2035-01-02
fails 8 'no private key' kluis login --service-principal -u "$(field appId app)" --certificate crt
fails 7 'has no certificate' kluis principal credential add --id "$(field appId app)" --certificate key
# The service's own certificate is taken from a chain in any order, and no other is dropped.
openssl req -x509 -newkey EC -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=leaf -CA crt -CAkey key \
    -keyout leaf.key -out leaf.crt 2>/dev/null
cat crt leaf.crt leaf.key >chain
chained=$(kluis principal create -n chained --no-secret --query appId -o tsv)
kluis principal credential add --id "$chained" --certificate chain -o none
KLUIS_CLIENT_ID=$chained KLUIS_CLIENT_CERTIFICATE_FILE=chain is chained kluis whoami --query name
fails 5 'signature is wrong' kluis login --service-principal -u "$chained" --certificate both
for form in PEM DER; do
    for file in crt "$KLUIS_CA_FILE"; do openssl x509 -in "$file" -outform $form; done >two
    fails 7 'not one chain' kluis principal credential add --id "$chained" --certificate two
done
{ cat crt; tail -n +2 leaf.crt; } >two
fails 7 'damaged PEM block' kluis principal credential add --id "$chained" --certificate two
kluis principal delete --id "$chained"
old=$(kluis principal show --id "$(field appId app)" --query "credentials[?kind=='secret'].keyId | [0]" -o tsv)
kluis principal credential remove --id "$(field appId app)" --key-id "$old" -o none
fails 5 'the client id or the secret is wrong' as app kluis whoami

# ---- a user, whose password the terminal does not show
echo 'correct horse battery' >password
kluis principal create -n ann@example.org --kind user --password-file password -o none
fails 4 'another user has this name' kluis principal create -n Ann@example.org --kind user
mkdir ann
typed() { # typed TEXT COMMAND: types TEXT at the prompt; the file `shown` records the terminal
    : >shown
    (
        for _ in $(seq 300); do
            ! grep -q 'Password: ' shown || break
            sleep 0.1
        done
        printf %b "$1"
        sleep 1
    ) | SHELL=/bin/sh script -qfec "exec $2" shown >/dev/null || fail "$2: $(cat shown)" # exec, because ^C would kill an intermediate shell
}
XDG_CONFIG_HOME=$dir/ann typed 'correct horse battery\n' 'kluis login -u ann@example.org --query name'
if grep -q horse shown; then fail "the terminal shows the password"; fi
echo "trap : INT; stty echo; kluis login -u ann; stty -a | grep -o ' -*echo '" >interrupted
typed '\003' 'bash interrupted'
grep -q ' echo' shown || fail "an interrupt leaves the terminal mute: $(cat shown)"
ann() { XDG_CONFIG_HOME=$dir/ann kluis "$@"; }
is ann@example.org ann whoami --query name
fails 5 'secrets/list' ann secret list --vault-name roles

# ---- files as editors and Windows tools save them work like plain ones
marked() { printf '\357\273\277'; cat; }
cr() { tr '\n' '\r'; }
wide() { sed 's/$/\r/' | marked | iconv -f UTF-8 -t UTF-16LE; }
big() { marked | iconv -f UTF-8 -t UTF-16BE; }
for saved in marked cr wide big; do (
    umask 077
    export XDG_CONFIG_HOME=$dir/saved KLUIS_PROFILE=saved.profile
    $saved <"$token" >saved.token
    { cat crt; $saved <"$KLUIS_CA_FILE"; } >saved.ca
    printf '# mine\nendpoint = %s  # ours\nca_file = '\''saved.ca'\'' # "CA"\n' "$KLUIS_ENDPOINT" | $saved >saved.profile
    unset KLUIS_ENDPOINT KLUIS_CA_FILE
    is token kluis whoami --token-file saved.token --query kind
    is saved.ca kluis configure --list-defaults --query "[?name=='ca_file'].value"
    $saved <secret >saved.secret
    KLUIS_CLIENT_ID=$(field appId root) KLUIS_CLIENT_SECRET_FILE=saved.secret is 'Owner at /' kluis whoami --query roles
    $saved <both >saved.pem
    admin principal credential add --id plain --certificate saved.pem -o none
    is plain kluis login --service-principal -u "$(field appId plain)" --certificate saved.pem --query name
    $saved <password >saved.password
    is ann@example.org kluis login -u ann@example.org --password-file saved.password --query name
    for file in ca.crt node.crt node.key; do $saved <node/$file >saved.$file; done
    sed -E "s,= .*/(ca.crt|node.crt|node.key)\$,= $dir/saved.\1," node/kluisd.conf | cr >node/saved.conf
    "$kluisd" --check --config node/saved.conf >out 2>&1 || fail "$saved: $(cat out)"
); done
for order in LE BE; do # UTF-16 without a mark is refused, and not read as its first character
    (umask 077 && iconv -t UTF-16$order <"$token" >unmarked)
    fails 8 'UTF-16 without a byte order mark' kluis whoami --token-file unmarked
    fails 7 'save it as UTF-8' kluis login -u ann@example.org --password-file unmarked
done
printf 'correct horse battery\0\0\0' >padded
XDG_CONFIG_HOME=$dir/saved kluis login -u ann@example.org --password-file padded -o none
echo "ca_file = \"$KLUIS_CA_FILE" >profile
fails 2 'profile:1: the value of ca_file has stray quotes' kluis whoami --profile profile
printf '#+ vault = team\noutput = json\noutput = json\nvault = other\n' >profile
fails 2 'profile:4: an earlier line sets vault' kluis whoami --profile profile
{ echo '# mine'; echo 'output = json' | wide; } >profile
fails 8 'mixes UTF-8 with UTF-16' kluis whoami --profile profile
KLUIS_TOKEN=$(cr <"$token") fails 2 'contains a carriage return' kluis whoami
if grep -qF "$(cat "$token")" err; then fail "the message has the token"; fi
fails 8 'is not shown' kluis whoami --token-file "$(cat "$token")"
fails 8 'is not shown' kluis key import --vault-name team -n k --pem-file="$(cat key)"
fails 8 'is not shown' kluis login --service-principal -u "$(field appId app)" --certificate="$(cat both)"

# ---- roles
kluis role assignment create --assignee ann@example.org --role 'Key Vault Secrets Officer' --scope "$scope" -o none
ann secret set --vault-name roles -n db --value x -o none
fails 4 'already' kluis role assignment create --assignee ann@example.org --role 'key vault secrets officer' --scope "$scope"
echo '{"Name": "Signer", "DataActions": ["Microsoft.KeyVault/vaults/keys/sign/action"], "AssignableScopes": ["/"]}' >role
is CustomRole kluis role definition create --role-definition @role --query roleType
sed -i 's/"Name"/"Description": "Signs", "Name"/' role
is Signs kluis role definition update --role-definition @role --query description
kluis role definition list --name Signer --query '[0]' -o json >printed # the printed form is accepted as input
is Signs kluis role definition update --role-definition @printed --query description
fails 7 'DataActons' kluis role definition create --role-definition '{"Name": "x", "DataActons": ["*"]}'
kluis role assignment create --assignee ann@example.org --role Signer --scope / -o none
fails 5 'role assignment list --role Signer' kluis role definition delete --name Signer
fails 3 'there is no such assignment' kluis role assignment delete --assignee ann@example.org --role Signer --scope "$scope"
kluis role assignment delete --assignee ann@example.org --role Signer --scope /
kluis role definition delete --name Signer
is 'Key Vault Secrets Officer' kluis role assignment list --assignee ann@example.org --query '[].roleDefinitionName'

# ---- a service's name stands for it, unless it also means something else
service shop
shop=$(field id shop)
is "$shop" kluis role assignment create --assignee Shop --role Reader --scope "$scope" --query principalId
is Reader kluis role assignment list --assignee shop --scope "$scope" --include-inherited --include-groups --query '[].roleDefinitionName'
kluis role assignment delete --assignee shop --role Reader --scope "$scope"
is "$shop" kluis vault set-policy -n bare --spn shop --secret-permissions get --query objectId
fails 3 'shop is a service, not a user' kluis vault delete-policy -n bare --upn shop
kluis group create -n staff -o none
kluis group member add --group staff --member shop
is true kluis group member check --group staff --member shop --query value
is staff kluis group list --member shop --query '[].name'
kluis principal credential add --id shop -o none 2>err
kluis role assignment create --assignee plain --role Owner --scope "$scope" -o none
fails 3 'needs the permission principals/read' as plain kluis role assignment create --assignee shop --role Reader --scope "$scope"
service shop
fails 7 '2 services have the name shop' kluis principal delete --id shop
user=$(kluis principal create -n shop --kind user --query id)
is "$user" kluis principal show --id shop --query id
fails 3 'shop is a user, not a service' kluis vault set-policy -n bare --spn shop --secret-permissions get
kluis principal delete --id "$(field id shop)"
fails 3 'member' kluis group member remove --group staff --member shop # The user is no member, and the service stays one.
is "$shop" kluis group member list --group staff --query '[].id'
service staff
is "$(kluis group show --group staff --query id)" kluis role assignment create --assignee staff --role Reader --scope / --query principalId
service "$(field id shop)"
fails 3 'no principal has this id' kluis principal show --id "$(field id shop)"
kluis principal delete --id staff

# ---- federated tokens
openssl genrsa -out issuer.key 2048 2>/dev/null
printf '{"keys":[{"kty":"RSA","alg":"RS256","kid":"one","e":"AQAB","n":"%s"}]}' "$(openssl rsa -in issuer.key -noout -modulus |
    sed 's/.*=//; s/../\\x&/g' | xargs -0 printf '%b' | head -c 256 | base64url)" >jwks
kluis trust set --name corp --issuer https://login.example.org --audience vaults --jwks jwks -o none
kluis principal credential add --id ann@example.org --issuer corp --subject ann-1 -o none
foreign() { # foreign SUBJECT SECONDS
    local text
    text=$(printf '{"alg":"RS256","kid":"one"}' | base64url).$(printf '{"iss":"https://login.example.org","aud":"vaults","sub":"%s","exp":%d}' \
        "$1" $(($(date +%s) + $2)) | base64url)
    echo "$text.$(printf %s "$text" | openssl dgst -sha256 -sign issuer.key | base64url)"
}
foreign ann-1 600 >foreign
ann logout
ann login --federated-token-file foreign -o none
ann login --federated-token-file - <foreign -o none
ann login --federated-token-file <(cat foreign) -o none
is ann@example.org ann whoami --query name
# Tokens end with the settings that admitted them, and stay ended when those return.
trust() { kluis trust set --name corp --issuer https://login.example.org --jwks jwks -o none "$@"; }
trust --audience vaults --groups-claim groups
is ann@example.org ann whoami --query name
trust --audience vaults
fails 5 'was revoked' ann whoami
ann login --federated-token-file foreign -o none
for audience in others vaults; do
    trust --audience $audience
    fails 5 'was revoked' ann whoami
done
ann login --federated-token-file foreign -o none
fails 5 'no principal has a federated credential that matches' ann login --federated-token "$(foreign bob 600)"
fails 5 'expired' ann login --federated-token "$(foreign ann-1 -600)"
fails 5 'does not come from a trusted issuer' ann login --federated-token x
fails 5 'remove its federated credential first' kluis trust delete --name corp
kluis principal credential remove --id ann@example.org --issuer corp --subject ann-1 --keep-tokens -o none
is ann@example.org ann whoami --query name
kluis principal credential remove --id ann@example.org --issuer corp --subject ann-1 -o none
fails 5 'was revoked' ann whoami
kluis trust delete --name corp

# ---- purges that need approvals, and purges that are forbidden
kluis vault update -n team --purge-approvals 1 -o none
kluis secret delete --vault-name team -n db -o none
for i in one two; do
    service $i
    kluis vault set-policy -n team --spn "$(field appId $i)" --secret-permissions purge -o none
    kluis role assignment create --assignee "$(field appId $i)" --role Reader --scope / -o none
done
fails 9 'valid until 20' as one kluis secret purge --vault-name team -n db
grep -q 'kluis vault list-purges --name team' err || fail "$(cat err)"
is "db $(field id one)" kluis vault list-purges -n team --query "[].join(' ', [name, requestedBy])"
as two kluis secret purge --vault-name team -n db
subscription=11111111-2222-3333-4444-555555555555
kluis subscription set --subscription $subscription --name prod --not-deletable -o none
is 'prod true' kluis subscription list --query "[].join(' ', [name, to_string(notDeletable)])"
kluis vault create -n prod --subscription $subscription -o none
kluis vault delete -n prod -o none
fails 5 'not deletable' kluis vault purge -n prod
fails 5 'kluisd --operator-token' kluis subscription set --subscription $subscription --not-deletable false
(umask 077 && "$kluisd" --operator-token node/seal.key >operator.token)
kluis --token-file operator.token subscription set --subscription $subscription --not-deletable false -o none
kluis vault purge -n prod

# ---- disabling and deleting principals, and logout
ann login -u ann@example.org --password-file password -o none
kluis principal update --id ann@example.org --enabled false -o none
fails 5 'disabled or was deleted' ann whoami
kluis principal delete --id ann@example.org
fails 3 'kluis principal list' kluis principal show --id ann@example.org
kluis logout
[ ! -e .config/kluis/session ] || fail "the session is still there"
fails 5 'the client has none' kluis whoami
