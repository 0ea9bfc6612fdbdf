#!/bin/sh
# Run a command in a private network namespace, so that parallel tests cannot collide on a port.
# Fails if the system does not allow one.
#
#   tools/isolated.sh COMMAND [ARGUMENT]...
set -eu

# Slurm and Open MPI need an interface besides loopback. Both ends of this one stay in the namespace.
configure='(
    PATH=$PATH:/usr/sbin:/sbin
    ip link add test0 type veth peer name test1 &&
        ip address add 203.0.113.1/32 dev test0 &&
        for link in lo test0 test1; do ip link set "$link" up; done
) && exec "$@"'

if [ "$(id -u)" -eq 0 ]; then
    exec unshare --net sh -c "$configure" sh "$@"
fi
# Other users need a user namespace. Drop its capabilities again so that permission checks still apply.
exec unshare --map-current-user --keep-caps --net sh -c "$configure" sh \
    setpriv --inh-caps=-all --ambient-caps=-all "$@"
