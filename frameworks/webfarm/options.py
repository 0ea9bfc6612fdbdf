"""Flag definitions for `mesos-py webfarm up`."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Final

from frameworks.webfarm.core.farm import FarmRules
from frameworks.webfarm.core.haproxy import Front
from frameworks.webfarm.core.policy import Limits
from frameworks.webfarm.core.server import Apache
from mesos_py import Resources
from mesos_py.base.state_directories import home_or_state_directory
from mesos_py.config import flags
from mesos_py.config.flags import at_least, between, flag
from mesos_py.telemetry import logs

ENV_PREFIX: Final = "MESOS_PY_WEBFARM_"
STATE_DIRECTORY: Final = home_or_state_directory("webfarm")


@dataclass(frozen=True)
class FarmFlags:
    """The flags of `mesos-py webfarm up`."""

    min: int = flag(
        1,
        kind=flags.integer,
        check=at_least(1),
        help="Minimum number of servers",
    )
    max: int = flag(
        8,
        kind=flags.integer,
        check=at_least(1),
        help="Maximum number of servers",
    )
    target_sessions: float = flag(
        150.0,
        kind=flags.number,
        check=at_least(0.001),
        help="Sessions per second per server above which the farm scales up",
    )
    port: int = flag(8080, kind=flags.port_number, help="Port on which HAProxy accepts clients")
    bind: str = flag(
        "",
        kind=flags.text,
        help=(
            "IP address on which HAProxy listens, or * for all; empty: loopback under "
            "`mesos-py local`, and all addresses elsewhere"
        ),
    )
    site: str = flag(
        "",
        kind=flags.text,
        help=(
            "Site to serve: the URI of an archive (.tar.gz, .zip, ...) or a directory on all "
            "agents (/srv/site/); empty keeps the last deployed site"
        ),
    )
    state_dir: Path = flag(
        STATE_DIRECTORY,
        kind=flags.path,
        help="Directory for the farm's state and HAProxy's files; each farm needs its own",
    )
    name: str = flag(
        "webfarm", kind=flags.text, check=flags.not_empty, help="Name of the framework"
    )
    role: str = flag("*", kind=flags.text, check=flags.not_empty, help="Role to run under")
    user: str = flag(
        "",
        kind=flags.text,
        help="User that servers run as; empty for the current user, or www-data if that is root",
    )
    cpus: float = flag(0.5, kind=flags.number, check=at_least(0.01), help="CPU cores per server")
    mem: float = flag(128.0, kind=flags.megabytes, check=at_least(1), help="Memory per server")
    check_path: str = flag(
        "/",
        kind=flags.text,
        check=flags.not_empty,
        help="URL path of health checks",
    )
    period_s: float = flag(
        5.0,
        kind=flags.duration_s,
        check=at_least(0.1),
        help="Reaction time of the autoscaler; the load is sampled three times per period",
    )
    margin: float = flag(
        0.8,
        kind=flags.number,
        check=between(0.01, 0.99),
        help=(
            "Scale down only if the remaining servers stay within this fraction of "
            "--target-sessions"
        ),
    )
    calm_s: float = flag(
        60.0,
        kind=flags.duration_s,
        check=at_least(0),
        help="How long the load must stay low before scaling down",
    )
    cool_down_s: float = flag(
        60.0,
        kind=flags.duration_s,
        check=at_least(0),
        help="Minimum time between any resize and the next scale-down",
    )
    step_up: int = flag(
        8,
        kind=flags.integer,
        check=at_least(1),
        help="Maximum number of servers added per scale-up step; doubling is always allowed",
    )
    step_down: int = flag(
        1,
        kind=flags.integer,
        check=at_least(1),
        help="Maximum number of servers removed per scale-down step",
    )
    drain_s: float = flag(
        30.0,
        kind=flags.duration_s,
        check=at_least(0),
        help="Time limit for a draining server to finish its sessions",
    )
    start_s: float = flag(
        120.0,
        kind=flags.duration_s,
        check=at_least(1),
        help="Time limit for a launched server to start serving",
    )
    batch: int = flag(
        1,
        kind=flags.integer,
        check=at_least(1),
        help="Number of servers that a deployment replaces at a time",
    )
    failover_s: float = flag(
        7 * 24 * 3600.0,
        kind=flags.duration_s,
        check=at_least(1),
        help="How long the master keeps the servers after this command disconnects",
    )
    log_requests: bool = flag(
        False, kind=flags.boolean, help="Log each request to haproxy.log in the state directory"
    )
    log_level: str = flag("info", kind=flags.choice(*logs.LEVELS), help="Minimum log level")
    log_format: str = flag("text", kind=flags.choice(*logs.FORMATS), help="Log format")

    def limits(self) -> Limits:
        """Build the autoscaling parameters. Raises InvalidValue."""
        return Limits(
            minimum=self.min,
            maximum=self.max,
            target=self.target_sessions,
            margin=self.margin,
            calm_s=self.calm_s,
            cool_down_s=self.cool_down_s,
            step_up=self.step_up,
            step_down=self.step_down,
        )

    def rules(self) -> FarmRules:
        return FarmRules(
            most=self.max,
            batch=self.batch,
            each=Resources.of(cpus=self.cpus, mem=self.mem),
            start_s=self.start_s,
            drain_s=self.drain_s,
        )

    def front(self) -> Front:
        # Spare slots allow --max to change without reconfiguring HAProxy.
        slots = max(64, 2 * (self.max + self.batch))
        return Front(
            bind=self.bind,
            port=self.port,
            slots=slots,
            check_path=self.check_path,
            log_requests=self.log_requests,
        )

    def apache(self) -> Apache:
        return Apache(check_path=self.check_path)
