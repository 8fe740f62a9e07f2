#!/usr/bin/env bash
# Usage: test_portal.sh KLUISD KLUIS
# Tests the portal's files, the CORS rules, and the routes that kluis adds to Azure's API.
set -eu
files=$(realpath "$(dirname "$0")/../../../client/portal")
. "$(dirname "$0")/gate.sh"
portal=https://management.kluis.localhost:$https

# fetch URL [OPTION...]: prints the status; the rest is in the files `headers` and `answer`.
fetch() {
    curl -sS --max-time 60 --noproxy '*' --connect-to "::127.0.0.1:$https" --cacert "$KLUIS_CA_FILE" \
        -D headers -o answer -w '%{http_code}' "$@"
}
header() { sed -n "s/^$1: \(.*\)\r/\1/p" headers; }

# ---- every file is in the program as it is in the tree
for file in "$files"/*.{html,css,js,svg}; do
    is 200 fetch "$portal/portal/${file##*/}"
    cmp answer "$file"
    header Content-Security-Policy | grep -q "^default-src 'none'; script-src 'self';"
done
is 200 fetch "$portal/portal"
is 'text/html; charset=utf-8' header Content-Type
is 404 fetch "$portal/portal/README.md"
is 401 fetch "$(url team)/portal/"

# ---- the root of the management host sends only browsers to the portal
is 302 fetch "$portal" -H 'Accept: text/html,application/xhtml+xml,*/*;q=0.8'
is /portal/ header Location
is 401 fetch "$portal/"
is 404 fetch "$portal/" -H "Authorization: Bearer $(cat "$KLUIS_TOKEN_FILE")"
is 401 fetch "$(url team)/" -H 'Accept: text/html'

# ---- one origin
is 204 fetch "$(url team)/secrets" -X OPTIONS -H "Origin: $portal"
is "$portal" header Access-Control-Allow-Origin
is 401 fetch "$(url team)/secrets" -H "Origin: $portal"
is "$portal" header Access-Control-Allow-Origin
for origin in null "$(url team)" "${portal}0" "${portal%:*}" "${portal/https/http}"; do
    is 401 fetch "$(url team)/secrets" -X OPTIONS -H "Origin: $origin"
    is '' header Access-Control-Allow-Origin
done

# ---- versions in their order, also on later pages
auth="Authorization: Bearer $(cat "$KLUIS_TOKEN_FILE")"
for i in 1 2 3 4 5 6; do ask PUT /secrets/db "{\"value\": \"v\", \"contentType\": \"$i\"}"; done
gives 654 '[.value[].contentType] | add' GET '/secrets/db/versions?maxresults=3&%24orderby=created+desc'
is 200 fetch "$(get .nextLink)" -H "$auth"
is 321 get '[.value[].contentType] | add'

# ---- audit: of this vault, not of a principal with its name
kluis principal create --name team -o json >service 2>/dev/null
gives 6 '[.value[] | select(.operation == "SecretSet" and .object == "db")] | length' GET /auditrecords
is 0 get '[.value[] | select(.operation | startswith("Principal"))] + .missing | length'
refuses '400 BadParameter' skiptoken GET '/auditrecords?%24skiptoken=.1-00'
gives 0 '.value | length' GET '/auditrecords?%24skiptoken=.1-ffffffffffffffffffffffffffffffff'

# ---- search: all words, in names and tags, in any case, also on later pages
names='[.value[] | .id // .kid | split("/")[4]] | join(" ")'
search() { gives "$1" "$names" GET "/$2?%24search=$(jq -rn --arg text "$3" '$text | @uri')${4-}"; }
tags='"tags": {"Büro": "ΟΔΟΣ İZMİR R&D"}'
policy='"policy": {"issuer": {"name": "Self"}, "key_props": {"kty": "EC"},
                   "x509_props": {"subject": "CN=a"}}'
for name in a z; do
    ask PUT /secrets/$name-Secrets "{\"value\": \"hidden\", $tags}"
    ask POST /keys/$name-Keys/create "{\"kty\": \"EC\", $tags}"
done
search a-Secrets secrets 'r&d  BÜRO οδος i̇zmi̇r' '&maxresults=1'
is 200 fetch "$(get .nextLink)" -H "$auth"
is 'z-Secrets null' get "($names) + \" \(.nextLink)\""
search '' secrets hidden
search '' secrets 'büro db'
for name in a z; do ask POST /certificates/$name-Certificates/create "{$policy, $tags}"; done
for kind in secrets keys certificates; do
    search "z-${kind^}" $kind "Z-$kind büro"
    for name in a z; do ask DELETE /$kind/$name-$kind; done
    search "z-${kind^}" deleted$kind "Z-$kind büro"
