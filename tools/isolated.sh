#!/bin/sh
# Run a command in a private network namespace, so that parallel tests cannot collide on a port.
# Fails if the system does not allow one.
#
#   tools/isolated.sh COMMAND [ARGUMENT]...
set -eu

# Slurm and MPI need a local address outside 127.0.0.0/8. This one is reserved for documentation.
configure='(PATH=$PATH:/usr/sbin:/sbin; ip link set lo up && ip address add 203.0.113.1/32 dev lo) && exec "$@"'

if [ "$(id -u)" -eq 0 ]; then
    exec unshare --net sh -c "$configure" sh "$@"
fi
# Other users need a user namespace. Drop its capabilities again so that permission checks still apply.
exec unshare --map-current-user --keep-caps --net sh -c "$configure" sh \
    setpriv --inh-caps=-all --ambient-caps=-all "$@"
