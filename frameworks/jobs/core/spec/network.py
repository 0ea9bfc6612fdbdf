"""Ports and health checks."""

from __future__ import annotations

import math
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from frameworks.common import job_fields
from mesos_py.builders.tasks import health_command, health_http, health_tcp
from mesos_py.config import fields
from mesos_py.errors import InvalidValue
from mesos_py.model.check_specs import host_header
from mesos_py.v1.types_pb2 import HealthCheck

MAX_PORTS: Final = 16
MAX_BATCH_PORTS: Final = 1000
_PORT_NAME: Final = re.compile(r"[A-Za-z0-9_-]{1,63}")
_PORT_FIELDS: Final = ("name", "host", "container", "protocol", "service", "labels")
_PROTOCOLS: Final = ("tcp", "udp", "tcp,udp")
_PROBES: Final = ("http", "tcp", "command")
_HTTP_FIELDS: Final = ("scheme", "follow_redirects", "host")
_TIMING: Final = {"delay": "1s", "interval": "5s", "timeout": "5s", "grace": "2m"}
RESTART_AFTER_S: Final = 60.0
# The highest value of `health.failures`. It replaces Marathon's `maxConsecutiveFailures` of 0,
# which means never to kill the task.
NEVER_KILL: Final = 10**9


@dataclass(frozen=True, slots=True)
class Port:
    """One entry of a job's `ports`. The port numbers are 0 if they are not set."""

    name: str
    host: int
    container: int
    protocol: str
    # Only service discovery reads `service` and `labels`. They are excluded from equality, so that
    # changing them does not restart tasks.
    service: int = field(compare=False)
    labels: Mapping[str, str] = field(compare=False)

    @property
    def protocols(self) -> list[str]:
        """The port's protocols: "tcp", "udp" or both."""
        return self.protocol.split(",")

    @property
    def variable(self) -> str:
        """The environment variable that holds the host port."""
        return "PORT_" + self.name.replace("-", "_")


class Health(NamedTuple):
    """A health check. `port` is the index in the job's `ports` of the port to probe, if any."""

    check: HealthCheck
    port: int | None
    # How long an instance may be unhealthy before the scheduler restarts it.
    restart_after_s: float = RESTART_AFTER_S

    @property
    def start_s(self) -> float:
        """The time by which a probe has seen an instance that starts within its grace period."""
        check = self.check
        return max(check.delay_seconds, check.grace_period_seconds) + check.interval_seconds


def parse_ports(value: object) -> tuple[Port, ...]:
    """Validate the `ports` list."""
    ports = fields.items("ports", value, MAX_PORTS, _port)
    for position, port in enumerate(ports):
        for other in ports[:position]:
            if other.variable == port.variable:
                raise InvalidValue(f"ports[{position}].name", port.name, "is used twice")
            if port.host and other.host == port.host and {*other.protocols} & {*port.protocols}:
                raise InvalidValue(f"ports[{position}].host", port.host, "is used twice")
    return ports


def ports_of(job: Mapping[str, Any]) -> tuple[Port, ...]:
    """Validate a job's `ports`. A batch job gives a count, and its ports are named 0, 1, etc."""
    if job.get("type") != "batch":
        return parse_ports(job.get("ports", []))
    count = fields.integer("ports", job.get("ports", 0), 0, MAX_BATCH_PORTS)
    return tuple(Port(str(position), 0, 0, "tcp", 0, {}) for position in range(count))


def _port(where: str, value: object) -> Port:
    given = fields.table(where, value, _PORT_FIELDS)
    name = given.get("name")
    if not isinstance(name, str) or not _PORT_NAME.fullmatch(name):
        raise InvalidValue(f"{where}.name", name, "must be 1 to 63 letters, digits, _ and -")
    host, container, service = (
        fields.integer(f"{where}.{key}", given.get(key, 0), 0, 65535)
        for key in ("host", "container", "service")
    )
    protocol = fields.choice(f"{where}.protocol", given.get("protocol", "tcp"), *_PROTOCOLS)
    labels = fields.texts(f"{where}.labels", given.get("labels", {}))
    return Port(name, host, container, protocol, service, labels)


def parse_batch_health(value: object, ports: Sequence[Port]) -> Health:
    """Validate the `health` table of a batch job, whose agent kills a task that fails its check."""
    known = (*_PROBES, "port", *_HTTP_FIELDS, *_TIMING, "failures")
    return Health(*_check_and_port(fields.table("health", value, known), ports))


def parse_health(value: object, ports: Sequence[Port], *, is_marathon: bool = False) -> Health:
    """Validate the `health` table."""
    known = (*_PROBES, "port", *_HTTP_FIELDS, *_TIMING, "failures", "restart_after")
    given = fields.table("health", value, known)
    check, port = _check_and_port(given, ports)
    # Marathon withdraws a task at its first failed probe, and kills it after `failures`.
    if "restart_after" in given or not (is_marathon or check.consecutive_failures == NEVER_KILL):
        check.keep_unhealthy = True
    if "restart_after" not in given:
        return Health(check, port)
    if (wait := given["restart_after"]) == "never":
        return Health(check, port, math.inf)
    return Health(check, port, job_fields.duration("health.restart_after", wait))


def _check_and_port(
    given: Mapping[str, Any], ports: Sequence[Port]
) -> tuple[HealthCheck, int | None]:
    if sum(probe in given for probe in _PROBES) != 1:
        raise InvalidValue("health", given, "must have exactly one of http, tcp and command")
    timing: dict[str, Any] = {
        f"{key}_s": job_fields.duration(f"health.{key}", given.get(key, default))
        for key, default in _TIMING.items()
    }
    timing["failures"] = fields.integer("health.failures", given.get("failures", 3), 1, NEVER_KILL)
    if "http" not in given:
        fields.refuse(given, _HTTP_FIELDS, "applies only with http", "health.")
    if "command" in given:
        fields.refuse(given, ("port",), "applies only with http or tcp", "health.")
        command = job_fields.command("health.command", given["command"])
        return health_command(command, **timing), None
    names = [port.name for port in ports]
    if not (usable := [port.name for port in ports if "tcp" in port.protocols]):
        raise InvalidValue("health", given, "needs a TCP port in ports")
    position = names.index(fields.choice("health.port", given.get("port", usable[0]), *usable))
    check = _network_check(given, timing)
    check.try_host_address = True
    return check, position


def _network_check(given: Mapping[str, Any], timing: Mapping[str, Any]) -> HealthCheck:
    if "tcp" in given:
        if given["tcp"] is not True:
            raise InvalidValue("health.tcp", given["tcp"], "must be true; set health.port by name")
        return health_tcp(1, **timing)
    if not (path := fields.name("health.http", given["http"])).startswith("/"):
        raise InvalidValue("health.http", path, "must be a path that starts with /")
    scheme = fields.choice("health.scheme", given.get("scheme", "http"), "http", "https")
    check = health_http(1, path, scheme=scheme, **timing)
    if not fields.boolean("health.follow_redirects", given.get("follow_redirects", True)):
        check.accept_redirects = True
    if "host" in given:
        check.host_header = host_header("health.host", given["host"])
    return check
