"""Convert commands, resources, variables and URIs, which the three sources write alike."""

from __future__ import annotations

import re
from typing import Final

from frameworks.jobs.core.spec.task import parse_variables
from frameworks.jobs.marathon.convert.containers import NO_SECRETS
from frameworks.jobs.marathon.convert.report import HIDDEN, Report
from frameworks.jobs.marathon.convert.schema import (
    REQUIRED,
    Json,
    Table,
    boolean,
    integer,
    map_of,
    number,
    path,
    text,
)
from mesos_py.errors import InvalidValue

NO_EXECUTORS: Final = "jobs cannot use custom executors"
FIXED_BACKOFF: Final = "ignored; the delay after a failure doubles from 1 s to 5 min"
SECONDS: Final = integer(0, 3650 * 86400)
ARTIFACT: Final[Table] = {
    "uri": (text, REQUIRED),
    "extract": (boolean, True),
    "executable": (boolean, False),
    "cache": (boolean, False),
    "destPath": text,
}
_URI_DEFAULTS: Final = {"extract": True, "executable": False, "cache": False}
_DCOS_NAME: Final = re.compile(r"\.thisdcos\.directory\b|\b(marathon|leader|master)\.mesos\b")


def amount(where: str, value: object, report: Report) -> float:
    """Read `cpus` or `mem`."""
    if not (found := number()(where, value, report)):
        report.warn(where, "0 reserves nothing, so the task may be starved or killed")
    return float(found)


def setting(where: str, value: object, report: Report) -> str:
    """Read a command, an argument or the value of a variable."""
    if isinstance(value, dict) and "secret" in value:
        raise InvalidValue(f"{where}.secret", HIDDEN, NO_SECRETS)
    if _DCOS_NAME.search(found := text(where, value, report)):
        report.warn(where, "has a Mesos-DNS or DC/OS host name, which mesos-py does not resolve")
    return found


ENV: Final = map_of(setting)


def command(where: str, given: Json, report: Report) -> object:
    """Return the job's `command` from `cmd` or `args`."""
    if "cmd" in given and given.get("args"):
        report.refuse(path(where, "args"), given["args"], "cannot be combined with cmd")
    return given.get("cmd") or given.get("args")


def resources(given: Json) -> Json:
    """Return the job's `cpus`, `mem`, `disk` and `gpus`."""
    return {
        "cpus": given["cpus"],
        "mem": f"{given['mem']:.15g}MB",
        "disk": f"{given['disk']:.15g}MB" if given["disk"] else None,
        "gpus": given.get("gpus") or None,
    }


def duration(seconds: int | None) -> str | None:
    """Format an optional number of seconds."""
    return None if seconds is None else f"{seconds}s"


def uri(artifact: Json) -> object:
    """Return the shortest entry of `uris` for an artifact."""
    options = {key: artifact[key] for key, usual in _URI_DEFAULTS.items() if artifact[key] != usual}
    if "destPath" in artifact:
        options["output_file"] = artifact["destPath"]
    return {"uri": artifact["uri"], **options} if options else artifact["uri"]


def add_variables(job: Json, where: str, env: dict[str, str], report: Report) -> None:
    """Set the job's `env`. Names that only Docker accepts, such as a.b, become parameters."""
    for name, value in env.items():
        try:
            job.setdefault("env", {}).update(parse_variables(where, {name: value}))
        except InvalidValue as error:
            if "image" in job and not name.isidentifier() and "=" not in name:
                job["docker"].setdefault("parameters", []).append(f"env={name}={value}")
            else:
                report.refuse(path(where, name.partition("=")[0]), HIDDEN, error.reason)
