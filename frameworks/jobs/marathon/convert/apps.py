"""Normalize a Marathon app, and convert the normalized app to a service."""

from __future__ import annotations

import math
import posixpath
from typing import Any, Final

from frameworks.jobs.core.spec.backoff import MAX_FACTOR, MIN_DELAY_S
from frameworks.jobs.core.spec.job import MAX_SERVICE_INSTANCES
from frameworks.jobs.marathon.convert import (
    checks,
    containers,
    health,
    ports,
    tasks,
    validation,
    volumes,
)
from frameworks.jobs.marathon.convert.constraints import MAX_CONSTRAINTS, constraint, placement
from frameworks.jobs.marathon.convert.report import Report
from frameworks.jobs.marathon.convert.schema import (
    Json,
    Table,
    boolean,
    choice,
    compact,
    integer,
    list_of,
    map_of,
    number,
    read_only,
    read_or_defaults,
    record,
    refused,
    text,
    warned,
)
from mesos_py.errors import InvalidValue

READ_ONLY: Final = frozenset(
    {
        *("version", "versionInfo", "deployments", "readinessCheckResults", "lastTaskFailure"),
        *("tasks", "tasksStaged", "tasksRunning", "tasksHealthy", "tasksUnhealthy", "taskStats"),
    }
)
NO_PODS: Final = "pods are not converted; write a job file with sidecars, or one app per container"
# Marathon extracts an entry of `uris` only if it has one of these suffixes.
_ARCHIVES: Final = (".tgz", ".tar.gz", ".tbz2", ".tar.bz2", ".txz", ".tar.xz", ".zip")
# The default values of `expungeAfterSeconds` in Marathon 1.4.
_OLD_EXPUNGE_S: Final = (600, 604_800)
_PINNED: Final = "ignored; an instance with a volume waits for its agent"
_UPDATE_DEADLINE_S: Final = 600


def _container(where: str, given: Json, report: Report) -> Json:
    kind = given.get("type", "DOCKER") if "docker" in given else "MESOS"
    if kind == "MESOS" and "docker" in given:
        report.warn(f"{where}.type", containers.ANY_CONTAINERIZER)
    elif given.get("type", kind) != kind:
        report.refuse(f"{where}.docker", None, "needs an image with the type DOCKER")
    return given | {"type": kind}


def _uri(where: str, value: object, report: Report) -> Json | None:
    uri = tasks.location(where, value, report)
    flags = {"extract": uri.endswith(_ARCHIVES), "executable": False, "cache": False}
    return {"uri": uri, **flags} if uri else None


def _roles(where: str, value: object, report: Report) -> Any:
    roles = list_of(text)(where, value, report)
    if "*" not in roles:
        reason = (
            "jobs also use unreserved resources, so the app could run on any agent; "
            "set role instead, and select the agents with a constraint"
        )
        raise InvalidValue(where, ", ".join(roles), reason)
    if set(roles) != {"*"}:
        report.warn(where, "the job uses unreserved resources and those of its own role")
    return roles


def _unreachable(where: str, value: object, report: Report) -> Any:
    if isinstance(value, str):
        return choice("disabled")(where, value, report)
    given = record(_UNREACHABLE)(where, value, report)
    inactive_s = given["inactiveAfterSeconds"]
    if given.setdefault("expungeAfterSeconds", inactive_s) not in (inactive_s, *_OLD_EXPUNGE_S):
        report.warn(f"{where}.expungeAfterSeconds", "ignored; a replaced task is killed on return")
    return given


