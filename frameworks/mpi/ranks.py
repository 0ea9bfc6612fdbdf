"""Shell wrappers that report when each rank starts and how it exits.

Launchers do not report rank exits, and Hydra hangs if a rank exits before MPI_Init. Each rank
therefore runs under a short `sh` script, which works on any agent or image. The script reports on
the rank's stderr, the only channel that is available wherever MPI works.

MPI_Finalize is detected on PMI_FD, the connection to the process manager. The manager closes it
only when the rank finalizes, so a later read either returns end of file or blocks.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Sequence
from typing import Final

from frameworks.mpi.core.job import WRAPPER_KILLED

# $0 is the report token, $1 the working directory and $2 the launcher's address in /proc/net/route
# format. The script pins UCX, libfabric and Open MPI to the interface that routes to the launcher,
# since they might otherwise pick one that other hosts cannot reach.
_RANK_SCRIPT: Final = """\
token=$0 dir=$1 launcher=$2
shift 2
rank=${PMI_RANK:-${OMPI_COMM_WORLD_RANK:-${PMIX_RANK:-}}}
report() { printf '%s%s %s\\n' "$token" "$rank" "$*" >&2; }
if ! cd "${dir:-${MESOS_SANDBOX:-.}}"; then report end 126; exit 126; fi
device='' best=0
if [ -z "$(ls /sys/class/infiniband 2>/dev/null)" ] && [ -r /proc/net/route ]; then
    while read -r name to _ _ _ _ _ mask _; do
        [ "$mask" = Mask ] && continue
        [ $((0x$launcher & 0x$mask)) -eq $((0x$to)) ] || continue
        [ $((0x$mask & best)) -eq "$best" ] || continue
        device=$name best=$((0x$mask))
    done </proc/net/route
    case $launcher in *7F) device=lo ;; esac
fi
if [ -n "$device" ]; then
    : "${UCX_NET_DEVICES:=$device}" "${FI_TCP_IFACE:=$device}" "${FI_SOCKETS_IFACE:=$device}"
    : "${OMPI_MCA_btl_tcp_if_include:=$device}"
    export UCX_NET_DEVICES FI_TCP_IFACE FI_SOCKETS_IFACE OMPI_MCA_btl_tcp_if_include
fi
# Agents on one machine would get the same Open MPI shared memory file names. Files in the
# sandbox are unique and always cleaned up.
: "${OMPI_MCA_btl_vader_backing_directory:=${MESOS_SANDBOX:-$PWD}}"
export OMPI_MCA_btl_vader_backing_directory
report start
pid_file=${MESOS_SANDBOX:-.}/.ranks/$rank
echo $$ 2>/dev/null >"$pid_file"
# Only rank 0 gets stdin. Hydra gives the others a pipe that never closes.
[ "$rank" = 0 ] || exec </dev/null
"$@"
code=$?
report end "$code"
if [ -n "$PMI_FD" ]; then
    with=sh
    # Not every sh supports two-digit file descriptors.
    [ ${#PMI_FD} -gt 1 ] && command -v bash >/dev/null && with=bash
    $with -c 'timeout 1 dd bs=1 count=1 <&"$0"' "$PMI_FD" >/dev/null 2>&1
    case $? in 0) report left yes ;; 124 | 143) report left no ;; esac
fi
rm -f "$pid_file"
exit "$code"
"""

# Runs a proxy and polls the pid files of its rank wrappers. A killed wrapper cannot report its own
# death, so a missing or zombie wrapper fails the task.
_PROXY_SCRIPT: Final = """\
mkdir -p .ranks
%s </dev/null &
proxy=$!
(
    while sleep 2 && kill -0 "$proxy"; do
        for pid_file in .ranks/*; do
            read -r wrapper <"$pid_file" || continue
            read -r _ _ state _ <"/proc/$wrapper/stat" && [ "$state" != Z ] && continue
            [ -e "$pid_file" ] && : >vanished && kill -9 "$proxy"
        done
    done
) >/dev/null 2>&1 &
monitor=$!
wait "$proxy"
code=$?
kill "$monitor" 2>/dev/null
[ -e vanished ] && exit %d
exit "$code"
"""


def wrap_rank(program: Sequence[str], *, token: bytes, directory: str, launcher: str) -> list[str]:
    """Return a command that runs `program` under the reporting wrapper.

    Args:
        token: The prefix of report lines.
        directory: The working directory, or "" for the sandbox.
        launcher: The launcher's IPv4 address, reachable from all hosts.
    """
    routed = route_hex(launcher)
    return ["sh", "-c", _RANK_SCRIPT, token.decode("ascii"), directory, routed, *program]


def route_hex(address: str) -> str:
    """Format an IPv4 address as little-endian hex, as in /proc/net/route."""
    return ipaddress.IPv4Address(address).packed[::-1].hex().upper()


def wrap_proxy(proxy: str) -> str:
    """Return a task command that runs `proxy` and exits with `WRAPPER_KILLED` if a wrapper dies."""
    return _PROXY_SCRIPT % (proxy, WRAPPER_KILLED)
