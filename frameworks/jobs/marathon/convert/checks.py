"""Choose one of an app's health and readiness checks, because a job has only one check."""

from __future__ import annotations

from typing import Any, Final

from frameworks.jobs.marathon.convert import health
from frameworks.jobs.marathon.convert.report import Report
from frameworks.jobs.marathon.convert.schema import (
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

_READINESS: Final[Table] = {
    "name": (text, "readinessCheck"),
    "protocol": (choice("HTTP", "HTTPS"), "HTTP"),
    "path": (text, "/"),
    "portName": (text, "http-api"),
    "intervalSeconds": (integer(1, 86400), 30),
    "timeoutSeconds": (integer(1, 86400), 10),
    "httpStatusCodesForReady": (list_of(integer(200, 399)), [200]),
    "preserveLastResponse": (warned(boolean, "ignored; responses are not kept", False), False),
}
READINESS_CHECKS: Final = list_of(record(_READINESS), 1)
_MAX_CHECKS: Final = 16


def read_health_checks(where: str, value: object, report: Report) -> Any:
    """Read `healthChecks` and keep one check, preferring HTTP and command checks to TCP checks.

    An extra TCP check on the kept check's port is redundant, and is dropped with a warning. Any
    other extra check is rejected.
    """
    if not isinstance(value, list) or not 1 < len(value) <= _MAX_CHECKS:
        return health.read_checks(where, value, report)
    trial = Report()
    checks = [check for each in value for check in health.read_checks(where, [each], trial)]
    if trial.refusals:
        return health.read_checks(where, value, report)
    best = min(range(len(checks)), key=lambda position: _is_tcp(checks[position]))
    kept = f"{where}[{best}]"
    for position, check in enumerate(checks):
        if position == best:
            continue
        field = f"{where}[{position}]"
        if _is_tcp(check) and _port(check) == _port(checks[best]):
            report.warn(field, f"left out, because {kept} connects to the same port")
        else:
            report.refuse(field, check["protocol"], f"a job has only one check, here {kept}")
    return health.read_checks(where, [value[best]], report)


def _is_tcp(check: Json) -> bool:
    return bool(check["protocol"].endswith("TCP"))


def _port(check: Json) -> object:
    return check.get("port"), check.get("portIndex")


def effective(app: Json, ports: list[Json], report: Report) -> Any:
    """Return the health checks to run.

    If an app has only a readiness check, that check becomes a health check that never kills the
    task.
    """
    if not app.get("readinessChecks"):
        return app["healthChecks"]
    (given,), names = app["readinessChecks"], [port["name"] for port in ports]
    if app["healthChecks"]:
        reason = "cannot be combined with healthChecks, because one check decides both"
        report.refuse("readinessChecks", given["name"], reason)
        return app["healthChecks"]
    if given["portName"] not in names:
        report.refuse("readinessChecks", given["portName"], "portName must name a port of the app")
        return []
    report.warn(
        "readinessChecks",
        "becomes a health check that never kills; statuses 200 to 399 pass, "
        "and a task that fails it after the deployment gets no traffic",
    )
    check = {key: given[key] for key in ("protocol", "path", "intervalSeconds", "timeoutSeconds")}
    check |= {"portIndex": names.index(given["portName"]), "maxConsecutiveFailures": 0}
    return health.read_checks("readinessChecks", [check], report)
