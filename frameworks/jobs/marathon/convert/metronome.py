"""Convert a Metronome job to a batch job."""

from __future__ import annotations

from typing import Any, Final

from frameworks.jobs.core.spec import cron_spellings
from frameworks.jobs.core.spec.schedule import parse_schedule
from frameworks.jobs.marathon.convert import containers, intervals, tasks, validation
from frameworks.jobs.marathon.convert.constraints import MAX_CONSTRAINTS, constraint, placement
from frameworks.jobs.marathon.convert.report import Report
from frameworks.jobs.marathon.convert.schema import (
    REQUIRED,
    Json,
    Table,
    boolean,
    choice,
    compact,
    integer,
    list_of,
    map_of,
    read_only,
    read_or_defaults,
    record,
    text,
    warned,
)
from mesos_py.errors import InvalidValue

_OVERLAP: Final = {"ALLOW": "allow", "FORBID": "skip", "REPLACE": "replace"}


def _constraint(where: str, given: Json, report: Report) -> Any:
    return constraint("EQ", "IS", "LIKE", "UNLIKE")(where, list(given.values()), report)


def _ucr(where: str, given: Json, report: Report) -> Json:
    report.warn(where, containers.ANY_CONTAINERIZER)
    return given | {"image": given["image"]["id"], "forcePullImage": given["image"]["forcePull"]}


def _cron(where: str, value: object, report: Report) -> str:
    cron = str(cron_spellings.cron(text(where, value, report)))
    try:
        parse_schedule({"cron": cron})
    except InvalidValue as error:
        raise InvalidValue(where, value, error.reason) from None
    return cron


_CONSTRAINT: Final[Table] = dict.fromkeys(("attribute", "operator", "value"), (text, REQUIRED))
_PLACEMENT: Final[Table] = {
    "constraints": list_of(record(_CONSTRAINT, _constraint), MAX_CONSTRAINTS)
}
_IMAGE: Final[Table] = {
    "id": (containers.image, REQUIRED),
    "kind": choice("docker"),
    "forcePull": (boolean, False),
}
_UCR: Final[Table] = {
    "image": (record(_IMAGE), REQUIRED),
    "privileged": containers.DOCKER["privileged"],
}
_RESTART: Final[Table] = {
    "policy": choice("NEVER", refused={"ON_FAILURE": "set a number of retries in the job file"}),
    "activeDeadlineSeconds": warned(tasks.SECONDS, "becomes timeout, which kills a longer run", 0),
}
_RUN: Final[Table] = {
    **tasks.PROCESS,
    "artifacts": (tasks.artifacts("outputFile"), []),
    "docker": record(containers.DOCKER),
    "ucr": record(_UCR, _ucr),
    "volumes": (containers.VOLUMES, []),
    "networks": (containers.NETWORKS, []),
    "placement": (record(_PLACEMENT), {}),
    "restart": (record(_RESTART), {}),
    "maxLaunchDelay": warned(integer(), "ignored; a run waits for resources without a limit", 3600),
}
_SCHEDULE: Final[Table] = {
    "id": warned(text, "ignored; schedules have no names", "default"),
    "cron": (_cron, REQUIRED),
    "timezone": (intervals.time_zone, "UTC"),
    "startingDeadlineSeconds": (tasks.SECONDS, 900),
    "concurrencyPolicy": (choice(*_OVERLAP), "ALLOW"),
    "enabled": (boolean, True),
    "nextRunAt": read_only,
}
_READ_RUN: Final = record(_RUN)
_JOB: Final[Table] = {
    "id": (text, ""),
    "description": warned(text, "ignored"),
    "labels": map_of(text),
    "run": (_READ_RUN, _READ_RUN("", {}, Report())),
    "schedules": (list_of(record(_SCHEDULE)), []),
    "dependencies": (list_of(record({"id": (text, REQUIRED)})), []),
    **dict.fromkeys(("activeRuns", "history", "historySummary"), read_only),
}
_READ_JOB: Final = record(_JOB)
_SOURCES: Final = {
    "name": "id",
    "command": "run.cmd",
    **{key: f"run.{key}" for key in ("cpus", "mem", "disk", "gpus", "user", "env")},
    "uris": "run.artifacts",
    "image": "run.docker.image",
    "docker": "run.docker.parameters",
    "mounts": "run.volumes",
    "after": "dependencies",
    "timeout": "run.restart.activeDeadlineSeconds",
    **dict.fromkeys(("require", "avoid"), "run.placement.constraints"),
}


def convert(raw: Json, report: Report) -> Json:
    """Convert a Metronome job to a validated batch job definition."""
    given = read_or_defaults(_READ_JOB, raw, report)
    run = given["run"]
    if "docker" in run and "ucr" in run:
        report.refuse("run.ucr", run["ucr"], "cannot be combined with run.docker")
    docker = run.get("docker") or run.get("ucr", {})
    job = {
        "name": given["id"],
        "type": "batch",
        # Metronome launches tasks with Marathon's code, so its tasks expect Marathon's environment
        # variables.
        "compat_env": "marathon",
        "command": tasks.command("run", run, report),
        **tasks.resources(run),
        "user": tasks.user("run.user", run.get("user"), docker, report),
        **containers.container_fields(docker, "run.volumes", run["volumes"], report),
        "network": containers.job_network(
            "run.docker.parameters",
            docker,
            report,
            bridged={"mode": "container/bridge"} in run["networks"],
        ),
        "uris": list(map(tasks.uri, run["artifacts"])),
        "labels": given.get("labels"),
        **placement(_SOURCES["require"], run["placement"].get("constraints", []), report),
        "kill_grace": tasks.duration(run.get("taskKillGracePeriodSeconds")),
        "timeout": tasks.duration(run["restart"].get("activeDeadlineSeconds") or None),
        **_trigger(given, report),
    }
    tasks.add_variables(job, "run.env", run["env"], report)
    job = compact(job)
    validation.check(job, _SOURCES, report)
    return job


def _trigger(given: Json, report: Report) -> Json:
    parents = list(dict.fromkeys(each["id"] for each in given["dependencies"]))
    if not given["schedules"]:
        if parents:
            return {"after": parents}
        report.warn("schedules", "there are none, so the job runs only on `job start`")
        return {"paused": True}
    if parents:
        report.refuse("dependencies", parents, "cannot be combined with schedules")
    first, *others = given["schedules"]
    for position, each in enumerate(others, 1):
        report.refuse(f"schedules[{position}]", each["cron"], "a job has only one schedule")
    schedule = {
        "cron": first["cron"],
        "timezone": first["timezone"],
        "overlap": _OVERLAP[first["concurrencyPolicy"]],
        "late": tasks.duration(max(1, first["startingDeadlineSeconds"])),
    }
    return {"schedule": schedule, "paused": not first["enabled"] or None}
