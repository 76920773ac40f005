#!/usr/bin/env bash
# Builds a tar file and a Debian package from the binary and the files in scripts/package.
set -euo pipefail
umask 022

usage() {
    cat <<'END'
usage: scripts/package.sh [--tar] [DIR]

Writes hypertide-VERSION-linux-MACHINE.tar.gz and hypertide_VERSION_ARCHITECTURE.deb to DIR, by default target/package.

  --tar  builds only the tar file, for systems without dpkg-dev

HYPERTIDE_BIN names a binary to use instead of building one.
END
}

builds_debian=yes
case "${1:-}" in
--tar) builds_debian=no && shift ;;
--help | -h) usage && exit ;;
esac
[[ $# -le 1 && ${1:-} != -* ]] || { usage >&2 && exit 2; }
if [ $builds_debian = yes ] && ! command -v dpkg-shlibdeps >/dev/null; then
    echo 'the Debian package needs dpkg-dev: install it, or use --tar' >&2
    exit 2
fi

root=$(realpath "$(dirname "$0")/..")
target=$(cd "$root" && realpath -m "${CARGO_TARGET_DIR:-target}")
files=$root/scripts/package
out=$(realpath -m "${1:-$target/package}")
binary=$(realpath -m "${HYPERTIDE_BIN:-$target/dist/hypertide}")
[ -n "${HYPERTIDE_BIN:-}" ] || (cd "$root" && cargo build --locked --profile dist --bin hypertide)
version=$("$binary" --version | cut -d ' ' -f 2)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Writes bin, lib and share below PREFIX, and etc below TOP. Debian has its own directory for completions of zsh.
lay_out() {
    local top=$1 prefix=$2 zsh=$3 share=$2/share
    install -D --strip "$binary" "$prefix/bin/hypertide"
    install -D -m 644 -t "$prefix/lib/systemd/system" "$files/hypertide@.service"
    install -D -m 644 -t "$top/etc/hypertide" "$files"/{access,data}.toml
    install -D -m 644 -t "$share/hypertide" "$files/alerts.yml"
    install -D -m 644 "$root/LICENSE" "$share/doc/hypertide/copyright"
    cp -R "$root"/{README.md,CONTRIBUTING.md,SECURITY.md,docs} "$share/doc/hypertide"
    mkdir -p "$share"/{bash-completion/completions,zsh/"$zsh",fish/vendor_completions.d}
    "$binary" completions bash >"$share/bash-completion/completions/hypertide"
    "$binary" completions zsh >"$share/zsh/$zsh/_hypertide"
    "$binary" completions fish >"$share/fish/vendor_completions.d/hypertide.fish"
    "$binary" man "$share/man/man1"
    gzip -9n "$share"/man/man1/*
    chmod -R a+rX "$top"
}

build_tar() {
    local name
    name=hypertide-$version-linux-$(uname -m)
    lay_out "$work/$name" "$work/$name" site-functions
    install -t "$work/$name" "$files/install.sh" "$files/debian/postinst"
    tar -C "$work" --owner 0 --group 0 --sort name -czf "$out/$name.tar.gz" "$name"
    echo "$out/$name.tar.gz"
}

build_debian() {
    local top=$work/debian/hypertide architecture libraries
    architecture=$(dpkg --print-architecture)
    lay_out "$top" "$top/usr" vendor-completions
    install -D -t "$top/DEBIAN" "$files"/debian/*
    touch "$work/debian/control"
    libraries=$(cd "$work" && dpkg-shlibdeps -O "$top/usr/bin/hypertide")
    (cd "$top" && find etc -type f -printf '/%p\n' >DEBIAN/conffiles && find usr -type f -exec md5sum {} + >DEBIAN/md5sums)
    cat >"$top/DEBIAN/control" <<END
Package: hypertide
Version: $version
Architecture: $architecture
Maintainer: ${DEBFULLNAME:-Hypertide}${DEBEMAIL:+ <$DEBEMAIL>}
Installed-Size: $(du -sk "$top" | cut -f 1)
Depends: ${libraries#shlibs:Depends=}, passwd
Suggests: postgresql-client
Section: database
Priority: optional
Description: distributed time-series SQL database
 Hypertide spreads time series over several machines, keeps replicas of them,
 and answers SQL over the PostgreSQL protocol and Flight SQL.
 .
 This is $("$binary" --version).
END
    dpkg-deb --root-owner-group -Zgzip -z6 --build "$top" "$out" >/dev/null
    echo "$out/hypertide_${version}_$architecture.deb"
}

mkdir -p "$out"
build_tar
[ $builds_debian = no ] || build_debian
