"""Parsing and validation of task health checks and general checks.

The master validates a check before launch, and the agent parses it again to run it. Rules and
defaults follow Mesos v1 (src/checks).
"""

from __future__ import annotations

import math
import re
from dataclasses import dataclass, replace
from typing import Final

from mesos_py.base.enums import name_of
from mesos_py.errors import InvalidValue
from mesos_py.v1 import types_pb2 as pb

# Mesos defaults.
DELAY_S: Final = 15.0
INTERVAL_S: Final = 10.0
TIMEOUT_S: Final = 20.0
GRACE_S: Final = 10.0
FAILURES: Final = 3
# Shorter intervals are rounded up to this.
MIN_INTERVAL_S: Final = 0.05
_MAX_S: Final = float(2**33)  # Mesos keeps durations in 64-bit nanoseconds
_MAX_PATH: Final = 4096
_HOST: Final = re.compile(r"[A-Za-z0-9_-]{1,63}(\.[A-Za-z0-9_-]{1,63}){0,30}(:[0-9]{1,5})?")


@dataclass(frozen=True)
class CommandProbe:
    """A probe that runs a command in the task's container and passes on exit status 0."""

    command: pb.CommandInfo


@dataclass(frozen=True, kw_only=True)
class NetworkProbe:
    """The base class of HTTP and TCP probes. The agent fills in these fields, not the user.

    Attributes:
        address: The IP address to use instead of loopback.
        agent_host: The host name whose addresses to try if nothing listens on loopback.
    """

    address: str = ""
    agent_host: str = ""


@dataclass(frozen=True)
class HttpProbe(NetworkProbe):
    """A probe that sends GET to the task and passes on status 200-399."""

    port: int
    path: str = "/"
    scheme: str = "http"
    ipv6: bool = False
    follow_redirects: bool = True
    host_header: str = ""

    @property
    def url(self) -> str:
        address = self.address or ("::1" if self.ipv6 else "127.0.0.1")
        host = f"[{address}]" if ":" in address else address
        return f"{self.scheme}://{host}:{self.port}{self.path}"


@dataclass(frozen=True)
class TcpProbe(NetworkProbe):
    """A probe that passes if it can connect to a port of the task."""

    port: int
    ipv6: bool = False


type Probe = CommandProbe | HttpProbe | TcpProbe


@dataclass(frozen=True)
class Plan:
    """A validated probe and its schedule. A `timeout_s` of 0 means no timeout."""

    probe: Probe
    delay_s: float = DELAY_S
    interval_s: float = INTERVAL_S
    timeout_s: float = TIMEOUT_S
    # Health checks only: period in which failures before the first success are ignored.
    grace_s: float = GRACE_S
    # Health checks only: number of consecutive failures that kills the task.
    failures: int = FAILURES
    # Health checks only: whether `failures` after a success mark the task instead of killing it.
    keeps_unhealthy: bool = False


def health_plan(field: str, health: pb.HealthCheck) -> Plan:
    """Convert a `HealthCheck` to a `Plan`. Raises InvalidValue with a path under `field`."""
    kind = health.type if health.HasField("type") else _infer_type(health)
    if kind == pb.HealthCheck.COMMAND:
        _require(field, health, "command")
        probe: Probe = CommandProbe(_command(f"{field}.command", health.command))
    elif kind == pb.HealthCheck.HTTP:
        _require(field, health, "http")
        probe = _http(f"{field}.http", health.http, follow_redirects=not health.accept_redirects)
        if health.host_header:
            host = host_header(f"{field}.host_header", health.host_header)
            probe = replace(probe, host_header=host)
    elif kind == pb.HealthCheck.TCP:
        _require(field, health, "tcp")
        ipv6 = _is_ipv6(f"{field}.tcp.protocol", health.tcp.protocol)
        probe = TcpProbe(_port(f"{field}.tcp.port", health.tcp.port), ipv6)
    else:
        name = name_of(pb.HealthCheck.Type, kind)
        raise InvalidValue(f"{field}.type", name, "must be COMMAND, HTTP or TCP")
    if health.host_header and kind != pb.HealthCheck.HTTP:
        raise InvalidValue(f"{field}.host_header", health.host_header, "needs the type HTTP")
    failures = health.consecutive_failures if health.HasField("consecutive_failures") else FAILURES
    return Plan(
        probe,
        delay_s=_seconds(field, health, "delay_seconds", DELAY_S),
        interval_s=_interval_s(field, health),
        timeout_s=_seconds(field, health, "timeout_seconds", TIMEOUT_S),
        grace_s=_seconds(field, health, "grace_period_seconds", GRACE_S),
        failures=max(1, failures),
        keeps_unhealthy=health.keep_unhealthy,
    )


def host_header(field: str, value: object) -> str:
    """Validate the value of a Host header. Raises InvalidValue."""
    if not isinstance(value, str) or not _HOST.fullmatch(value):
        reason = "must be a host name with an optional port, such as shop.example.org"
        raise InvalidValue(field, value, reason)
    return value


