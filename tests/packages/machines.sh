# Creates Debian machines for tests/packages/run, which sets $here, $cache and $dir. A machine is a
# temporary overlay on a debootstrap root directory, with its own systemd. The machines share an
# isolated network, and see $dir/srv as /srv.
# shellcheck shell=bash disable=SC2154

codenames=([12]=bookworm [13]=trixie)
environment=(env -i PATH=/usr/sbin:/usr/bin HOME=/root LC_ALL=C DEBIAN_FRONTEND=noninteractive)

# ---------------------------------------------------------------- root directories, kept from run to run

make_roots() { # RELEASE: fresh-RELEASE, which stays so, and builder-RELEASE, which collects tools
    local new=$cache/new-$1 mirror root
    if [ ! -d "$cache/fresh-$1" ]; then
        mirror=$("$here/../lib/debian-mirror")
        rm -rf "$new"
        debootstrap --variant=minbase --include=systemd "${codenames[$1]}" "$new" "$mirror" || return
        # An installed Debian also has the security archive.
        sed -Ei 'p; s,/? (\w+) main$,-security \1-security main,' "$new/etc/apt/sources.list"
        echo force-unsafe-io >"$new/etc/dpkg/dpkg.cfg.d/unsafe-io"
        echo 'APT::Install-Recommends "false"; Acquire::Retries "3";' >"$new/etc/apt/apt.conf.d/kluis-test"
        chroot "$new" apt-get clean && mv "$new" "$cache/fresh-$1" || return
    fi
    if [ ! -d "$cache/builder-$1" ]; then
        rm -rf "$new" && cp -a "$cache/fresh-$1" "$new" && mv "$new" "$cache/builder-$1" || return
    fi
    for root in "$cache"/{fresh,builder}-"$1"; do
        cp /etc/resolv.conf /etc/hosts "$root/etc/" && chroot "$root" apt-get -qq update || return
    done
}

# on_builder RELEASE COMMAND...: with this machine's network, and a compiler that remembers
on_builder() {
    # shellcheck disable=SC2016 # for the inner shell
    unshare --mount sh -ec 'mount --bind "$1" "$0/srv"; mount -t proc proc "$0/proc"; shift; exec chroot "$0" "$@"' \
        "$cache/builder-$1" "$dir/srv" "${environment[@]}" PATH=/usr/lib/ccache:/usr/sbin:/usr/bin \
        CCACHE_DIR=/var/cache/ccache CCACHE_BASEDIR=/tmp CCACHE_NOHASHDIR=1 CCACHE_MAXSIZE=500M "${@:2}"
}

# ---------------------------------------------------------------- machines

prepare_machines() {
    local hierarchy
    hierarchy=$(findmnt --noheadings --first-only --types cgroup2 --output TARGET) &&
        cgroup=$(mktemp -d -p "$hierarchy$(sed -n 's/^0:://p' /proc/self/cgroup)" --suffix .kluis) &&
        touch "$dir/net" && unshare --net="$dir/net" ip link set lo up &&
        mkdir -p "$dir/srv" "$dir/machines" && mount -t tmpfs tmpfs "$dir/machines"
}

boot() { # MACHINE ROOT
    local at=$dir/machines/$1
    mkdir -p "$at"/{upper,work,root} "$cgroup/$1"
    mount -t overlay -o "lowerdir=$cache/$2,upperdir=$at/upper,workdir=$at/work" overlay "$at/root"
    mount --bind "$dir/srv" "$at/root/srv"
    (
        echo 0 >"$cgroup/$1/cgroup.procs"
        exec nsenter --net="$dir/net" unshare --mount --pid --uts --ipc --cgroup --fork --kill-child "$here/boot" "$at/root"
    ) >"$at/log" 2>&1 &
    eventually pgrep -x -P $! systemd >"$at/pid" || { cat "$at/log"; return 1; }
    eventually on "$1" systemctl --quiet is-active basic.target
}

cgroup_is_empty() { grep -qx 'populated 0' "$cgroup/cgroup.events"; }

discard_machines() {
    local at
    echo 1 >"$cgroup/cgroup.kill"
    eventually cgroup_is_empty
    find "$cgroup" -mindepth 1 -depth -type d -delete
    for at in "$dir"/machines/*/; do
        [ ! -d "$at" ] || { umount --recursive "$at/root" && rm -rf "$at"; }
    done
}

enter() { nsenter --target "$(<"$dir/machines/$1/pid")" --mount --pid --uts --ipc "${@:2}"; }
on() { enter "$1" --net "${environment[@]}" "${@:2}"; }            # MACHINE COMMAND...
apt_on() { enter "$1" "${environment[@]}" apt-get -qy "${@:2}"; } # MACHINE WORD...: only apt has this machine's network
