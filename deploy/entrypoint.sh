#!/bin/sh
# Daemons in a container listen on all interfaces, so they need an address to advertise. Default to
# the container's first IP address.
set -eu

if [ "${1:-}" = master ] || [ "${1:-}" = agent ]; then
    addresses=$(hostname -i)
    address=${addresses%% *}
    export MESOS_PY_MASTER_ADVERTISE_IP="${MESOS_PY_MASTER_ADVERTISE_IP:-$address}"
    export MESOS_PY_AGENT_ADVERTISE_IP="${MESOS_PY_AGENT_ADVERTISE_IP:-$address}"
fi
exec mesos-py "$@"
