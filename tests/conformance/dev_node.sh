#!/usr/bin/env bash
# dev_node.sh: runs the steps that the manual gives for one client against `kluisd --dev`. /etc/hosts has no name of that
# node: Python and JavaScript resolve names through libnss-myhostname, and the other programs through systemd-resolved.
# shellcheck disable=SC2317 # check calls the functions
# shellcheck source=tests/conformance/checks.sh
source "$(dirname "$0")/checks.sh"
resolvers=$KV_CLIENTS/resolvers

# The following mounts and processes end with the namespaces of tests/conformance/run.
replace() { # FILE: gives it the text on standard input
    local copy
    copy=$(mktemp -p "$HOME") && cat >"$copy" && chmod 644 "$copy" && mount --bind "$copy" "$1"
}
unpacked() { find "$resolvers" -path "$resolvers*/lib/*" -name "$1" ! -type d | head -n 1; }
resolves() { getent hosts "$RANDOM.vault.kluis.localhost"; }
eventually() {
    for _ in $(seq 1200); do
        ! "$@" || return 0
        sleep 0.1
    done
    return 1
}

use_myhostname() {
    echo 'hosts: files myhostname dns' | replace /etc/nsswitch.conf
    ln -s "$(unpacked libnss_myhostname.so.2)" "$HOME/bin/"
    export LD_LIBRARY_PATH=$HOME/bin
}

use_resolved() {
    echo 'hosts: files dns' | replace /etc/nsswitch.conf
    { grep -v '^systemd-resolve:' /etc/passwd && echo systemd-resolve:x:64123:64123::/:/bin/false; } >users
    replace /etc/passwd <users
    [ "$KV_SUITE" != az ] || mount --bind /etc/resolv.conf "$KV_CLIENTS/debian-13/etc/resolv.conf"
    # A /run of its own keeps the resolver away from this machine's services.
    # shellcheck disable=SC2016 # the inner shell expands it
    LD_LIBRARY_PATH=$(dirname "$(unpacked 'libsystemd-shared-*')") unshare --mount \
        sh -c 'mount -t tmpfs tmpfs /run && mkdir /run/systemd && exec "$0"' "$(unpacked systemd-resolved)" &>resolved.log &
    export GODEBUG=netdns=go # as in a static Go program, which cannot load NSS modules
}

echo 'nameserver 127.0.0.53' | replace /etc/resolv.conf
case $KV_SUITE in
python | js | dotnet) use_myhostname ;;
portal | microsoft-names) ;; # Browsers resolve names under .localhost themselves, and Microsoft's are in /etc/hosts.
*) use_resolved ;;
esac
[[ $KV_SUITE =~ portal|microsoft-names ]] || check "the names resolve" eventually resolves || { cat ./*.log; finish; }

options=()
[ "$KV_SUITE" != microsoft-names ] || options=(--microsoft-names)
kluisd --dev --dir ~/kluis-dev "${options[@]}" &>node.log &
check "the node starts" eventually grep -q 'kluis is ready' node.log || finish

case $KV_SUITE in
python)
    ln -s /usr/bin/python3 ~/bin/
    check "a vault" recipe "A vault for an SDK" && check "Python" recipe Python
    ;;
js)
    ln -s "$KV_CLIENTS/js/node_modules" .
    check "a vault" recipe "A vault for an SDK" && check "JavaScript" recipe JavaScript
    ;;
sops) check "a vault" recipe "A vault for an SDK" && check "Go" recipe "A Go program" ;;
dotnet)
    check "a vault" recipe "A vault for an SDK" && check "the program compiles" build_dotnet || finish
    kluis secret set --vault-name sdk-demo --name db --value s3cret -o none
    reads=(https://sdk-demo.vault.kluis.localhost:7443 read db)
    check "the check of the login host fails" refused 'Connection refused \(login.kluis.localhost:443\)' \
        dotnet/Conformance secret "${reads[@]}"
    check "without that check" prints s3cret dotnet/Conformance no-discovery "${reads[@]}"
    check "with a managed identity" prints s3cret with_managed_identity dotnet/Conformance managed "${reads[@]}"
    ;;
microsoft-names)
    page=$here/../../client/docs/microsoft-names.md
    check "the development node" recipe "On the development node" && check "az" recipe az && check "chezmoi" recipe chezmoi
    ;;
az) check "az" recipe az ;;
terraform)
    printf 'provider_installation {\n  filesystem_mirror { path = "%s/plugins" }\n}\n' "$KV_PROGRAMS" >terraformrc
    export TF_CLI_CONFIG_FILE=$PWD/terraformrc CHECKPOINT_DISABLE=1 TF_INPUT=0 TF_CLI_ARGS_apply=-auto-approve
    check "Terraform" recipe Terraform
    ;;
portal) check "the portal" /usr/bin/python3 -B "$here/dev_portal.py" ;;
*) check "the manual has steps for $KV_SUITE" false ;;
esac
finish
