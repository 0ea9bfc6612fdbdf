"""Convert the commands, resources, variables and URIs of Marathon, Chronos and Metronome."""

from __future__ import annotations

from typing import Final

from frameworks.jobs.core.spec.task import parse_variables
from frameworks.jobs.marathon.convert.containers import NO_SECRETS, text_with_hosts
from frameworks.jobs.marathon.convert.report import HIDDEN, Report
from frameworks.jobs.marathon.convert.schema import (
    REQUIRED,
    Json,
    Reader,
    Table,
    boolean,
    integer,
    list_of,
    map_of,
    number,
    path,
    record,
    refused,
    text,
)
from mesos_py.errors import InvalidValue

NO_EXECUTORS: Final = "jobs cannot use custom executors"
MAX_SECONDS: Final = 3650 * 86400
SECONDS: Final = integer(0, MAX_SECONDS)
_ARTIFACT: Final[Table] = {
    "extract": (boolean, True),
    "executable": (boolean, False),
    "cache": (boolean, False),
    "destPath": text,
}
_URI_DEFAULTS: Final = {"extract": True, "executable": False, "cache": False}


def _amount(where: str, value: object, report: Report) -> float:
    """Read `cpus` or `mem`."""
    if not (found := number()(where, value, report)):
        report.warn(where, "0 reserves nothing, so the task may be starved or killed")
    return float(found)


def setting(where: str, value: object, report: Report) -> str:
    """Read a command, an argument or the value of a variable."""
    if isinstance(value, dict) and "secret" in value:
        raise InvalidValue(f"{where}.secret", HIDDEN, NO_SECRETS)
    return text_with_hosts(where, value, report)


# The fields that a Marathon app and a Metronome `run` object have in common.
PROCESS: Final[Table] = {
    "cmd": setting,
    "args": list_of(setting),
    "cpus": (_amount, 1.0),
    "mem": (_amount, 128.0),
    "disk": (number(), 0.0),
    "gpus": (integer(), 0),
    "user": text,
    "env": (map_of(setting), {}),
    "taskKillGracePeriodSeconds": SECONDS,
    "secrets": refused(NO_SECRETS),
}


def location(where: str, value: object, report: Report) -> str:
    """Read a URI to fetch."""
    if (found := setting(where, value, report)).endswith((".dockercfg", "docker.tar.gz")):
        report.warn(where, "is not used as a registry login; give the agents --docker-config")
    return found


def artifacts(alias: str) -> Reader:
    """Return a reader for a list of files to fetch. `alias` is another name for `destPath`."""

    def rename(where: str, given: Json, report: Report) -> Json:
        if (name := given.pop(alias, None)) and given.setdefault("destPath", name) != name:
            report.refuse(f"{where}.{alias}", name, "contradicts destPath")
        return given

    return list_of(record({"uri": (location, REQUIRED), **_ARTIFACT, alias: text}, rename))


def user(where: str, name: str | None, docker: Json, report: Report) -> str | None:
    """Return the job's `user`."""
    if name and docker:
        report.warn(where, "replaces the image's user, and must exist on the agents")
    return name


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
    """Convert an artifact to a `uris` entry, which is a plain URI if all options are default."""
    options = {key: artifact[key] for key, usual in _URI_DEFAULTS.items() if artifact[key] != usual}
    if "destPath" in artifact:
        options["output_file"] = artifact["destPath"]
    return {"uri": artifact["uri"], **options} if options else artifact["uri"]


def add_variables(job: Json, where: str, env: dict[str, str], report: Report) -> None:
    """Set the job's `env`. Names that only Docker accepts, like a.b, become Docker parameters."""
    for name, value in env.items():
        try:
            job.setdefault("env", {}).update(parse_variables(where, {name: value}))
        except InvalidValue as error:
            if "image" in job and not name.isidentifier() and "=" not in name:
                job["docker"].setdefault("parameters", []).append(f"env={name}={value}")
            else:
                report.refuse(path(where, name.partition("=")[0]), HIDDEN, error.reason)
