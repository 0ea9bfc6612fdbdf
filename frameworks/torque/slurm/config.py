"""Generation of slurm.conf files and node start-up scripts."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from frameworks.torque.core.records import Size

# A huge node that never starts. Without it, Slurm rejects jobs larger than the current nodes.
PLACEHOLDER_NODE: Final = "room"
# An address where nothing listens.
PLACEHOLDER_ADDRESS: Final = "127.255.255.254"
PLACEHOLDER_CPUS: Final = 32_768
PLACEHOLDER_MEM_MB: Final = 1_000_000_000
# CPUs of each hidden placeholder. Slurm's scheduling time grows with their total.
_FUTURE_CPUS: Final = 1024
PLUGINS: Final = "optional spank_pbs.so\n"
# The sandbox is bind-mounted here because socket paths are limited to 108 bytes and jobs of all
# users need access. This empty mount point exists in every /proc.
SANDBOX_MOUNT: Final = "/proc/fs/nfsd"

# Jobs detach from slurmd and survive its exit, so each node gets a PID namespace that dies with its
# init process. Mounts propagate from the host into the node, but not back.
_UNSHARE: Final = (
    *("unshare", "--pid", "--fork", "--kill-child"),
    *("--mount", "--propagation=slave", "--mount-proc"),
)
# The start of the init script, which writes the configuration from its environment. slurmd always
# loads a cgroup plug-in, and the v2 one fails in a PID namespace. It can be disabled from 24.05.
# Before that, the v1 plug-in does nothing unless another plug-in uses it, even on a v2 host.
_START: Final = f"""set -eu
chmod o+x .
mount --bind . {SANDBOX_MOUNT}
mkdir -p spool
printf '%s' "$NODE_CONF" > slurm.conf
printf '%s' "$NODE_PLUGINS" > plugstack.conf
case $(slurmd -V) in *" 22."* | *" 23."*) cgroups=cgroup/v1 ;; *) cgroups=disabled ;; esac
echo "CgroupPlugin=$cgroups" > cgroup.conf
chmod 644 slurm.conf plugstack.conf cgroup.conf
unset NODE_CONF NODE_PLUGINS
"""
# srun within a job must listen on all addresses, so jobs get a separate configuration.
_JOB_CONFIG: Final = f"""sed '/^CommunicationParameters=/d' slurm.conf > jobs.conf
printf '#!/bin/sh\\necho "export SLURM_CONF={SANDBOX_MOUNT}/jobs.conf"\\n' > prolog
chmod 644 jobs.conf
chmod 755 prolog
"""
# As PID 1, the shell reaps orphans and forwards SIGTERM to slurmd.
_SERVE: Final = """slurmd "$@" &
daemon=$!
code=0
trap 'kill "$daemon"' TERM
while kill -0 "$daemon" 2>/dev/null; do
    code=0
    wait "$daemon" || code=$?
