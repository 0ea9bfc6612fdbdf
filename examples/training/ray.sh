#!/bin/sh
# Start one Ray node per gang member, and run a driver on the head once all nodes have joined.
# See docs/reference/jobs/gangs.md.
#
#   mesos-py run --until-leader-exits -n NODES --mem 2GB --secret-env RAY_AUTH_TOKEN ./ray.sh COMMAND...
set -eu

: "${1:?name the driver command}"
: "${RAY_AUTH_TOKEN:?pass a shared token with --secret-env}"
: "${MESOS_PY_LEADER_PORT:?use mesos-py run --until-leader-exits}"
export RAY_AUTH_MODE=token RAY_USAGE_STATS_ENABLED=0

address_of() {
    python3 -c 'import socket, sys; print(socket.gethostbyname(sys.argv[1]))' "$1"
}
own_ip=$(address_of "$MESOS_PY_HOST")
head=$(address_of "$MESOS_PY_LEADER_HOST"):$MESOS_PY_LEADER_PORT

# Without this file, Ray queries cloud metadata services even if usage statistics are off.
export HOME="$MESOS_SANDBOX"
echo '{}' > "$HOME/ray_bootstrap_config.yaml"

# Each node needs its own directory, and the sandbox's real path is too long for Unix sockets.
exec 9< "$MESOS_SANDBOX"
export RAY_TMPDIR=/proc/$$/fd/9

# By default, Ray claims the whole machine, and fixed ports that two nodes on one agent would share.
start_node() {
    bytes=$((${MESOS_TASK_MEM%.*} * 1024 * 1024))
    store=$((bytes / 4))
    gpus=$(echo "${CUDA_VISIBLE_DEVICES:-}" | awk -F, '{ print NF }')
    ray start --node-ip-address "$own_ip" --num-cpus "${MESOS_TASK_CPUS%.*}" --num-gpus "$gpus" \
        --memory $((bytes - store)) --object-store-memory "$store" --temp-dir "$RAY_TMPDIR/ray" \
        --min-worker-port 0 --max-worker-port 0 --dashboard-agent-listen-port 0 "$@" >&2
}

if [ "$MESOS_PY_INSTANCE" != 0 ]; then
    start_node --address "$head" --block
    exit
fi

start_node --head --port "$MESOS_PY_LEADER_PORT" --include-dashboard false
export RAY_ADDRESS="$head"
python3 -c '
import os, time, ray
ray.init(logging_level="error")
while sum(node["Alive"] for node in ray.nodes()) < int(os.environ["MESOS_PY_INSTANCES"]):
    time.sleep(0.2)
'
exec "$@"