_DOCKER: Final[Table] = {
    **containers.DOCKER,
    "network": containers.DOCKER_NETWORK,
    "portMappings": ports.MAPPINGS,
    "credential": refused(containers.NO_CREDENTIALS),
    "pullConfig": refused(containers.NO_CREDENTIALS),
}
_CONTAINER: Final[Table] = {
    "type": choice("DOCKER", "MESOS"),
    "docker": record(_DOCKER, keep=["portMappings"]),
    "volumes": (volumes.ENTRIES, []),
    "portMappings": ports.MAPPINGS,
    "image": refused("belongs in container.docker.image"),
    "appc": refused("is not supported; use a Docker image"),
    "linuxInfo": refused("is not supported; use the parameters security-opt, ipc and shm-size"),
}
_UNREACHABLE: Final[Table] = {
    "inactiveAfterSeconds": (tasks.SECONDS, 0),
    "expungeAfterSeconds": integer(),
}
_UPGRADE: Final[Table] = {
    "minimumHealthCapacity": (number(1), 1.0),
    "maximumOverCapacity": (number(1), 1.0),
}
_RESIDENCY: Final[Table] = {
    "relaunchEscalationTimeoutSeconds": (integer(), 3600),
    "taskLostBehavior": (
        warned(choice("WAIT_FOREVER", "RELAUNCH_AFTER_TIMEOUT"), _PINNED, "WAIT_FOREVER"),
        "WAIT_FOREVER",
    ),
}
_CONSTRAINT: Final = constraint("UNIQUE", "CLUSTER", "GROUP_BY", "LIKE", "UNLIKE", "MAX_PER", "IS")
_KILL_SELECTION: Final = warned(
    choice("YOUNGEST_FIRST", "OLDEST_FIRST"),
    "ignored; scaling down stops unready instances, then the highest indices",
    "YOUNGEST_FIRST",
)
_APP: Final[Table] = {
    "id": (text, "/"),
    **tasks.PROCESS,
    "instances": (integer(0, MAX_SERVICE_INSTANCES), 1),
    "role": text,
    "labels": (map_of(text), {}),
    "uris": list_of(_uri),
    "fetch": (tasks.artifacts("outputFile"), []),
    "container": record(_CONTAINER, _container, keep=["portMappings"]),
    "networks": containers.NETWORKS,
    "ports": ports.NUMBERS,
    "portDefinitions": ports.DEFINITIONS,
    "requirePorts": (boolean, False),
    "healthChecks": (checks.read_health_checks, []),
    "constraints": (list_of(_CONSTRAINT, MAX_CONSTRAINTS), []),
    "dependencies": (list_of(text), []),
    "upgradeStrategy": (record(_UPGRADE), dict.fromkeys(_UPGRADE, 1.0)),
    "unreachableStrategy": (_unreachable, dict.fromkeys(_UNREACHABLE, 0)),
    "acceptedResourceRoles": _roles,
    "backoffSeconds": (integer(), 1),
    "backoffFactor": (number(), 1.15),
    "maxLaunchDelaySeconds": (integer(), 300),
    "taskRateLimit": warned(number(), "ignored; use backoffSeconds", 1),
    "killSelection": (_KILL_SELECTION, "YOUNGEST_FIRST"),
    "residency": record(_RESIDENCY),
    "executor": (refused(tasks.NO_EXECUTORS, "//cmd"), ""),
    "executorResources": refused(tasks.NO_EXECUTORS),
    "readinessChecks": checks.READINESS_CHECKS,
    "check": refused("is not supported; use healthChecks"),
    "ipAddress": refused(containers.NO_NETWORKS),
    "resourceLimits": refused("are not supported; raise cpus and mem"),
    "storeUrls": refused("there is no artifact store; use fetch"),
    "tty": refused("jobs have no terminal", False, "false"),
    "containers": refused(NO_PODS),
    **dict.fromkeys(("apps", "groups"), refused("belongs in a group; send groups to /v2/groups")),
    **dict.fromkeys(READ_ONLY, read_only),
}
_READ_APP: Final = record(_APP, keep=["ports", "portDefinitions"])
_SOURCES: Final = {
    "name": "id",
    "uris": "fetch",
    "image": "container.docker.image",
    "docker": "container.docker.parameters",
    "network": "container.docker.parameters",
    "volume": "container.volumes",
    "mounts": "container.volumes",
    "health": "healthChecks[0]",
    "update": "upgradeStrategy",
    "after": "dependencies",
    **dict.fromkeys(("require", "avoid", "max_per", "spread"), "constraints"),
}


def absolute(base: str, path: str) -> str:
    """Resolve the app or group ID `path` against the absolute ID `base`."""
    return "/" + posixpath.normpath(posixpath.join(base, path)).lstrip("/")


def dependency(app_id: str, path: str) -> str:
    """Return the absolute ID of an app's dependency. Both "db" and "../db" name a sibling app."""
    return absolute(app_id if ".." in path.split("/") else posixpath.dirname(app_id), path)


def read_app(raw: object, report: Report) -> Json:
    """Normalize an app to Marathon 1.11's format, omitting read-only and rejected fields."""
    app = read_or_defaults(_READ_APP, raw, report)
    app["id"] = absolute("/", app["id"])
    app["dependencies"] = [dependency(app["id"], each) for each in app["dependencies"] if each]
    app.pop("taskRateLimit", None)
    # Marathon before 1.5 lists each URI in both `fetch` and `uris`, so skip duplicates.
    fetched = {each["uri"] for each in app["fetch"]}
    app["fetch"] += [each for each in app.pop("uris", ()) if each["uri"] not in fetched]
    ports.normalize(app, report)
    if volumes.persistent(app) and isinstance(raw, dict):
        app |= {key: usual for key, usual in volumes.APP_DEFAULTS.items() if not raw.get(key)}
    elif "residency" in app:
        report.warn("residency", "ignored; only a persistent volume pins an instance to its agent")
    return app