done
exit "$code"
"""


@dataclass(frozen=True, slots=True)
class Settings:
    """The inputs for slurm.conf.

    Attributes:
        cluster: The Slurm cluster name.
        hostname: This machine's short host name, by which slurmctld identifies itself.
        address, port: Where nodes and users reach slurmctld.
        node_port: The port of every slurmd that does not have its own.
        munge_socket: The socket of munged.
        user: The user that runs the daemons.
        directory: The state directory of slurmctld.
        job_mem_mb: The default memory per CPU.
        max_nodes: The value of MaxNodeCount.
    """

    cluster: str
    hostname: str
    address: str
    port: int
    node_port: int
    munge_socket: str
    user: str
    directory: str
    job_mem_mb: int
    max_nodes: int


def server_text(settings: Settings, future_nodes: int, *, confined: bool = False) -> str:
    """Render slurm.conf for slurmctld and client commands.

    Args:
        future_nodes: The number of additional placeholder nodes, which sinfo does not show.
        confined: Whether slurmctld listens only on `settings.address`. If so, start slurmctld with
            the command prefix from `with_hostname`.
    """
    lines = _common(settings, settings.directory)
    if confined:
        lines["SlurmctldHost"] = f"{address_to_int(settings.address)}({settings.address})"
        lines["CommunicationParameters"] = "NoCtldInAddrAny"
    if future_nodes:
        size = size_parameters(Size(_FUTURE_CPUS, PLACEHOLDER_MEM_MB))
        lines["MaxNodeCount"] = str(settings.max_nodes + future_nodes)
        cores = f"Sockets=1 CoresPerSocket={_FUTURE_CPUS}"
        lines["NodeName"] = f"{PLACEHOLDER_NODE}[1-{future_nodes}] {size} {cores} State=FUTURE"
    return _lines(lines)


def node_text(settings: Settings, name: str, size: Size, address: str) -> str:
    """Render slurm.conf for one slurmd.

    With an `address`, the node is declared in the file and listens only there. Otherwise it
    registers dynamically.
    """
    lines = _common(settings, SANDBOX_MOUNT)
    if address:
        lines["CommunicationParameters"] = "NoInAddrAny"
        lines["NodeName"] = f"{name} {size_parameters(size)} NodeAddr={address}"
        lines["TaskProlog"] = f"{SANDBOX_MOUNT}/prolog"
    return _lines(lines)


def size_parameters(size: Size) -> str:
    """Format a node size as Slurm node parameters."""
    return f"CPUs={size.cpus} RealMemory={size.mem_mb}"


def node_script(name: str, address: str, parameters: str) -> tuple[str, ...]:
    """Return the node's task command, which needs NODE_CONF and NODE_PLUGINS set.

    With `parameters`, the node registers dynamically. Otherwise NODE_CONF must declare it.
    """
    unshare: tuple[str, ...] = _UNSHARE
    script = _START
    slurmd = ("slurmd", "-D", "-f", f"{SANDBOX_MOUNT}/slurm.conf", "-N", name)
    if address:
        # Nodes need distinct host names, and a declared slurmd binds to the address of its name.
        # The address as an integer is such a name, and resolves without DNS.
        unshare += ("--uts",)
        script += f"hostname {address_to_int(address)}\n"
    if parameters:
        return (*unshare, "/bin/sh", "-c", script + _SERVE, *slurmd, "-Z", "--conf", parameters)
    return (*unshare, "/bin/sh", "-c", script + _JOB_CONFIG + _SERVE, *slurmd)


def with_hostname(address: str) -> tuple[str, ...]:
    """Return a command prefix that sets a private host name, which resolves to `address`.

    Slurm daemons have no option for the bind address. They listen either on all addresses or on the
    address of their host name.
    """
    script = f'hostname {address_to_int(address)} && exec "$@"'
    return ("unshare", "--uts", "/bin/sh", "-c", script, "sh")


def address_to_int(address: str) -> int:
    """Convert a dotted IPv4 address to an integer."""
    number = 0
    for part in address.split("."):
        number = number * 256 + int(part)
    return number


def loopback_address(number: int) -> str:
    """Map a node number to a loopback address. Addresses repeat after 2**22 nodes."""
    number %= 2**22
    return f"127.{64 + (number >> 16)}.{(number >> 8) & 255}.{number & 255}"


def _common(settings: Settings, directory: str) -> dict[str, str]:
    return {
        "ClusterName": settings.cluster,
        "SlurmctldHost": f"{settings.hostname}({settings.address})",
        "SlurmctldPort": str(settings.port),
        "SlurmdPort": str(settings.node_port),
        "SlurmUser": settings.user,
        "SlurmdUser": settings.user,
        "AuthType": "auth/munge",
        "CredType": "cred/munge",
        # cred_expire also determines how long a requeued job waits before it restarts.
        "AuthInfo": f"socket={settings.munge_socket},cred_expire=20",
        "StateSaveLocation": f"{directory}/state",
        "SlurmctldPidFile": f"{directory}/slurmctld.pid",
        "SlurmctldLogFile": f"{directory}/slurmctld.log",
        "SlurmdSpoolDir": f"{directory}/spool",
        "SlurmdPidFile": f"{directory}/slurmd.pid",
        "SlurmdLogFile": f"{directory}/slurmd.log",
        "PlugStackConfig": f"{directory}/plugstack.conf",
        # The agent provides isolation, so Slurm must not manage cgroups.
        "ProctrackType": "proctrack/linuxproc",
        "TaskPlugin": "task/none",
        # Kill a job that exceeds its memory before the agent kills the whole node.
        "JobAcctGatherType": "jobacct_gather/linux",
        "JobAcctGatherParams": "OverMemoryKill",
        "JobAcctGatherFrequency": "task=5",
        "MpiDefault": "none",
        "SelectType": "select/cons_tres",
        "SelectTypeParameters": "CR_Core_Memory",
        "DefMemPerCPU": str(settings.job_mem_mb),
        # Trust the configured node size even if the machine has fewer cores.
        "SlurmdParameters": "config_overrides",
        "DebugFlags": "NO_CONF_HASH",
        "MaxNodeCount": str(settings.max_nodes),
        # Disable message forwarding through nodes, since they can disappear at any time.
        "TreeWidth": "65533",
        "ReturnToService": "2",
        "JobRequeue": "1",
        # Schedule often, because a new node does not always trigger a scheduling pass.
        "SchedulerParameters": "sched_interval=2,bf_interval=2,batch_sched_delay=1",
        "MailProg": "/bin/true",
        "PartitionName": "batch Default=YES Nodes=ALL MaxTime=INFINITE State=UP",
    }


def _lines(values: dict[str, str]) -> str:
    return "".join(f"{key}={value}\n" for key, value in values.items())
