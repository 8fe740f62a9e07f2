#!/usr/bin/env bash
# Usage: test_pending.sh KLUISD KLUIS
# Tests pending certificates, their operations, and the secrets of certificates over HTTPS.
set -eu
. "$(dirname "$(realpath "$0")")/gate.sh"

c=/certificates
# policy ISSUER [KEY-PROPERTIES]: prints the body of a create.
policy() {
    echo '{"policy":{"issuer":{"name":"'"$1"'"},"key_props":{"kty":"EC"'"${2-}"'},"x509_props":{"subject":"CN=a"}}}'
}
names='[.value[].id | split("/")[4]] | join(" ")'

# ---- A pending certificate is read and changed like any other.
gives inProgress .status POST $c/Wait/create "$(policy Unknown ',"exportable":false')"
id=$(get .request_id)
get .csr | base64 -d >wait.csr
for path in $c/wait $c/wait/ "$c/wait/$id"; do
    gives "$(url team)$c/Wait/$id Unknown false true true null" '"\(.id) \(.policy.issuer.name) \(.attributes |
        "\(.enabled) \(.exp > .nbf) \(.recoverableDays > 0)") \(.cer // .x5t // .kid // .sid)"' GET "$path"
done
gives Wait "$names" GET $c/wait/versions
gives 6 .x509_props.validity_months PATCH $c/wait/policy '{"x509_props":{"validity_months":6}}'
gives 'b 6' '"\(.tags.a) \(.policy.x509_props.validity_months)"' PATCH $c/wait/ '{"tags":{"a":"b"}}'
refuses '400 BadParameter' 'not exportable' PATCH $c/wait/policy '{"key_props":{"exportable":true}}'
gives '6 false' '"\(.x509_props.validity_months) \(.key_props.exportable)"' GET $c/wait/policy

# ---- A tilde selects a certificate whose name the paths of issuers and contacts hide.
for name in issuers Contacts; do
    gives inProgress .status POST $c/$name/create "$(policy Unknown)"
    gives $name "$names" GET "$c/~$name/versions"
    gives "$name" '.id | split("/")[4]' GET "$c/~$name"
    gives true '.scheduledPurgeDate > .deletedDate' DELETE "$c/~$name"
    kluis certificate purge --vault-name team --name $name -o none
done
refuses '404 CertificateIssuerNotFound' '' GET $c/issuers/versions
refuses '400 BadParameter' 'invalid name' GET "$c/~wait"

# ---- It is deleted and recovered with its key.
gives true '.scheduledPurgeDate > .deletedDate' DELETE $c/wait
refuses '404 CertificateNotFound' wait GET $c/wait
refuses '404 CertificateNotFound' wait GET $c/wait/policy
refuses '404 PendingCertificateNotFound' wait GET $c/wait/pending
refuses '404 PendingCertificateNotFound' wait DELETE $c/wait/pending
refuses '409 Conflict ObjectIsDeletedButRecoverable' wait POST $c/wait/create "$(policy Unknown)"
gives '' "$names" GET "$c?includePending=true"
gives Wait "$names" GET /deletedcertificates
gives Wait '.value[0].kid | split("/")[4]' GET /deletedkeys
gives Unknown .policy.issuer.name GET /deletedcertificates/wait
is Wait kluis certificate list-deleted --vault-name team --query '[0].name'
kluis vault backup --name team --file team.vault -o none
gives b .tags.a POST /deletedcertificates/wait/recover
gives '' "$names" GET /deletedcertificates
gives '' "$names" GET /secrets
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout ca.key -out ca.crt -subj /CN=ca 2>/dev/null
openssl x509 -req -inform DER -in wait.csr -CA ca.crt -CAkey ca.key -CAcreateserial -outform DER -out wait.der 2>/dev/null
gives "$(url team)$c/Wait/$id b 6" '"\(.id) \(.tags.a) \(.policy.x509_props.validity_months)"' \
    POST $c/Wait/pending/merge '{"x5c":["'"$(base64 -w 0 wait.der)"'"]}'

# ---- A vault backup holds the request and its key, whether the certificate is deleted or not.
merge='{"x5c":["'"$(base64 -w 0 wait.der)"'"]}'
refused 4 'waits to be signed' kluis vault restore --file team.vault --objects certificate/wait
kluis backup rehearse team.vault -o none
kluis vault restore --file team.vault --name again -o none
vault=again gives b .tags.a POST /deletedcertificates/wait/recover
kluis vault backup --name again --file again.vault -o none
kluis vault restore --file again.vault --name third -o none
kluis vault rotate-key --name third -o none
vault=third gives "$id" '.id | split("/")[5]' POST $c/wait/pending/merge "$merge"

# ---- A purge with backups keeps the key from coming back in a request, also in one of a copy.
kluis certificate delete --vault-name third --name wait -o none
kluis certificate purge --vault-name third --name wait --with-backups -o none
kluis vault restore --file again.vault --name fourth -o none
is '[]' kluis certificate pending list --vault-name fourth -o json

# ---- So does the purge of a deleted request, which earlier backups hold under its first name.
kluis vault create --name early -o none
for name in leaked sound; do vault=early gives inProgress .status POST $c/$name/create "$(policy Unknown)"; done
kluis vault backup --name early --file early.vault -o none
kluis certificate pending delete --vault-name early --name leaked -o none
kept=$(kluis certificate list-deleted --vault-name early --query '[0].name')
kluis certificate purge --vault-name early --name "$kept" --with-backups -o none
kluis vault restore --file early.vault --name late -o none
is sound kluis certificate pending list --vault-name late --query '[].name' -o tsv

# ---- A purge frees the name.
gives inProgress .status POST $c/gone/create "$(policy Unknown)"
gives 'inProgress true' '"\(.status) \(.cancellation_requested)"' PATCH $c/gone/pending '{"cancellation_requested":true}'
gives 'inProgress true' '"\(.status) \(.cancellation_requested)"' GET $c/gone/pending
gives false .attributes.enabled DELETE $c/gone
gives '' . DELETE /deletedcertificates/gone
refuses '404 PendingCertificateNotFound' gone GET $c/gone/pending
gives v .value PUT /secrets/gone '{"value":"v"}'

# ---- The operation of a self-signed certificate has a CSR, and is deleted for one version.
gives true '.csr | length > 0' POST $c/c/create "$(policy Self)"
first=$(get .request_id)
get .csr | base64 -d | openssl req -inform DER -noout -pubkey >csr.key
gives "$(url team)$c/c/pending" .pending.id GET $c/c
get .cer | base64 -d | openssl x509 -inform DER -noout -pubkey | cmp - csr.key
gives completed .status DELETE $c/c/pending
refuses '404 PendingCertificateNotFound' c GET $c/c/pending
refuses '404 PendingCertificateNotFound' c DELETE $c/c/pending
gives inProgress .status POST $c/c/create '{}'
gives completed .status GET $c/c/pending

# ---- Pages with includePending hold each name once, in order. Wait has a version and a request.
for name in a B d wait z; do
    gives inProgress .status POST $c/$name/create "$(policy Unknown)"
done
gives 'c Wait' "$names" GET "$c?includePending=false"
for size in 1 2 25; do
    all='' next="$c?includePending=True&maxresults=$size"
    while [ -n "$next" ]; do
        gives true ".value | length <= $size" GET "$next"
        all="$all $(get "$names")"
        next=$(get '.nextLink // "" | sub("^https://[^/]*"; "") | sub("api-version=[^&]*&"; "")')
    done
    [ "$(xargs <<<"$all")" = 'a B c d Wait z' ] || fail "pages of $size: $all"
done

# ---- An object that does not exist has no versions. The command keeps its error.
for kind in secrets keys certificates; do
    gives '[] null' '"\(.value) \(.nextLink)"' GET /$kind/never/versions
done
refused 3 NOT_FOUND kluis secret list-versions --vault-name team --name never

# ---- The secret of a certificate names its previous version and converts to PEM.
gives null .previousVersion GET /secrets/c
api=2025-07-01
gives "$first application/x-pkcs12" '"\(.previousVersion) \(.contentType)"' GET /secrets/c
gives 'null application/x-pem-file' '"\(.previousVersion) \(.contentType)"' \
    GET "/secrets/c/$first?outContentType=application%2Fx-pem-file"
get .value | openssl pkey -pubout | cmp - csr.key
gives false '.value | contains("PRIVATE KEY")' GET '/secrets/wait?outContentType=application/x-pem-file'
gives application/x-pkcs12 .contentType GET '/secrets/c?outContentType=application/x-pkcs12'
refuses '400 BadParameter' outContentType GET '/secrets/c?outContentType=text/plain'
gives w .value PUT /secrets/gone '{"value":"w"}'
gives 'w null' '"\(.value) \(.previousVersion)"' GET '/secrets/gone?outContentType=application/x-pem-file'

# ---- A deleted request keeps its key, also through a rotation of the vault's key.
kluis vault create --name safe --enable-purge-protection -o none
vault=safe
gives inProgress .status POST $c/shop/create "$(policy Unknown)"
get .csr | base64 -d | openssl x509 -req -inform DER -CA ca.crt -CAkey ca.key -out shop.crt 2>/dev/null
kept=$(kluis certificate pending delete --vault-name safe --name shop --query statusDetails | grep -o 'shop-request-[0-9a-f]*')
gives "$kept" "$names" GET /deletedcertificates
gives "$kept" '.id | split("/")[4]' GET "/deletedcertificates/$kept"
kluis vault rotate-key --name safe -o none
kluis certificate recover --vault-name safe --name "$kept" -o none
kluis certificate pending merge --vault-name safe --name "$kept" --file shop.crt -o none
kluis secret download --vault-name safe --name "$kept" --file shop.pfx -o none
is "$(openssl x509 -in shop.crt -noout -pubkey)" openssl pkey -pubout -in <(openssl pkcs12 -in shop.pfx -passin pass: -nodes)

# ---- A vault and its restored copy keep their deleted requests apart.
gives inProgress .status POST $c/twin/create "$(policy Unknown)"
kluis vault backup --name safe --file safe.vault -o none
kluis vault restore --file safe.vault --name safe2 -o none
for vault in safe safe2; do gives inProgress .status DELETE $c/twin/pending; done
for vault in safe safe2; do
    kept=$(kluis certificate list-deleted --vault-name $vault --query '[0].name')
    kluis certificate recover --vault-name $vault --name "$kept" -o none
done