def job_of(app: Json, report: Report) -> Json:
    """Convert an app that `read_app` has normalized to a job definition."""
    container, unreachable = app.get("container", {}), app["unreachableStrategy"]
    docker, (volume, mounts) = container.get("docker", {}), volumes.split(app, report)
    job = {
        "name": app["id"].removeprefix("/"),
        "type": "service",
        "compat_env": "marathon",
        "command": tasks.command("", app, report),
        "instances": app["instances"],
        **tasks.resources(app),
        "role": None if app.get("role") == "*" else app.get("role"),
        "user": tasks.user("user", app.get("user"), docker, report),
        **containers.container_fields(docker, "container.volumes", mounts, report),
        "volume": volume,
        "network": containers.job_network(
            "container.docker.parameters", docker, report, bridged=ports.is_bridged(app)
        ),
        "ports": ports.job_ports(app),
        "uris": list(map(tasks.uri, app["fetch"])),
        "labels": app["labels"],
        **placement("constraints", app["constraints"], report),
        "after": list(dict.fromkeys(each.removeprefix("/") for each in app["dependencies"])),
        "kill_grace": tasks.duration(app.get("taskKillGracePeriodSeconds")),
        "replace_after": "never",
        "backoff": _backoff(app, report),
    }
    if volume and unreachable != "disabled":
        report.warn("unreachableStrategy", _PINNED)
    elif unreachable != "disabled":
        job["replace_after"] = tasks.duration(unreachable["inactiveAfterSeconds"] or None)
    tasks.add_variables(job, "env", app["env"], report)
    app = app | {"healthChecks": checks.effective(app, job["ports"], report)}
    for check in app["healthChecks"]:
        job["health"] = health.job_health(check, job["ports"], report)
    ports.check_distinct(app, job["ports"], report)
    job["update"] = _update(app, job, report)
    return compact(job)


def _backoff(app: Json, report: Report) -> Json:
    def bounded(key: str, low: float, high: float) -> float:
        value: float = min(max(app[key], low), high)
        if value != app[key]:
            report.warn(key, f"becomes {value}, the nearest value that a job allows")
        return value

    max_s = bounded("maxLaunchDelaySeconds", MIN_DELAY_S, tasks.MAX_SECONDS)
    return {
        "delay": f"{min(bounded('backoffSeconds', MIN_DELAY_S, math.inf), max_s)}s",
        "factor": bounded("backoffFactor", 1, MAX_FACTOR),
        "max_delay": f"{max_s}s",
    }


def strategy_of(instances: int, surge: int, unavailable: int) -> Json:
    """Convert a job's `surge` and `unavailable` counts to Marathon's `upgradeStrategy`."""
    count = max(1, instances)
    return {
        "minimumHealthCapacity": max(0, count - unavailable) / count,
        "maximumOverCapacity": min(count, surge) / count,
    }


def _update(app: Json, job: Json, report: Report) -> Json:
    # Assume at least one instance, so that an app scaled to 0 has usable limits when it resumes.
    count, strategy = max(1, app["instances"]), app["upgradeStrategy"]
    # Round before `ceil`, because 100 * 0.07 is slightly above 7 in floating point.
    unavailable = count - math.ceil(round(count * strategy["minimumHealthCapacity"], 9))
    surge = math.floor(round(count * strategy["maximumOverCapacity"], 9))
    if job["volume"]:
        if surge:
            report.warn("upgradeStrategy.maximumOverCapacity", "ignored with a persistent volume")
        surge, unavailable = 0, max(1, unavailable)
    if not unavailable and (job["max_per"] or any("host" in port for port in job["ports"])):
        warning = "stops no instance first, so with a fixed port or a limit per attribute"
        report.warn("upgradeStrategy", f"{warning}, an update needs a spare agent")
    update = {
        "surge": surge if surge or unavailable else 1,
        "unavailable": unavailable,
        "stable_for": "0s" if job.get("health") else "2s",
        "rollback": False,
    }
    for check in app["healthChecks"]:
        # Marathon deployments have no deadline. Extend the update's deadline to cover the start-up
        # time that the health check allows.
        start_s = check["delaySeconds"] + check["gracePeriodSeconds"] + check["intervalSeconds"]
        if start_s > _UPDATE_DEADLINE_S:
            update["deadline"] = tasks.duration(start_s + _UPDATE_DEADLINE_S)
    return update


def check_job(document: Json, report: Report) -> None:
    """Validate the job converted from an app, and report errors under Marathon's field names."""
    varying = {
        "command": "args" if isinstance(document.get("command"), list) else "cmd",
        "ports": "container.portMappings" if "network" in document else "portDefinitions",
    }
    validation.check(document, _SOURCES | varying, report)