done
search '' secrets "$(printf 'Ⱥ%.0s' {1..512})" # This letter is longer in lower case.
for text in 1+2+3+4+5+6+7+8+9 "$(printf 'x%.0s' {0..1024})"; do
    refuses '400 BadParameter' '8 words and 1024 bytes' GET "/secrets?%24search=$text"
done

# ---- a page of a search ends after 16 MiB of records
jq -n '[range(700) | {key: "big-\(. + 1000)", value: ("x" * 25600)}] | from_entries' >big.json
kluis secret import --vault-name team --file big.json --force -o none
search '' secrets big-1699
is 200 fetch "$(get .nextLink)" -H "$auth"
is big-1699 get "$names"

# ---- rollback: conditional, applied once, and without the value in its answer
ask GET '/secrets/db/versions?%24orderby=created+desc'
current=$(get '.value[0].id[-32:]') old=$(get '.value[2].id[-32:]')
rollback="/secrets/db/$old/rollback?ifVersion=$current"
refuses '400 BadParameter' ifVersion POST "/secrets/db/$old/rollback"
refuses '400 BadParameter' 'must name the version' POST "${rollback/$old/}"
refuses '404 SecretNotFound' db POST "${rollback/$old/${old//?/1}}"
for _ in 1 2; do
    is 200 fetch "$(url team)$rollback&api-version=7.4" -X POST -H "$auth" \
        -H 'x-ms-client-request-id: repeated'
    is '4 null' get '"\(.contentType) \(.value)"'
done
refuses '412 PreconditionFailed' 'another current version' POST "$rollback"
ask PATCH "/secrets/db/$old" '{"attributes": {"enabled": false}}'
refuses '403 Forbidden SecretDisabled' disabled POST "$rollback"
gives 7 '.value | length' GET /secrets/db/versions

# ---- the placement of a vault has its backup status
placement="$portal$(kluis vault show -n team --query id)/placement?api-version=2023-07-01"
is 200 fetch "$placement" -H "$auth"
is '{"lastBackup":null,"backupSchedule":null}' get '{lastBackup, backupSchedule} | tojson'
kluis vault schedule-backup -n team --every 90m --keep 3 --first 2099-01-01T00:00Z -o none
is 200 fetch "$placement" -H "$auth"
is '{"everySeconds":5400,"keep":3,"next":"2099-01-01T00:00:00Z","failed":null,"failure":null}' \
    get '.backupSchedule | tojson'

# ---- permissions
id=$(jq -r .appId service)
service_gets() { # AUDIENCE URL
    fetch "https://login.kluis.localhost:$https/common/oauth2/v2.0/token" -d "grant_type=client_credentials&client_id=$id" \
        --data-urlencode "client_secret=$(jq -r .password service)" -d "scope=https://$1.kluis.localhost/.default" >/dev/null
    fetch "$2" -H "Authorization: Bearer $(get .access_token)"
}
audit="$(url team)/auditrecords?api-version=7.4"
cluster="$portal/providers/Kluis.Cluster/status?api-version=2023-07-01"
kluis vault set-policy -n team --spn "$id" --{secret,key,certificate}-permissions=list -o none
is 403 service_gets vault "$audit"
is 403 service_gets management "$cluster"
kluis role assignment create --assignee "$id" --role 'Key Vault Reader' --scope / -o none
kluis role assignment create --assignee "$id" --role Reader --scope / -o none
is 403 service_gets vault "$audit"
get .error.message | grep -q vaults/setpolicy || fail "the error does not name the missing permission: $(cat answer)"
kluis role assignment create --assignee "$id" --role 'Key Vault Contributor' --scope / -o none
is 200 service_gets vault "$audit"
is 200 service_gets management "$cluster"
is true get '.nodes[0].answers and .groups[1].leader == .nodes[0].name'
kluis vault delete-policy -n team --spn "$id" -o none
is 403 service_gets vault "$audit"

# ---- nothing of a purged vault of the same name, or of one whose name begins alike
kluis vault delete -n team -o none
kluis vault purge -n team -o none
for name in team team-b; do
    kluis vault create -n $name -o none
    kluis secret set --vault-name $name -n of-$name --value v -o none
done
gives of-team '[.value[].object] | add' GET /auditrecords
