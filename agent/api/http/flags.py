"""Flags for the agent's HTTP server."""

from __future__ import annotations

import ipaddress
from dataclasses import dataclass

from mesos_py.config import flags
from mesos_py.config.flags import at_least, flag
from mesos_py.http.server import Limits


@dataclass(frozen=True)
class HttpFlags:
    """HTTP server flags, inherited by `AgentFlags`."""

    http_port: int = flag(
        5051,
        kind=flags.port_number,
        group="Network",
        help=(
            "HTTP port for the Mesos APIs, sandbox files and metrics; 0 picks a free port "
            "and reuses it after a restart if possible"
        ),
    )
    advertise_http_port: int | None = flag(
        None,
        kind=flags.port_number,
        group="Network",
        help="HTTP port to advertise to other hosts (default: http-port)",
    )
    http_max_body_bytes: int = flag(
        32 * 1024 * 1024,
        kind=flags.size_bytes,
        check=at_least(1024),
        group="HTTP API",
        help="Maximum size of an HTTP request body",
    )
    http_max_connections: int = flag(
        10_000,
        kind=flags.integer,
        check=at_least(1),
        group="HTTP API",
        help="Maximum number of HTTP connections; at the limit, the longest-idle one is closed",
    )
    http_heartbeat_after_event: bool = flag(
        False,
        kind=flags.boolean,
        group="HTTP API",
        help=(
            "Send HTTP executors a heartbeat after every event, for clients that only "
            "process a record when the next one arrives"
        ),
    )
    http_heartbeat_interval_s: float = flag(
        30.0,
        kind=flags.duration_s,
        check=at_least(0.01),
        group="HTTP API",
        help="Interval between heartbeats on container output streams",
    )
    executor_heartbeat_interval_s: float = flag(
        1800.0,
        kind=flags.duration_s,
        check=at_least(0.01),
        group="HTTP API",
        help="Interval between heartbeats sent to HTTP executors",
    )

    def http_limits(self) -> Limits:
        """Return the body size and connection limits for the HTTP server."""
        return Limits(body_bytes=self.http_max_body_bytes, connections=self.http_max_connections)


def executor_ip(ip: str, advertised: str | None) -> str:
    """Return the address at which local executors reach an agent listening on `ip`.

    For a wildcard `ip`, prefer the advertised address, which also works from another network
    namespace. Fall back to loopback.
    """
    listening = ipaddress.ip_address(ip)
    if not listening.is_unspecified:
        return ip
    return advertised or ("127.0.0.1" if listening.version == 4 else "::1")