def check_plan(field: str, check: pb.CheckInfo) -> Plan:
    """Convert a `CheckInfo` to a `Plan`. Raises InvalidValue with a path under `field`."""
    if check.type == pb.CheckInfo.COMMAND:
        _require(field, check, "command")
        where = f"{field}.command.command"
        probe: Probe = CommandProbe(_command(where, check.command.command))
    elif check.type == pb.CheckInfo.HTTP:
        _require(field, check, "http")
        port = _port(f"{field}.http.port", check.http.port)
        probe = HttpProbe(port, _path(f"{field}.http.path", check.http.path))
    elif check.type == pb.CheckInfo.TCP:
        _require(field, check, "tcp")
        probe = TcpProbe(_port(f"{field}.tcp.port", check.tcp.port))
    else:
        name = name_of(pb.CheckInfo.Type, check.type)
        raise InvalidValue(f"{field}.type", name, "must be COMMAND, HTTP or TCP")
    return Plan(
        probe,
        delay_s=_seconds(field, check, "delay_seconds", DELAY_S),
        interval_s=_interval_s(field, check),
        timeout_s=_seconds(field, check, "timeout_seconds", TIMEOUT_S),
    )


def _infer_type(health: pb.HealthCheck) -> pb.HealthCheck.Type.ValueType:
    """Infer the check type for old frameworks, which omit it and predate TCP checks."""
    if health.HasField("command"):
        return pb.HealthCheck.COMMAND
    return pb.HealthCheck.HTTP if health.HasField("http") else pb.HealthCheck.UNKNOWN


def _require(field: str, message: pb.HealthCheck | pb.CheckInfo, name: str) -> None:
    # Both messages name these fields command, http and tcp.
    if not message.HasField(name):  # type: ignore[arg-type]
        raise InvalidValue(f"{field}.{name}", "", f"is missing; the type is {name.upper()}")


def _command(field: str, command: pb.CommandInfo) -> pb.CommandInfo:
    if not command.value:
        shell = command.shell or not command.HasField("shell")
        expected = "the shell command" if shell else "the program to run"
        raise InvalidValue(f"{field}.value", command.value, f"must be set to {expected}")
    for text in (command.value, *command.arguments):
        if "\0" in text:
            raise InvalidValue(field, text, "must not contain a NUL character")
    for variable in command.environment.variables:
        where, name = f"{field}.environment", variable.name
        if not name or "=" in name or "\0" in name + variable.value:
            raise InvalidValue(where, name, "has an invalid name or value")
        if variable.type == pb.Environment.Variable.SECRET:
            _check_secret(where, name, variable.secret)
    return command


def _check_secret(field: str, name: str, secret: pb.Secret) -> None:
    if secret.type != pb.Secret.VALUE or not secret.HasField("value"):
        raise InvalidValue(field, name, "its secret must be a VALUE; there is no secret store")
    data = secret.value.data
    if b"\0" in data or data.decode(errors="replace").encode() != data:
        raise InvalidValue(field, name, "its secret must be UTF-8 text without NUL characters")


def _http(field: str, http: pb.HealthCheck.HTTPCheckInfo, *, follow_redirects: bool) -> HttpProbe:
    scheme = http.scheme or "http"
    if scheme not in ("http", "https"):
        raise InvalidValue(f"{field}.scheme", http.scheme, "must be http or https")
    return HttpProbe(
        port=_port(f"{field}.port", http.port),
        path=_path(f"{field}.path", http.path),
        scheme=scheme,
        ipv6=_is_ipv6(f"{field}.protocol", http.protocol),
        follow_redirects=follow_redirects,
    )


def _path(field: str, path: str) -> str:
    if not path:
        return "/"
    if not path.startswith("/"):
        raise InvalidValue(field, path, "must begin with /")
    if len(path) > _MAX_PATH:
        raise InvalidValue(field, path, f"is longer than {_MAX_PATH} characters")
    if any(char.isspace() or not char.isprintable() for char in path):
        raise InvalidValue(field, path, "must not contain spaces or control characters")
    return path


def _port(field: str, port: int) -> int:
    if not 0 < port < 2**16:
        raise InvalidValue(field, port, "must be a port from 1 to 65535")
    return port


def _is_ipv6(field: str, protocol: pb.NetworkInfo.Protocol.ValueType) -> bool:
    if protocol not in pb.NetworkInfo.Protocol.values():
        raise InvalidValue(field, protocol, "must be IPv4 or IPv6")
    return protocol == pb.NetworkInfo.IPv6


def _seconds(
    field: str, message: pb.HealthCheck | pb.CheckInfo, name: str, default_s: float
) -> float:
    if not message.HasField(name):  # type: ignore[arg-type]
        return default_s
    value: float = getattr(message, name)
    if math.isnan(value) or not 0 <= value < _MAX_S:
        raise InvalidValue(f"{field}.{name}", value, "must be zero or more seconds")
    return value


def _interval_s(field: str, message: pb.HealthCheck | pb.CheckInfo) -> float:
    return max(MIN_INTERVAL_S, _seconds(field, message, "interval_seconds", INTERVAL_S))
