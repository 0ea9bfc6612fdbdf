"""Command-line flags of `mesos-py agent`."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Final

from agent.api.http.flags import HttpFlags
from agent.containers.docker.flags import DockerFlags
from agent.containers.images.flags import ImageFlags
from agent.devices.flags import DeviceFlags
from agent.health.flags import HealthFlags
from agent.isolation.network.addresses import check_range
from agent.sandboxes.flags import SandboxFlags
from agent.security import AgentSecurityFlags
from mesos_py.config import flags
from mesos_py.config.flags import at_least, between, flag
from mesos_py.telemetry import logs

ENV_PREFIX: Final = "MESOS_PY_AGENT_"
# The isolator name that `with_default_limits` replaces at start-up.
AUTO: Final = "auto"


def _check_sample_interval(seconds: float) -> None:
    if seconds != 0 and not 0.01 <= seconds <= 3600:
        raise ValueError("must be 0 or from 10ms to 1h")


@dataclass(frozen=True)
class AgentFlags(
    DeviceFlags, DockerFlags, ImageFlags, HealthFlags, SandboxFlags, HttpFlags, AgentSecurityFlags
):
    """The agent's full configuration, with one field per flag."""

    master: str = flag(
        flags.REQUIRED,
        kind=flags.text,
        check=flags.not_empty,
        secret=True,
        help=(
            "Master address: HOST:PORT, a comma-separated list of them, or the ZooKeeper URL "
            "used for leader election, zk://[user:pass@]h1:p1,h2:p2/path"
        ),
    )
    zk_session_timeout_s: float = flag(
        10.0,
        kind=flags.duration_s,
        check=between(1, 120),
        group="Master connection",
        help="ZooKeeper session timeout for following the leader",
    )
    work_dir: Path = flag(
        flags.REQUIRED,
        kind=flags.path,
        help="Directory for sandboxes, volumes and the checkpoint; each agent needs its own",
    )
    ip: str = flag(
        "127.0.0.1",
        kind=flags.text,
        check=flags.not_empty,
        group="Network",
        help="Address to listen on; the master must be able to reach it",
    )
    port: int = flag(
        5061,
        kind=flags.port_number,
        group="Network",
        help="gRPC port that the master connects to; 0 picks a free port",
    )
    advertise_ip: str | None = flag(
        None,
        kind=flags.text,
        group="Network",
        help=(
            "IP address to advertise to the master, for use behind NAT or when ip is 0.0.0.0 "
            "(default: ip)"
        ),
    )
    advertise_port: int | None = flag(
        None,
        kind=flags.port_number,
        group="Network",
        help="gRPC port to advertise to the master (default: port)",
    )
    hostname: str | None = flag(
        None,
        kind=flags.text,
        group="Network",
        help="Hostname to advertise (default: the system hostname)",
    )
    port_file: Path | None = flag(
        None,
        kind=flags.path,
        group="Network",
        help="File to write the gRPC port to once the agent has registered",
    )
    usage_sample_interval_s: float = flag(
        5.0,
        kind=flags.duration_s,
        check=_check_sample_interval,
        group="Resources",
        help=(
            "Interval between measurements of the containers' CPU and memory use, which "
            "the web console shows; 0 turns them off"
        ),
    )
    network_sample_interval_s: float = flag(
        2.0,
        kind=flags.duration_s,
        check=_check_sample_interval,
        group="Network",
        help=(
            "Interval between measurements of the host's network throughput, which "
            "shared-state schedulers see; 0 turns them off"
        ),
    )
    network_interface: str | None = flag(
        None,
        kind=flags.text,
        group="Network",
        help=(
            "Interface whose throughput is measured (default: the one that has advertise_ip or "
            "ip, or else the IPv4 default route)"
        ),
    )
    network_speed: float | None = flag(
        None,
        kind=flags.number,
        check=at_least(0),
        group="Network",
        help=(
            "Link speed of the measured interface in Mbit/s; 0 means unknown (default: the "
            "speed that the kernel reports)"
        ),
    )
    resources: str = flag(
        "",
        kind=flags.text,
        group="Resources",
        help=(
            "Resources to offer, as cpus:4;cpus(role):2;ports:[31000-31099] or JSON; "
            "standard resources that are omitted are detected"
        ),
    )
    attributes: str = flag(
        "",
        kind=flags.text,
        group="Resources",
        help="Attributes to include in offers, as rack:r1;zones:{a,b}",
    )
    default_role: str = flag(
        "*",
        kind=flags.text,
        check=flags.not_empty,
        group="Resources",
        help="Role that detected resources, and resources given without a role, are reserved for",
    )
    domain: str | None = flag(
        None,
        kind=flags.text,
        group="Resources",
        help="Fault domain for offers and offer constraints, as JSON:"
        ' {"fault_domain":{"region":{"name":"r"},"zone":{"name":"z"}}}',
    )
    switch_user: bool = flag(
        True,
        kind=flags.boolean,
        group="Tasks and executors",
        help="Run tasks as the user set by the task or framework; if false, as the agent's user",
    )
    isolation: tuple[str, ...] = flag(
        (AUTO,),
        kind=flags.text_list,
        group="Isolation",
        help=(
            "Comma-separated isolators that enforce resource limits on tasks; auto is cgroups for "
            "root if the host allows it, and otherwise posix, which enforces nothing"
        ),
    )
    cgroups_root: str = flag(
        "mesos_py",
        kind=flags.text,
        check=flags.not_empty,
        group="Isolation",
        help=(
            "Parent cgroup of the agent's cgroups, relative to each hierarchy's root; on "
            "cgroup v2, relative to the agent's delegated cgroup unless it starts with a "
            "slash"
        ),
    )
    cgroups_enable_cfs: bool = flag(
        False,
        kind=flags.boolean,
        group="Isolation",
        help="Enforce hard CPU limits (CFS quota) in addition to shares (cgroups, docker)",
    )
    cgroups_service_precedence: bool = flag(
        True,
        kind=flags.boolean,
        group="Isolation",
        help="Run services before batch work while they stay within their cpus (cgroups, docker)",
    )
    cgroups_limit_swap: bool = flag(
        False,
        kind=flags.boolean,
        group="Isolation",
        help="Count swap towards the memory limit (cgroups)",
    )
    cgroups_pids_limit: int | None = flag(
        None,
        kind=flags.integer,
        check=at_least(0),
        group="Isolation",
        help=(
            "Maximum number of processes and threads per container; 0 is unlimited (cgroups, "
            "docker) (default: with --isolation auto, 512 per core and at least 4096; otherwise 0)"
        ),
    )
    cgroups_io_max: str = flag(
        "",
        kind=flags.text,
        group="Isolation",
        help=(
            "Disk I/O limits per container, as '8:0 rbps=1048576 wiops=100; * wbps=2097152', "
            "where * is the work directory's disk (cgroups)"
        ),
    )
    container_disk_watch_interval_s: float = flag(
        15.0,
        kind=flags.duration_s,
        check=between(0.01, 86400),
        group="Isolation",
        help=(
            "Interval between disk usage checks with --isolation disk; a container near its "
            "quota is checked ten times as often"
        ),
    )
    network_range: str = flag(
        "10.213.0.0/16",
        kind=flags.text,
        check=check_range,
        group="Isolation",
        help=(
            "IP range (CIDR) for containers with --isolation network; agents on the same "
            "host need different ranges"
        ),
    )
    enforce_container_disk_quota: bool = flag(
        False,
        kind=flags.boolean,
        group="Isolation",
        help="Kill containers that exceed their disk quota and, when the disk is nearly full, "
        "those of the user who is furthest above its allocation",
    )
    container_disk_default_quota_bytes: int = flag(
        0,
        kind=flags.size_bytes,
        group="Isolation",
        help="Disk quota of containers that have no disk resource; 0 means none",
    )
    service_forwarding: str = flag(
        "auto",
        kind=flags.choice("auto", "proxy", "off"),
        group="Tasks and executors",
        help=(
            "How to forward the addresses of services: auto uses nftables if it can, and else a "
            "proxy in the agent; with off, endpoint() returns one instance"
        ),
    )
    private_loopback: bool = flag(
        True,
        kind=flags.boolean,
        group="Tasks and executors",
        help=(
            "Let only a task's user and root connect to the TCP servers that the task binds to a "
            "loopback address. Needs root and nftables"
        ),
    )
    nested_containers: str = flag(
        "own-user",
        kind=flags.choice("off", "own-user", "any-user"),
        group="Tasks and executors",
        help=(
            "Nested containers that API clients may launch: none, only as the parent "
            "container's user, or as any user including root"
        ),
    )
    executor_registration_timeout_s: float = flag(
        60.0,
        kind=flags.duration_s,
        check=at_least(0.01),
        group="Tasks and executors",
        help="Time for a custom executor to register before it is killed",
    )
    executor_shutdown_grace_period_s: float = flag(
        5.0,
        kind=flags.duration_s,
        check=at_least(0),
        group="Tasks and executors",
        help="Time for tasks and executors to shut down before they are killed",
    )
    tasks_on_exit: str = flag(
        "keep",
        kind=flags.choice("keep", "end"),
        group="Recovery",
        help=(
            "Whether tasks keep running for the next agent to recover (keep) or are killed "
            "(end) when the agent gets SIGTERM or crashes; SIGINT and SIGUSR1 always kill "
            "them"
        ),
    )
    recover: str = flag(
        "reconnect",
        kind=flags.choice("reconnect", "cleanup", "forget", "rollback"),
        group="Recovery",
        help=(
            "How to handle tasks from a previous run: reconnect recovers them; cleanup kills "
            "them, discards the agent id and exits; forget also discards reservations; "
            "rollback restores the checkpoint from before the last upgrade and exits"
        ),
    )
    recovery_timeout_s: float = flag(
        900.0,
        kind=flags.duration_s,
        check=at_least(0),
        group="Recovery",
        help="How long tasks keep running without an agent before they are killed",
    )
    executor_reregistration_timeout_s: float = flag(
        10.0,
        kind=flags.duration_s,
        check=at_least(0.01),
        group="Recovery",
        help="Time for an executor to re-register after an agent restart before it is killed",
    )
    registration_backoff_s: float = flag(
        1.0,
        kind=flags.duration_s,
        check=between(0.01, 3600),
        group="Master connection",
        help="Initial delay between registration attempts; doubles after each failure",
    )
    max_completed_executors: int = flag(
        1000,
        kind=flags.integer,
        check=at_least(0),
        group="Tasks and executors",
        help="Maximum number of completed tasks to keep in memory; does not affect their sandboxes",
    )
    history_max_size_bytes: int = flag(
        512 * 1024 * 1024,
        kind=flags.size_bytes,
        check=at_least(1024 * 1024),
        group="Tasks and executors",
        help="Maximum size of the task history from which a new leader completes its own",
    )
    log_level: str = flag(
        "info",
        kind=flags.choice(*logs.LEVELS),
        group="Logging",
        help="Minimum level of log messages",
    )
    log_format: str = flag(
        "text", kind=flags.choice(*logs.FORMATS), group="Logging", help="Format of log messages"
    )
