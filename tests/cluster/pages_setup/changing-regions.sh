# Performs the steps for which deploy/docs/changing-regions.md refers to other pages.
# shellcheck shell=bash disable=SC2034

# Prints one code block of "Adding a node" in the test's copy of maintenance.md.
adding_step() { # NUMBER
    awk -v want="$1" '/^## / { here = $0 == "## Adding a node" }
        here && /^ *```/ { blocks += code = !code; next }
        here && code && blocks == want { print substr($0, 4) }' ~/../kluis/deploy/docs/maintenance.md
}

# Follows that procedure, with the files of MEMBER in place of those of n1.
add_node() { # ID REGION MEMBER [--witness]
    local id=$1 node=n$1 region=$2 host=n$1.example.net
    eval "$(adding_step 2 | sed "s/n1/$3/g")"
    if [ $# = 4 ]; then
        echo 'witness = yes' >>"$node/kluisd.conf"
        rm "$node"/{seal,https.crt,https.key}
        sed -i -E '/^(seal_file|https_cert_file|https_key_file|listen_https) =/d' "$node/kluisd.conf"
    fi
    eval "$(adding_step 3)"
    eval "$(adding_step 4) ${4:-}"
}

use_nodes() { # HOST...
    KLUIS_ENDPOINT=$(printf '%s.example.net:7400\n' "$@" | paste -s -d ,)
    log_in
}
