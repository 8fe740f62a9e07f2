# Packs the files that deploy/portable/build has installed. The packages and their scripts match deploy/debian.
# Dependencies name libraries and files, because Red Hat and SUSE name their packages differently.

# Keep the installed files as they are.
%global __spec_install_pre %{___build_pre}
%global __os_install_post %{nil}
%global _build_id_links none
# Give the same bytes on every machine and at any time.
%global _buildhost kluis
%global use_source_date_epoch_as_buildtime 1
%global clamp_mtime_to_source_date_epoch 1
%global _binary_payload w9.gzdio
# Use SHA-256, because a FIPS policy refuses MD5.
%global _binary_filedigest_algorithm 8
%define _build_name_fmt %%{NAME}-%%{VERSION}-%%{RELEASE}.%%{ARCH}.rpm
%define _docdir_fmt %%{NAME}
%global _defaultlicensedir /usr/share/licenses
%global units /usr/lib/systemd/system
%global about kluis keeps secrets, keys and certificates in vaults that are mirrored to a\
paired region, with the semantics and the REST API of Azure Key Vault.

Name: kluis
Version: %{kluis_version}
Release: 1
Summary: Distributed vault for secrets, keys and certificates - command line
License: LicenseRef-see-LIBRARIES
Requires: libcurl.so.4()(64bit)

%description
%{about}

This package contains the command-line client and the manual.

%package -n kluisd
Summary: Distributed vault for secrets, keys and certificates - server
Requires: kluis >= %{version}, ca-certificates, libcurl.so.4()(64bit)
Requires(post): /usr/sbin/groupadd, /usr/sbin/useradd

%description -n kluisd
%{about}

This package contains the server and its systemd unit. Installing or
upgrading it never starts or restarts the node.

%package -n libkluis0
Summary: Distributed vault for secrets, keys and certificates - C library

%description -n libkluis0
%{about}

This package contains the shared client library.

%package -n libkluis-devel
Summary: Distributed vault for secrets, keys and certificates - development files
Requires: libkluis0 = %{version}-%{release}

%description -n libkluis-devel
%{about}

This package contains the headers, and files for pkg-config and CMake.

# No package owns /var/lib/kluis or /etc/kluis, so rpm never changes or deletes anything in them.
%post -n kluisd
set -e
getent group kluis >/dev/null || /usr/sbin/groupadd --system kluis
getent passwd kluis >/dev/null ||
    /usr/sbin/useradd --system --gid kluis --home-dir /var/lib/kluis --no-create-home --shell /usr/sbin/nologin kluis
[ -e /var/lib/kluis ] || install -d -o kluis -g kluis -m 0700 /var/lib/kluis
[ -e /etc/kluis ] || install -d -m 0755 /etc/kluis
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || true
    if systemctl --quiet is-active kluisd.service; then
        echo "kluisd still runs the previous version. Restart the nodes one at a time: see kluis-restart(1)."
    fi
fi
if [ ! -e /etc/kluis/kluisd.conf ]; then
    echo "kluisd needs /etc/kluis/kluisd.conf before it can start: see /usr/share/doc/kluis."
fi

# $1 counts the versions that remain, so it is 0 for a removal and 1 for an upgrade.
%preun -n kluisd
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then
    systemctl disable --now kluisd.service || true
fi

%postun -n kluisd
if [ "$1" = 0 ]; then
    [ ! -d /run/systemd/system ] || systemctl daemon-reload || true
    echo "kluisd: /var/lib/kluis, /etc/kluis and the user kluis stay in place. Delete them when they are no longer needed."
fi

%post
[ ! -d /run/systemd/system ] || systemctl daemon-reload || true

%preun
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then
    systemctl disable --now kluis-archive.service kluis-cluster-backup.timer || true
fi

%postun
[ ! -d /run/systemd/system ] || systemctl daemon-reload || true

%post -n libkluis0 -p /sbin/ldconfig

%postun -n libkluis0 -p /sbin/ldconfig

%files
%license licenses/*
/usr/bin/*
%exclude /usr/bin/kluisd
%exclude /usr/bin/kluis-install-node
%{units}/kluis-*
/usr/share/bash-completion/completions/kluis
/usr/share/fish/vendor_completions.d/kluis.fish
/usr/share/zsh/site-functions/_kluis
/usr/share/man/man1/*
/usr/share/doc/kluis

%files -n kluisd
%license licenses/*
/usr/bin/kluisd
/usr/bin/kluis-install-node
%{units}/kluisd.service
/usr/share/man/man8/*

%files -n libkluis0
%license licenses/*
/usr/lib64/libkluis.so.*

%files -n libkluis-devel
/usr/include/*
/usr/lib64/libkluis.so
/usr/lib64/cmake/kluis
/usr/lib64/pkgconfig/kluis.pc
/usr/share/man/man3/*
