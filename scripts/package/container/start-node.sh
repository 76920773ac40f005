#!/bin/sh
# usage: start-node NAME [OTHER...]
#
# Runs the node NAME (a1, a2, ... or d1, d2, ...) of a secured cluster, which others reach under that name. The node a1 creates
# the cluster, and leaves a token for each OTHER node in the shared directory /tokens.
set -eu
name=$1
shift
token=/tokens/$name

write_tokens() {
    for other in "$@"; do
        [ ! -e "/tokens/$other" ] || continue
        hypertide token create >"/tokens/$other.new"
        mv "/tokens/$other.new" "/tokens/$other"
    done
}

if [ "$name" = a1 ]; then
    if [ ! -d "$HYPERTIDE_DIR/tls" ]; then
        hypertide init --dir "$HYPERTIDE_DIR" --host a1 --host localhost --host 127.0.0.1
    fi
    write_tokens "$@" &
elif [ ! -d "$HYPERTIDE_DIR/tls" ]; then
    for _ in $(seq 120); do
        [ -e "$token" ] || sleep 1
    done
    HYPERTIDE_JOIN=$(cat "$token")
    export HYPERTIDE_JOIN
fi

case $name in
a*) exec hypertide access --id "${name#a}" --host 0.0.0.0 --advertise "$name" ;;
*) exec hypertide data --name "$name" --host 0.0.0.0 --advertise "$name" ;;
esac
