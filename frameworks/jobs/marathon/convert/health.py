"""Convert the health check of a Marathon app."""

from __future__ import annotations

from typing import Any, Final

from frameworks.jobs.core.spec.network import NEVER_KILL
from frameworks.jobs.marathon.convert.ports import PORT
from frameworks.jobs.marathon.convert.report import Report
from frameworks.jobs.marathon.convert.schema import (
    REQUIRED,
    Json,
    Table,
    boolean,
    choice,
    integer,
    list_of,
    record,
    text,
    warned,
)
from frameworks.jobs.marathon.convert.tasks import SECONDS, duration
from mesos_py.errors import InvalidValue

_DEFAULT_DELAY_S: Final = 15
# Marathon runs checks with these protocols itself. It ignores `delaySeconds`, and runs the first
# check after at most 5 s.
_REMOTE: Final = ("HTTP", "HTTPS", "TCP")
_REMOTE_DELAY_S: Final = 5
_COMMAND: Final = record({"value": (text, REQUIRED)})
_INAPPLICABLE: Final = {
    "HTTP": ("command",),
    "HTTPS": ("command",),
    "TCP": ("command", "path"),
    "COMMAND": ("path", "port", "portIndex"),
}


def _command(where: str, value: object, report: Report) -> Any:
    return _COMMAND(where, {"value": value} if isinstance(value, str) else value, report)


_CHECK: Final[Table] = {
    "protocol": (choice(*_REMOTE, "MESOS_HTTP", "MESOS_HTTPS", "MESOS_TCP", "COMMAND"), "HTTP"),
    "command": _command,
    "path": (text, "/"),
    "port": PORT,
    "portIndex": (integer(), 0),
    "delaySeconds": (SECONDS, _DEFAULT_DELAY_S),
    "gracePeriodSeconds": (SECONDS, 300),
    "intervalSeconds": (SECONDS, 60),
    "timeoutSeconds": (SECONDS, 20),
    "maxConsecutiveFailures": (integer(), 3),
    "ignoreHttp1xx": (warned(boolean, "ignored; statuses 200 to 399 pass", False), False),
    "ipProtocol": (
        warned(choice("IPv4", "IPv6"), "ignored; agents probe loopback", "IPv4"),
        "IPv4",
    ),
}


def _normalize(where: str, check: Json, report: Report) -> Json:
    kind = check["protocol"].removeprefix("MESOS_")
    if kind == "COMMAND" and "command" not in check:
        raise InvalidValue(f"{where}.command", None, "is required with the protocol COMMAND")
    for key in _INAPPLICABLE[kind]:
        if check.pop(key, None) not in (None, "/", 0):
            report.warn(f"{where}.{key}", f"ignored with the protocol {check['protocol']}")
    if not check.get("port"):
        check.pop("port", None)
    elif check.pop("portIndex"):
        report.refuse(f"{where}.portIndex", check["port"], "cannot be combined with this port")
    return check


_CHECKS: Final = list_of(record(_CHECK, _normalize))


def read_checks(where: str, value: object, report: Report) -> Any:
    """Read `healthChecks`, and refuse all but the first."""
    checks = _CHECKS(where, value, report)
    for position, check in enumerate(checks[1:], 1):
        report.refuse(f"{where}[{position}]", check["protocol"], "a job has only one health check")
    return checks[:1]


def job_health(check: Json, ports: list[Json], report: Report) -> Json:
    """Convert a check to the job's `health` table. Return {} if the check's port is invalid."""
    if "command" in check:
        probe = {"command": check["command"]["value"]}
    elif (port := _port_name(check, ports, report)) is None:
        return {}
    elif "path" in check:
        probe = {"http": "/" + check["path"].removeprefix("/"), "port": port}
    else:
        probe = {"tcp": True, "port": port}
    if check["protocol"].endswith("HTTPS"):
        probe["scheme"] = "https"
    if check["protocol"] in ("HTTP", "HTTPS"):
        # Marathon does not follow redirects, and accepts any status from 200 to 399.
        probe["follow_redirects"] = False
    delay_s = check["delaySeconds"]
    if check["protocol"] in _REMOTE and delay_s == _DEFAULT_DELAY_S:
        delay_s = min(check["intervalSeconds"], _REMOTE_DELAY_S)
    return probe | {
        "delay": duration(delay_s),
        "interval": duration(check["intervalSeconds"]),
        "timeout": duration(check["timeoutSeconds"]),
        "grace": duration(check["gracePeriodSeconds"]),
        "failures": min(check["maxConsecutiveFailures"] or NEVER_KILL, NEVER_KILL),
    }


def _port_name(check: Json, ports: list[Json], report: Report) -> str | None:
    if "port" in check:
        sides = ("host", "container") if check["protocol"] in _REMOTE else ("container", "host")
        found = [port for side in sides for port in ports if port.get(side) == check["port"]]
        key, reason = "port", "must be a TCP containerPort, hostPort or port with requirePorts"
    else:
        found = ports[check["portIndex"] :][:1]
        key, reason = "portIndex", "must be the position of one of the app's TCP ports"
    for port in found:
        if port.get("protocol") != "udp":
            return str(port["name"])
    report.refuse(f"healthChecks[0].{key}", check[key], f"{reason}, or the check cannot run")
    return None
