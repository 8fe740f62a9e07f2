#!/usr/bin/env bash
# Tests secret import, export and copy, kluis exec, kluis template, and the default vault.
set -euo pipefail
. "$(dirname "$0")/node.sh"
umask 022
results() { kluis secret "$@" --query "join(', ', [].result)"; }
put() { kluis secret set -o none --name "$1" --value "${@:2}"; }
value() { kluis secret show --query value --name "$@"; }
for vault in team stage evil; do kluis vault create --name $vault -o none; done

# The default vault replaces --vault-name, except in irreversible commands. It never replaces the --name of a vault.
refused 2 'kluis configure --defaults vault=NAME' kluis secret list
kluis configure --defaults vault=stage output=tsv
echo '# mine' >>.config/kluis/profile
chmod 640 .config/kluis/profile
kluis configure --defaults vault=team output=
refused 2 'vault has an invalid name' kluis configure --defaults output=json vault=a_b
refused 2 'one line' kluis configure --defaults endpoint=$'a\nvault = evil'
refused 2 'KEY=VALUE' kluis configure --defaults vault
is $'vault = team\n# mine' cat .config/kluis/profile
printf '%s\n' '#+ vault = old' '# mine' >of-0.19
refused 3 'old is the default vault' kluis secret list --profile of-0.19
kluis configure --profile of-0.19 --defaults vault=team
is $'vault = team\n# mine' cat of-0.19
printf '%s\n' 'vault = other' '#vault = team' '#+ output = wrong' '#+ later = 1' '#+---+' >by-hand
refused 3 'other is the default vault' kluis secret list --profile by-hand
is $'vault\tother' kluis configure --profile by-hand -o tsv
KLUIS_CA_FILE='' kluis configure --profile marked --defaults 'ca_file=/a #1/ca'
echo 'output = tsv # for scripts' >>marked
is $'tsv\n/a #1/ca' kluis configure --profile marked -o tsv --query '[].value'
is 640 stat -c %a .config/kluis/profile
is $'vault\tteam' kluis configure -l -o tsv
refused 3 'other is the default vault' env KLUIS_VAULT=other kluis secret list
refused 7 vault kluis secret list --vault-name ''
refused 2 '--name is required' kluis vault delete
refused 2 'no default vault' kluis secret purge --name db

# Import writes only changed secrets, and writes nothing if the input has an error.
printf '%s\n' 'APP_HOST=db.local' "db_pass='p@ss w0rd#1'" 'EMPTY=' >app.env
is 'would create, would create, would create' results import -f app.env --dry-run
refused 7 'standard input:4:' kluis secret import -f - < <(cat app.env; echo oops)
is 'created, created, created' results import -f app.env
put APP-HOST old --tags owner=shop
is 'updated, unchanged, unchanged' results import -f app.env
is shop kluis secret show -n app-host --query tags.owner
is 1 kluis secret list-versions -n db-pass --query 'length(@)'
put gone x && kluis secret delete -n gone -o none
put off x --disabled
refused 4 'kluis secret recover --vault-name team --name GONE' kluis secret import -f - <<<$'NEW=1\nGONE=2'
refused 5 'standard input:2: OFF' kluis secret import -f - <<<$'NEW=1\nOFF=2'
refused 3 NOT_FOUND value new

# Export reproduces the imported data in every format, in files that only the owner can read.
refused 10 'off is left out' kluis secret export -f out.env
cmp app.env out.env
refused 8 --force kluis secret export -f out.env
refused 10 'off is left out' kluis secret export -f out.json --only-show-errors
refused 10 'off is left out' kluis secret copy --all --to-vault stage --dry-run
refused 0 'off is left out' kluis exec -- true
is '' sh -c 'kluis exec --only-show-errors -- true 2>&1'
kluis secret delete -n off -o none
is 'p@ss w0rd#1' jq -r .db_pass out.json
is 'unchanged, unchanged, unchanged' results import -f out.json
mkdir files && printf '\0\377\n' >files/tls.key && : >files/a_b
is 'created, created' results import -d files --vault-name stage --prefix f-
mkdir -p volume/..2040_01 && echo -n x >volume/..2040_01/k && ln -s ..2040_01 volume/..data && ln -s ..data/k volume/k
is 'would create' results import -d volume --dry-run
for other in 'touch volume/.hidden' 'mkdir volume/sub'; do
    $other
    refused 10 "${other#* } is left out" kluis secret import -d volume --dry-run
    rm -d "${other#* }"
