#!/usr/bin/env bash
# Tests how kluis handles local files: symbolic links, modes, owners, and imports that cause a warning.
# With the third argument "owners", it runs the cases that need root.
set -euo pipefail
[ "${3:-}" != owners ] || [ "$(id -u)" = 0 ] || { echo "SKIPPED: only root can give files to others"; exit 77; }
. "$(dirname "$0")/node.sh"
umask 022
export KLUIS_VAULT=team
kluis vault create --name team -o none
kluis secret set --name db --value new -o none
echo '{{ secret db }}' >template
mkdir elsewhere
with_mode=('template --file template --out-file' 'secret download --name db --file' 'secret export --file'
    'secret backup --name db -o none --file')
writers=("${with_mode[@]}" 'vault backup --name team -o none --file' 'cluster backup -o none --file')

if [ "${3:-}" = owners ]; then
    # Another user's link is not followed, also when a link of the caller leads to it.
    echo old >elsewhere/real
    ln -s elsewhere/real theirs && chown -h 12345 theirs && ln -s theirs mine
    for writer in "${writers[@]}"; do
        refused 8 'theirs: this symbolic link belongs to another user' kluis $writer mine --force
    done
    is old cat mine

    kluis secret download --name db --file owned --owner 12345:54321 --mode 640
    kluis secret download --name db --file named --owner nobody
    kluis secret export --directory folder --owner :54321 --mode 0440
    is $'12345 54321 640\n0 54321 750\n0 54321 440' stat -c '%u %g %a' owned folder folder/db
    is 'nobody 600' stat -c '%U %a' named
    exit 0
fi

# --force writes to the target of a link, and replaces that file instead of writing into it.
ln -s real elsewhere/inner && ln -s elsewhere/inner link
for writer in "${writers[@]}"; do
    echo old >elsewhere/real && ln -f elsewhere/real before
    refused 8 --force kluis $writer link
    kluis $writer link --force
    [ -L link ] && [ -L elsewhere/inner ] || fail "$writer: the link was replaced"
    ! cmp -s before elsewhere/real || fail "$writer: the target was not replaced"
    is old cat before
    is 600 stat -c %a elsewhere/real
done
rm elsewhere/real elsewhere/cluster-*.recovery
kluis secret download --name db --file link --force
is new cat elsewhere/real
is $'inner\nreal' ls elsewhere
ln -s loop loop && ln -s elsewhere to-folder
refused 8 'Too many levels' kluis secret download --name db --file loop --force
refused 8 'not a regular file' kluis secret download --name db --file to-folder --force
touch profile && ln -s profile profile-link
kluis configure --profile profile-link --defaults vault=team
grep -q team profile || fail "configure replaced the link to the profile"

# A link to standard output, as /dev has one, means standard output. Other open files are not replaced.
ln -s /proc/self/fd/1 stdout && ln -s /proc/self/fd/7 other
echo first >appended
kluis template --file template --out-file stdout --force >>appended
is $'first\nnew' cat appended
is new kluis secret download --name db --file stdout --force
refused 8 'an open file' kluis secret download --name db --file other --force 7>>appended
refused 8 'an open file' kluis vault backup --name team --file other --force 7>>appended
[ -L stdout ] && [ -L other ] || fail "a link to an open file was replaced"

# --mode and --owner are checked before anything is written.
for writer in "${with_mode[@]}"; do
    kluis $writer shared --force --mode 0640 --owner "$(id -u):$(id -g)"
    is 640 stat -c %a shared
done
for mode in 4755 888 rw 0x1; do
    refused 7 '--mode must be' kluis secret download --name db --file none --mode "$mode"
done
refused 7 'no user named no-such-user' kluis secret download --name db --file none --owner no-such-user
refused 7 'no group named no-such-group' kluis secret download --name db --file none --owner :no-such-group
refused 7 '--owner must be' kluis secret download --name db --file none --owner :
refused 2 'need a file' kluis secret download --name db --file - --mode 640
refused 2 'need a file' kluis template --file template --mode 640
is 'none*' echo none*

# Values that another tool has encrypted are refused, but a whole file is stored. No message shows them.
sops='ENC[AES256_GCM,data:hunter,iv:AAAA,tag:AAAA,type:str]'
echo "A=$sops" >sops.env
echo "{\"A\": \"$sops\"}" >sops.json
mkdir sops && echo "password: $sops" >sops/app.yaml
printf 'A="encrypted:%0132d"\n' 1 >dotenvx.env
for source in '7 --file sops.env' '7 --file sops.json' '0 --directory sops'; do
    refused "${source%% *}" 'encrypted by sops' kluis secret import ${source#* }
    ! grep -q hunter error || fail "the message shows the value"
done
refused 7 'encrypted by dotenvx' kluis secret import --file dotenvx.env
kluis secret import --file - -o none <<<'A="encrypted:hunter"'
is encrypted:hunter kluis secret show --name a --query value

# --maxresults returns the beginning of the whole list.
for i in $(seq 12); do kluis secret set --name many --value "$i" --tags "i=$i" -o none; done
is '1 2 3' kluis secret list-versions --name many --maxresults 3 --query "join(' ', [].tags.i)"
