#!/bin/sh
# Installs the unpacked tar file into /usr/local. Keeps an existing configuration.
set -eu
cd "$(dirname "$0")"
[ "$(id -u)" = 0 ] || { echo 'run this as root' >&2 && exit 2; }

umask 022
cp -R --remove-destination bin lib share /usr/local
for file in etc/hypertide/*; do
    [ -e "/$file" ] || install -D -m 644 "$file" "/$file"
done
sh postinst configure
echo 'Installed. The next steps are in /usr/local/share/doc/hypertide/docs/operating/setup.md.'