done
kluis secret export -d back/ --vault-name stage --prefix f-
diff -r files back
is $'600\n600\n700\n600' stat -c %a out.env out.json back back/tls.key
refused 8 'already exists' kluis secret export -d back --force
refused 7 'not UTF-8' kluis secret export -f none.json --vault-name stage
refused 7 NUL kluis exec --vault-name stage -- true
refused 2 --prefix kluis secret export -f none.env --prefix ''
is 'none*' echo none*

# Use more secrets than fit in one list page or in the window of concurrent requests.
seq -f 'K_%03g=v' 300 >many.env
kluis secret import -f many.env --vault-name stage --prefix m- -o none
kluis secret export -f - --vault-name stage --prefix m- | cmp - many.env

# A file that cannot be finished leaves no plaintext behind.
printf %2000s x | kluis secret set --vault-name stage -n big -f - -o none
for place in --file --directory; do
    (
        export TMPDIR=$dir/absent GCOV_PREFIX=$dir/counts # the limit must not cut files of sanitizers and coverage
        ulimit -f 1
        refused 8 'cannot write' kluis secret export $place none --vault-name stage --secrets big
    )
done
is 'none*' echo none*

is 'created, created, created' results copy --all --to-vault stage
is 'unchanged, unchanged, unchanged' results copy --all --to-vault stage
is created results copy --id kluis://stage/secrets/app-host --to-name twin
is $'db.local\nshop' kluis secret show --vault-name stage -n twin --query '[value, tags.owner]'
refused 2 --all kluis secret copy --to-vault stage

kluis secret generate -n drawn -o json >said
drawn=$(value drawn)
kluis secret generate -n drawn --if-missing -o json >>said
[[ $drawn =~ ^[A-Za-z0-9]{32}$ && $(<said) != *$drawn* ]] || fail "$(cat said)"
is "$drawn" value drawn
kluis secret generate -n drawn --characters password --length 4 -o none
value drawn | grep '[[:upper:]]' | grep '[[:lower:]]' | grep '[0-9]' | grep -q '[[:punct:]]'

# The program gets the secrets, and nothing else of kluis: no credentials, descriptors or signal masks.
is 'db.local p@ss w0rd#1 none' kluis exec -- sh -c 'echo "$APP_HOST $db_pass ${KLUIS_TOKEN_FILE-none}"'
is "$KLUIS_TOKEN_FILE" kluis exec --keep-credentials -- printenv KLUIS_TOKEN_FILE
is "$(ls /proc/self/fd)" kluis exec -- ls /proc/self/fd
is "$(grep SigBlk /proc/self/status)" kluis exec -- grep SigBlk /proc/self/status
refused 4 '--allow APP_HOST' env APP_HOST=mine kluis exec -- printenv APP_HOST
is db.local env H=mine kluis exec --secrets H=APP_HOST -- printenv H
refused 42 bye kluis exec -- sh -c 'echo bye >&2; exit 42'
refused 127 'cannot run' kluis exec -- ./nothing
refused 126 'cannot run' kluis exec -- ./app.env
refused 2 'no program was given' kluis exec env

printf '%s\r\n' 'url = //u:{{ secret db_pass | url }}@{{secret "stage/twin"}} {{ .Other }}' >in
kluis template -f in --out-file conf
refused 3 'standard input:2: lost' kluis template -f - --out-file conf --force <<<$'\n{{ secret lost }}'
refused 7 'looks like a placeholder' kluis template -f - --out-file conf --force <<<'{{ secret db_pass }} {{ Secret db }}'
is $'url = //u:p%40ss%20w0rd%231@db.local {{ .Other }}\r' cat conf
is 600 stat -c %a conf

# A principal that writes secrets cannot run code through their values, tags or names.
export KLUIS_VAULT=evil
nasty='$(touch ran) `touch ran` '\''; touch ran; "\'
put a "$nasty" --tags original-name=PATH
put b $'x\nPATH=/nowhere' --tags original-name=../b
kluis secret export -f evil.env
is $'A\nB' cut -d= -f1 evil.env
for shell in sh bash zsh; do is "$nasty" $shell -c '. ./evil.env; printf %s "$A"'; done
[ ! -e ran ]
is $'a\nb' kluis secret export -d evil --dry-run --query '[].to'
put path /nowhere
refused 7 '--allow PATH' kluis exec -- true
refused 7 '--allow PATH' kluis secret export -f -
is /nowhere kluis exec --allow PATH -- printenv PATH
is /nowhere kluis exec --env-prefix APP_ -- printenv APP_PATH

# PEM files are accepted in the forms in which Windows and spreadsheets save them.
until kluis events -o none 2>error; do # wait until the node has raised its feature level
    grep -q QUORUM error || fail "$(cat error)"
    sleep 0.2
