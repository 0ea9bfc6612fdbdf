#!/bin/sh
# Run torchrun as one node of a gang. See docs/reference/jobs/gangs.md.
#
#   mesos-py run --per-agent 1 -n NODES ./torchrun.sh --nproc-per-node N SCRIPT [ARGUMENT]...
set -eu

exec torchrun --nnodes "$MESOS_PY_INSTANCES" --node-rank "$MESOS_PY_INSTANCE" \
    --master-addr "$MESOS_PY_LEADER_HOST" \
    --master-port "${MESOS_PY_LEADER_PORT:?use mesos-py run --together}" "$@"
