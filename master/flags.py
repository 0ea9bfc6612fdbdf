"""The flags of `mesos-py master` and their conversion to core options."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Final

from master.allocation_flags import AllocationFlags, first_offer_timeout_s
from master.api.frontend.flags import FrontEndFlags
from master.backup.flags import BackupFlags
from master.core.state.cluster import Options
from master.relay.flags import RelayFlags
from master.security import MasterSecurityFlags, realms_of
from master.transaction_flags import TransactionFlags, limits_of
from master.uploads.flags import UploadFlags
from mesos_py.base.ids import check_role
from mesos_py.base.master_address import MASTER_PORT
from mesos_py.config import flags as config
from mesos_py.config.flags import at_least, between, flag
from mesos_py.errors import InvalidValue
from mesos_py.security.guard import Realm
from mesos_py.transport import rpc

ENV_PREFIX: Final = "MESOS_PY_MASTER_"


@dataclass(frozen=True)
class MasterFlags(
    RelayFlags,
    FrontEndFlags,
    BackupFlags,
    UploadFlags,
    TransactionFlags,
    AllocationFlags,
    MasterSecurityFlags,
):
    """The configuration of a master."""

    ip: str = flag(
        "127.0.0.1",
        kind=config.text,
        check=config.not_empty,
        group="Network",
        help="Address to listen on; agents and schedulers must be able to reach it",
    )
    port: int = flag(
        MASTER_PORT,
        kind=config.port_number,
        group="Network",
        help="gRPC port for agents, SDK schedulers and the CLI; 0 picks a free port",
    )
    http_port: int = flag(
        5050,
        kind=config.port_number,
        group="HTTP API",
        help="Port for the Mesos v1 HTTP API; 0 picks a free port",
    )
    cluster: str | None = flag(
        None,
        kind=config.text,
        group="HTTP API",
        help="Name of the cluster, which the web console shows",
    )
    http_port_file: Path | None = flag(
        None,
        kind=config.path,
        group="HTTP API",
        help="File to write the HTTP port to once the master is ready",
    )
    advertise_http_port: int | None = flag(
        None,
        kind=config.port_number,
        group="HTTP API",
        help="HTTP port advertised to clients (default: http-port)",
    )
    http_heartbeat_after_event: bool = flag(
        False,
        kind=config.boolean,
        group="HTTP API",
        help=(
            "Send HTTP schedulers a heartbeat after every event, for clients that process a "
            "record only when the next one arrives"
        ),
    )
    http_max_body: int = flag(
        32 * 1024 * 1024,
        kind=config.size_bytes,
        check=at_least(1024),
        group="HTTP API",
        help="Maximum size of an HTTP request body",
    )
    http_max_connections: int = flag(
        10_000,
        kind=config.integer,
        check=at_least(1),
        group="HTTP API",
        help="Maximum number of HTTP connections; at the limit, the longest idle one is closed",
    )
    http_silence_timeout_s: float = flag(
        300.0,
        kind=config.duration_s,
        check=between(0, 86_400),
        group="HTTP API",
        help=(
            "How long an HTTP client may leave data unacknowledged or unread before it is "
            "disconnected; 0 uses the TCP default of about 15 minutes"
        ),
    )
    v0_callback_networks: tuple[str, ...] = flag(
        (),
        kind=config.text_list,
        group="HTTP API",
        help=(
            "IPv4 networks, such as 10.0.0.0/8, in which the master may connect to the address "
            "that a v0 scheduler advertises (default: only to the address it connects from)"
        ),
    )
    jobs: str = flag(
        "on",
        kind=config.choice("on", "off"),
        group="Jobs",
        help="Whether to run the job scheduler, a child process that `run` and all jobs need",
    )
    notifications: Path | None = flag(
        None,
        kind=config.path,
        group="Jobs",
        help="TOML file with the mail and webhook channels for notifications about jobs",
    )
    front: str = flag(
        "lean",
        kind=config.choice("grpc", "lean"),
        group="Network",
        help=(
            "gRPC server implementation: lean (built in) or grpc (grpcio, which uses more CPU). "
            "Both serve the same clients"
        ),
    )
    advertise_ip: str | None = flag(
        None,
        kind=config.text,
        group="Network",
        help=(
            "IP address advertised to peers, for use behind NAT or when ip is 0.0.0.0 (default: ip)"
        ),
    )
    advertise_port: int | None = flag(
        None,
        kind=config.port_number,
        group="Network",
        help="gRPC port advertised to peers (default: port)",
    )
    zk: str | None = flag(
        None,
        kind=config.text,
        secret=True,
        group="High availability",
        help=(
            "ZooKeeper URL for leader election and the registry, as "
            "zk[+tls]://[user:pass@]h1:p1,h2:p2/path (default: run a standalone master)"
        ),
    )
    zk_session_timeout_s: float = flag(
        10.0,
        kind=config.duration_s,
        check=between(1, 120),
        group="High availability",
        help="ZooKeeper session timeout, after which an unresponsive leader is replaced",
    )
    hostname: str | None = flag(
        None,
        kind=config.text,
        group="Network",
        help="Hostname advertised to peers (default: this machine's hostname)",
    )
    work_dir: Path | None = flag(
        None,
        kind=config.path,
        group="High availability",
        help=(
            "Directory for the master's lock file, task history and, without zk, its registry. "
            "Masters cannot share one (default: ~/.local/state/mesos-py/master-PORT, or none with "
            "zk or port 0)"
        ),
    )
    port_file: Path | None = flag(
        None,
        kind=config.path,
        group="Network",
        help="File to write the gRPC port to once the master is ready",
    )
    metrics_port: int | None = flag(
        None,
        kind=config.port_number,
        group="Logging and metrics",
        help=(
            "Additional port that serves /metrics for Prometheus; 0 picks a free port "
            "(default: only the HTTP port serves it)"
        ),
    )
    allocator: str = flag(
        "drf",
        kind=config.text,
        group="Allocation",
        help=(
            "Allocation policy: drf (weighted fair shares), priority (strict priorities), "
            "lottery (weighted random draw per agent), plan (the resource plan of "
            "`mesos-py plan apply`), or the name of a plug-in"
        ),
    )
    allocation_window_s: float = flag(
        0.01,
        kind=config.duration_s,
        check=at_least(0),
        group="Allocation",
        help="How long changes are batched before an allocation cycle runs",
    )
    offer_timeout_s: float = flag(
        30.0,
        kind=config.duration_s,
        check=at_least(0),
        group="Offers",
        help="How long an offer may stay unanswered before it is rescinded; 0 disables the timeout",
    )
    weights: tuple[str, ...] = flag(
        (),
        kind=config.text_list,
        group="Allocation",
        help="Weights of roles, as role=2.0,other=0.5 (default 1)",
    )
    heartbeat_s: float = flag(
        rpc.LINK_TIMEOUTS.heartbeat_s,
        kind=config.duration_s,
        check=at_least(0.05),
        group="Frameworks",
        help="Interval between heartbeats sent to schedulers",
    )
    standby_hold_s: float = flag(
        2.0,
        kind=config.duration_s,
        check=at_least(0),
        group="Frameworks",
        help=(
            "How long standby schedulers wait for the previously active instance after a "
            "master failover"
        ),
    )
    max_standbys_per_framework: int = flag(
        20,
        kind=config.integer,
        check=at_least(0),
        group="Frameworks",
        help="Maximum number of standby schedulers per framework",
    )
    agent_ping_s: float = flag(
        rpc.LINK_TIMEOUTS.agent_ping_s,
        kind=config.duration_s,
        check=at_least(0.05),
        name="agent-ping-interval",
        group="Agents",
        help="Interval between health-check pings to each agent",
    )
    max_agent_ping_timeouts: int = flag(
        rpc.LINK_TIMEOUTS.max_agent_ping_timeouts,
        kind=config.integer,
        check=at_least(1),
        group="Agents",
        help="Number of consecutive missed pings after which an agent is marked unreachable",
    )
    agent_reregister_timeout_s: float = flag(
        75.0,
        kind=config.duration_s,
        check=at_least(0),
        group="Agents",
        help=(
            "How long an agent has to re-register, after a disconnect or a master failover, "
            "before it is marked unreachable. Extended while other peers are still connecting"
        ),
    )
    agent_removal_rate_limit: config.Rate | None = flag(
        None,
        kind=config.rate,
        group="Agents",
        help="Maximum rate at which agents are marked unreachable (default: no limit)",
    )
    recovery_agent_removal_limit: float = flag(
        100.0,
        kind=config.percent,
        group="High availability",
        help=(
            "Maximum percentage of agents that may be missing after a master failover. While "
            "more are missing, none is marked unreachable"
        ),
    )
    allocation_recovery_factor: float = flag(
        0.8,
        kind=config.number,
        check=between(0, 1),
        group="High availability",
        help=(
            "Fraction of agents that must re-register after a master failover before offers resume"
        ),
    )
    allocation_recovery_timeout_s: float = flag(
        10.0,
        kind=config.duration_s,
        check=at_least(0),
        group="High availability",
        help="Maximum time for which offers are paused after a master failover",
    )
    max_completed_frameworks: int = flag(
        50,
        kind=config.integer,
        check=at_least(0),
        group="Frameworks",
        help="Maximum number of completed frameworks kept in memory",
    )
    max_completed_tasks_per_framework: int = flag(
        1000,
        kind=config.integer,
        check=at_least(0),
        group="Frameworks",
        help="Maximum number of completed tasks kept in memory per framework",
    )
    history_max_size_bytes: int = flag(
        4 * 1024**3,
        kind=config.size_bytes,
        check=at_least(0),
        group="Frameworks",
        help="Maximum size of the task history in the work directory; 0 disables the history",
    )
    history_max_age_s: float = flag(
        366 * 86_400.0,
        kind=config.duration_s,
        check=at_least(1),
        group="Frameworks",
        help="Maximum time for which the task history keeps a task after it has ended",
    )
    max_unreachable_tasks_per_framework: int = flag(
        1000,
        kind=config.integer,
        check=at_least(0),
        group="Frameworks",
        help="Maximum number of unreachable tasks kept in memory per framework",
    )
    max_batch_interval_s: float = flag(
        0.1,
        kind=config.duration_s,
        check=at_least(0),
        group="Network",
        help=(
            "Longest time for which a master with 1,000 or more streams batches its timers and "
            "outgoing events; 0 turns batching off"
        ),
    )
    max_peer_queue_bytes: int = flag(
        64 * 1024 * 1024,
        kind=config.size_bytes,
        check=at_least(1024),
        group="Network",
        help=(
            "Maximum size of the outgoing queue of an agent or scheduler before it is disconnected"
        ),
    )
    log_level: str = flag(
        "info",
        kind=config.choice("debug", "info", "warning", "error"),
        group="Logging and metrics",
        help="Minimum severity of log messages",
    )
    log_format: str = flag(
        "text",
        kind=config.choice("text", "json"),
        group="Logging and metrics",
        help="Format of log messages",
    )


def parse_weights(items: tuple[str, ...]) -> dict[str, float]:
    """Parse ROLE=NUMBER items into a mapping. Raises InvalidValue."""
    weights: dict[str, float] = {}
    for item in items:
        role, equals, text = item.partition("=")
        if check_role("--weights", role.strip()) in weights:
            raise InvalidValue("--weights", item, "names a role twice")
        try:
            weights[role.strip()] = float(text)
        except ValueError:
            equals = ""
        if not equals:
            raise InvalidValue("--weights", item, "must be ROLE=NUMBER")
    return weights


def options_of(flags: MasterFlags, *, durable: bool) -> Options:
    removals = flags.agent_removal_rate_limit or config.Rate(0, 0.0)
    return Options(
        offer_timeout_s=flags.offer_timeout_s,
        first_offer_timeout_s=first_offer_timeout_s(flags, flags.offer_timeout_s),
        revocation_grace_s=flags.revocation_grace_s,
        revocation_kill_grace_s=flags.revocation_kill_grace_s,
        max_kill_grace_s=flags.max_kill_grace_s,
        filter_gpu_resources=flags.filter_gpu_resources,
        short_max_s=flags.short_task_max_duration_s if flags.short_task_share else 0.0,
        heartbeat_s=flags.heartbeat_s,
        max_standbys=flags.max_standbys_per_framework,
        standby_hold_s=flags.standby_hold_s,
        agent_ping_s=flags.agent_ping_s,
        agent_max_missed_pings=flags.max_agent_ping_timeouts,
        agent_timeout_s=flags.agent_reregister_timeout_s,
        removal_limit=removals.count,
        removal_per_s=removals.per_s,
        recovery_removal_percent=flags.recovery_agent_removal_limit,
        allocation_recovery_factor=flags.allocation_recovery_factor,
        allocation_recovery_timeout_s=flags.allocation_recovery_timeout_s,
        max_completed_frameworks=flags.max_completed_frameworks,
        max_completed_tasks=flags.max_completed_tasks_per_framework,
        max_unreachable_tasks=flags.max_unreachable_tasks_per_framework,
        allocation_window_s=flags.allocation_window_s,
        usage_half_life_s=flags.usage_half_life_s,
        protocol_version=rpc.PROTOCOL_VERSION,
        durable=durable,
        authenticate_frameworks=bool(flags.authenticate_frameworks),
        authenticate_jobs=bool(realms_of(flags) & {Realm.FRAMEWORKS, Realm.HTTP_FRAMEWORKS}),
        authenticate_agents=bool(flags.authenticate_agents),
        transactions=limits_of(flags),
    )