done
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=www -keyout key -out crt 2>/dev/null
saved() { { echo 'Our key'; cat "$@"; } | sed 's/.*/  "&";\r\n\r/' | iconv -t UTF-16; }
saved key | kluis key import -n www-key -f - -o none
kluis key download -n www-key -f - | cmp - <(openssl pkey -in key -pubout)
saved crt key | kluis certificate import -n www -f - -o none
kluis certificate download -n www -f - | cmp - crt
refused 7 damaged kluis key import -n cut -f <(sed 3d key)
refused 5 'belongs to a certificate' kluis secret import -f - <<<'WWW=1'

# A conditional write exits with 4 if its condition fails, but secret generate --if-missing does not.
first=$(kluis secret set -n cas --value 1 --if-missing --query id)
refused 4 'already exists' put cas 2 --if-missing
put cas 2 --if-version "$first"
refused 4 'another current version' put cas 3 --if-version "${first##*/}"
refused 7 'must not be empty' put cas 3 --if-version ''
refused 2 'either' put cas 3 --if-version "$first" --if-missing
kluis secret generate -n cas --if-missing -o none
is 2 value cas

# The format kluis carries binary and empty values with their metadata, and a second import changes nothing.
printf '%s\n' 'kind: Secret' 'data: {bin_key: /wA=, none: ""}' | kluis secret import -f - --prefix meta- -o none
put meta-db x --content-type text/plain --tags a=1 --not-before 2030-01-01 --expires 2040-01-01
kluis secret export --prefix meta- --format kluis -f meta.json
is 'created, created, created' results import -f meta.json --prefix copy-
is 'unchanged, unchanged, unchanged' results import -f meta.json --prefix meta-
kept='map(del(.id, .version, .attributes.created, .attributes.updated))'
is "$(jq "$kept" meta.json)" jq "$kept" <(kluis secret export --prefix copy- --format kluis -f -)
is updated results import -f - --prefix copy- < <(jq '.[] | select(.name == "db") | .tags = {}' meta.json)
for _ in 1 2; do
    is written results import -f - <<<'{"name": "meta-off", "value": "x", "attributes": {"enabled": false}}'
done
is 'would create' results import -f - --dry-run <<<$'--- \nkind: Secret\nstringData: {marked: x}'
refused 7 'no room for the tag' kluis secret import -f - < <(
    jq -n '[{name: "a_b", value: "x", tags: ([range(15) | {key: tostring, value: ""}] | from_entries)}]')
refused 2 'can only be imported' kluis secret export --format vault -f -

# Import says which names it changes, and says nothing if it has changed and guessed nothing.
said() { kluis secret import -f - --dry-run -o none "$@" 2>&1; }
refused 0 'so N_1 becomes p-N-1, N:2 becomes p-N--2' kluis secret import -f - --dry-run --prefix p- <<<$'N_1=\nN:2=\nN3='
refused 0 'N_5 becomes N-5, and likewise for 2 more' kluis secret import -f - --dry-run < <(seq -f N_%g= 7)
refused 0 'so Log--Microsoft.Net becomes Log--Microsoft-Net' \
    kluis secret import -f - --dry-run <<<'{"Log": {"Microsoft.Net": "x"}}'
is '' said --format dotnet <<<'{"N": {"A": "x"}, "N:B": "y"}'
is '' said --format kubernetes <<<$'kind: Secret\ntype: Opaque\nmetadata: {name: n}\nstringData: {n1: x}'
is '' said <<<'{"n1": "x"}'
refused 7 'the values under metadata cannot be imported' \
    kluis secret import -f - --dry-run <<<$'kind: Secret\nstringData: {n1: x}\nmetadata: {stringData: {n2: x}}'

# A file's name says that it holds Java's properties. Export does not write a .env file under such a name.
echo 'java.pass = abc #1' >app.properties
kluis secret import -f app.properties -o none
is 'abc #1' value java-pass
printf '%s\n' 'VERSION: 1.10' 'DEBUG: no' >app.yml
kluis secret import -f app.yml --prefix y- -o none
is $'DEBUG=no\nVERSION=1.10' kluis secret export --prefix y- -f -
refused 2 'would be a .env file' kluis secret export --prefix y- -f y.properties
echo 'key:YWI=' >tight.yaml
refused 7 'with a blank after the colon' kluis secret import -f tight.yaml
refused 7 'standard input:1: Y_A: a shell would end' kluis secret import -f - <<<'export Y_A=1 Y_B=2'
