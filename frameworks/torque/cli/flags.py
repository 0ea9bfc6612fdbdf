"""Flag definitions and validation for `mesos-py torque up`."""

from __future__ import annotations

import math
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from frameworks.torque.options import TorqueOptions
from mesos_py.base.ids import check_role
from mesos_py.base.master_address import DEFAULT_MASTER, MASTER_VARIABLE
from mesos_py.config import flags as config
from mesos_py.config.flags import at_least, flag
from mesos_py.config.textfiles import expand_file_uri
from mesos_py.errors import InvalidValue
from mesos_py.scheduler import transports
from mesos_py.telemetry import logs

ENV_PREFIX: Final = "MESOS_PY_TORQUE_"


@dataclass(frozen=True)
class UpFlags:
    """The flags of `mesos-py torque up`."""

    state_dir: Path = flag(
        config.REQUIRED,
        kind=config.path,
        help="Directory for the queue and other state; each batch server needs its own",
    )
    master: str = flag(
        DEFAULT_MASTER,
        kind=config.text,
        check=config.not_empty,
        secret=True,
        help=(
            "Master address: HOST:PORT, a comma-separated list, or "
            "zk://[user:pass@]h1:p1,h2:p2/path "
            f"(default: {MASTER_VARIABLE}, the identity's, or {DEFAULT_MASTER})"
        ),
    )
    backend: str = flag(
        "slurm",
        kind=config.choice("slurm", "torque"),
        help="Batch system: Slurm with its PBS-compatible commands, or Torque",
    )
    min_nodes: int = flag(
        0,
        kind=config.integer,
        check=at_least(0),
        help="Minimum number of nodes, kept even without jobs",
    )
    max_nodes: int = flag(
        100,
        kind=config.integer,
        check=at_least(1),
        help="Maximum number of nodes",
    )
    idle_s: float = flag(
        60.0,
        kind=config.duration_s,
        check=at_least(0),
        help="How long a node may stay idle before it is released",
    )
    start_s: float = flag(
        60.0,
        kind=config.duration_s,
        check=at_least(1),
        help="Time limit for a launched node to register with the batch server",
    )
    job_mem_mb: float = flag(
        256,
        kind=config.megabytes,
        check=at_least(1),
        help="Default memory per CPU for jobs that do not request memory",
        name="job-mem",
    )
    beyond_guarantee: bool = flag(
        False,
        kind=config.boolean,
        help="Allow nodes beyond the guaranteed share; they may be revoked along with their jobs",
    )
    role: str = flag("*", kind=config.text, check=config.not_empty, help="Role to run under")
    name: str = flag(
        "torque", kind=config.text, check=config.not_empty, help="Name of the framework"
    )
    user: str = flag(
        "", kind=config.text, help="User that nodes run as; empty for the current user"
    )
    ip: str = flag(
        "127.0.0.1",
        kind=config.text,
        check=config.not_empty,
        help=(
            "Address at which nodes reach this machine; loopback works only if all agents are local"
        ),
    )
    port: int = flag(
        0, kind=config.port_number, help="Batch server port; 0 picks a free port and remembers it"
    )
    node_port: int = flag(
        0,
        kind=config.port_number,
        help="Port of the node daemons; 0 picks a free port and remembers it",
    )
    munge_socket: Path | None = flag(
        None,
        kind=config.path,
        help=(
            "Socket of a munged that runs on all machines with the same key; Slurm requires "
            "it with a non-loopback --ip"
        ),
    )
    poll_s: float = flag(
        1.0,
        kind=config.duration_s,
        check=at_least(0.1),
        help="Interval between polls of the job queue",
    )
    failover_s: float = flag(
        7 * 24 * 3600.0,
        kind=config.duration_s,
        check=at_least(0),
        help="How long the master keeps the nodes after this command disconnects",
    )
    log_level: str = flag("info", kind=config.choice(*logs.LEVELS), help="Minimum log level")
    log_format: str = flag("text", kind=config.choice(*logs.FORMATS), help="Log format")


def build_options(flags: UpFlags) -> TorqueOptions:
    """Convert the flags to validated options. Raises InvalidValue naming the flag."""
    try:
        master = expand_file_uri("master", flags.master)
        # Checked before the batch server starts, because it would be left running.
        transports.parse(master)
        return TorqueOptions(
            master=master,
            state_dir=flags.state_dir.absolute(),
            backend=flags.backend,  # type: ignore[arg-type]
            name=flags.name,
            role=check_role("role", flags.role),
            user=flags.user,
            min_nodes=flags.min_nodes,
            max_nodes=flags.max_nodes,
            idle_s=flags.idle_s,
            start_s=flags.start_s,
            ip=flags.ip,
            port=flags.port,
            node_port=flags.node_port,
            munge_socket=flags.munge_socket and flags.munge_socket.absolute(),
            job_mem_mb=math.ceil(flags.job_mem_mb),
            beyond_guarantee=flags.beyond_guarantee,
            poll_s=flags.poll_s,
            failover_s=flags.failover_s,
        )
    except InvalidValue as error:
        raise InvalidValue(
            f"--{error.field.replace('_', '-')}", error.value, error.reason
        ) from None
