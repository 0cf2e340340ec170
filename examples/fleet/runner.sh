#!/bin/sh
# Restart without the variable: after `unset`, tasks could still read it in /proc.
[ -z "$MESH_TICKET" ] || exec env -u MESH_TICKET sh "$0" "$@" <<END
$MESH_TICKET
END
MESH_HOME=$(mktemp -d) && export MESH_HOME || exit
trap 'mesh leave --yes --timeout 5 2>/dev/null || mesh down; rm -rf "$MESH_HOME"' EXIT
trap 'exit 143' TERM INT
mesh join - --listen :0 || exit
exec </dev/null
mesh work --until-empty "$@" &
trap 'kill $!; wait $!; exit $?' TERM INT
wait $!
