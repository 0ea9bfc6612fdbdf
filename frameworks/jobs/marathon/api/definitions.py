"""Describe a version of a service as a Marathon app."""

from __future__ import annotations

import math
import shlex
from itertools import chain, repeat
from typing import Final

from frameworks.common import job_fields
from frameworks.jobs.core.api import access
from frameworks.jobs.core.control.compat_env import timestamp
from frameworks.jobs.core.spec import JobSpec
from frameworks.jobs.core.spec.network import NEVER_KILL, Health
from frameworks.jobs.core.spec.task import TaskSpec
from frameworks.jobs.core.state.records import Job, Version
from frameworks.jobs.marathon.api.calls import Call, Json, Refusal
from frameworks.jobs.marathon.convert import volumes
from frameworks.jobs.marathon.convert.apps import read_app, strategy_of
from frameworks.jobs.marathon.convert.report import Report
from mesos_py.errors import shown
from mesos_py.v1.types_pb2 import Volume

_MAX_INT: Final = 2**31 - 1
# Fields that are hidden from callers who may only list apps, such as load balancers, because the
# values may hold passwords.
_PRIVATE: Final = ("cmd", "args", "env", "fetch", "parameters", "volumes", "command")


def app_of(job: Job, version: Version) -> Json:
    """Return a job version as a Marathon app, with only the fields that a client can set."""
    merged = derived(version.document, version.spec) | version.annotations
    app = {key: value for key, value in merged.items() if value is not None}
    if job.stopped and version is job.current:
        app["instances"] = 0
    return with_service_ports(app, version.service_ports) | {"role": version.role}


def describe(job: Job, version: Version, *, whole: bool = True) -> Json:
    """Return an app's definition and version. Private fields are included only with `whole`."""
    changed = version
    while (earlier := job.versions.get(changed.number - 1)) and _only_scales(earlier, changed):
        changed = earlier
    app, time = app_of(job, version), timestamp(version.time_s)
    info = {"lastScalingAt": time, "lastConfigChangeAt": timestamp(changed.time_s)}
    return (app if whole else _redacted(app)) | {"version": time, "versionInfo": info}


def _only_scales(old: Version, new: Version) -> bool:
    before, after = (each.document | {"instances": 0, "update": 0} for each in (old, new))
    return old.revision == new.revision and before == after


def _redacted(table: Json) -> Json:
    public = {key: value for key, value in table.items() if key not in _PRIVATE}
    for key in public.keys() & {"container", "docker"}:
        public[key] = _redacted(public[key])
    if "healthChecks" in public:
        public["healthChecks"] = list(map(_redacted, public["healthChecks"]))
    return public


def readable_versions(call: Call, job: Job) -> dict[str, Version]:
    """Return the versions that the caller may read, keyed by timestamp, newest first."""
    versions = reversed(job.versions.values())
    return {timestamp(v.time_s): v for v in versions if access.may_view(call.caller, v.user)}


def find_version(call: Call, job: Job, name: object) -> Version:
    """Return the version whose timestamp is `name`. Raises Refusal."""
    if (version := readable_versions(call, job).get(str(name))) is None:
        raise Refusal(404, f"App '/{job.name}' does not exist in version {shown(name)}")
    return version


def with_service_ports(app: Json, numbers: list[int]) -> Json:
    """Return a copy of an app with `numbers` as its service ports. Any further ports get 0."""

    def numbered(ports: list[Json], key: str) -> list[Json]:
        return [p | {key: n} for p, n in zip(ports, chain(numbers, repeat(0)), strict=False)]

    if mappings := app.get("container", {}).get("portMappings"):
        container = app["container"] | {"portMappings": numbered(mappings, "servicePort")}
        return app | {"container": container}
    if app.get("portDefinitions") and not app.get("requirePorts"):
        return app | {"portDefinitions": numbered(app["portDefinitions"], "port")}
    return app


def derived(document: Json, spec: JobSpec) -> Json:
    """Convert a job definition to the closest Marathon app, without role and service ports."""
    task = spec.task
    asked = job_fields.resources(document)
    app: Json = {
        "id": f"/{spec.name}",
        "cmd" if isinstance(task.command, str) else "args": document.get("command"),
        "instances": spec.instances,
        **{key: asked.scalars.get(key, 0) / 1000 for key in ("cpus", "mem", "disk")},
        "gpus": _whole(task.size.scalars.get("gpus", 0) / 1000),
        "user": task.user,
        "env": dict(task.env),
        "labels": dict(spec.labels),
        "fetch": _fetch(task),
        "constraints": _constraints(document, spec),
        "dependencies": [f"/{name}" for name in spec.after],
        "healthChecks": [_health(task.health)] if task.health else [],
        "taskKillGracePeriodSeconds": _whole(spec.kill_grace_s),
        "upgradeStrategy": strategy_of(spec.instances, spec.update.surge, spec.update.unavailable),
        "backoffSeconds": _whole(spec.backoff.first_s),
        "backoffFactor": spec.backoff.factor,
        "maxLaunchDelaySeconds": _whole(spec.backoff.max_s),
        "unreachableStrategy": _unreachable(spec.replace_after_s),
        **_container_and_ports(document, task),
    }
    return read_app(app, Report())


def _whole(amount: float) -> int:
    return math.ceil(min(amount, _MAX_INT))


def _unreachable(wait_s: float) -> object:
    keys = ("inactiveAfterSeconds", "expungeAfterSeconds")
    return "disabled" if wait_s == math.inf else dict.fromkeys(keys, _whole(wait_s))


def _fetch(task: TaskSpec) -> list[Json]:
    return [
        {"uri": each.value, "destPath": each.output_file}
        | {flag: getattr(each, flag) for flag in ("extract", "executable", "cache")}
        for each in task.uris
    ]


def _constraints(document: Json, spec: JobSpec) -> list[list[str]]:
    rules = spec.task.rules
    return [
        *([key, "LIKE", pattern] for key, pattern in rules.require.items()),
        *([key, "UNLIKE", pattern] for key, pattern in rules.avoid.items()),
        *([k, "UNIQUE"] if n == 1 else [k, "MAX_PER", str(n)] for k, n in rules.max_per.items()),
        *([key, "GROUP_BY"] for key in spec.spread if "spread" in document),
    ]


def _health(health: Health) -> Json:
    check, failures = health.check, health.check.consecutive_failures
    probe: Json = {"protocol": "MESOS_TCP", "portIndex": health.port}
    if check.HasField("http"):
        scheme = check.http.scheme.upper() or "HTTP"
        protocol = scheme if check.accept_redirects else f"MESOS_{scheme}"
        probe |= {"protocol": protocol, "path": check.http.path}
    elif check.HasField("command"):
        text = check.command.value if check.command.shell else shlex.join(check.command.arguments)
        probe = {"protocol": "COMMAND", "command": {"value": text}}
    return probe | {
        "delaySeconds": _whole(check.delay_seconds),
        "intervalSeconds": _whole(check.interval_seconds),
        "timeoutSeconds": _whole(check.timeout_seconds),
        "gracePeriodSeconds": _whole(check.grace_period_seconds),
        "maxConsecutiveFailures": 0 if failures == NEVER_KILL else failures,
    }


def _container_and_ports(document: Json, task: TaskSpec) -> Json:
    ports = [
        {"name": each.name, "protocol": each.protocol, "labels": dict(each.labels)}
        | ({"containerPort": each.container} if task.bridged else {})
        | {"hostPort" if task.bridged else "port": each.host}
        for each in task.ports
    ]
    container = _docker(task) if "image" in document else None
    if task.compat_env == "marathon" and len(task.volumes) == 1 and task.volumes[0].size_mb:
        container = container or {"type": "MESOS", "volumes": []}
        container["volumes"] += volumes.entries_of(task.volumes[0])
    if task.bridged:
        container = (container or {"type": "MESOS"}) | {"portMappings": ports}
        return {"container": container, "networks": [{"mode": "container/bridge"}]}
    required = bool(task.fixed_ports)
    return {"container": container, "portDefinitions": ports, "requirePorts": required}


def _docker(task: TaskSpec) -> Json:
    assert task.container is not None
    docker, image = task.container.docker, task.container.mesos.image
    on_runc = task.container.HasField("mesos")
    return {
        "type": "MESOS" if on_runc else "DOCKER",
        "docker": {
            "image": image.docker.name if on_runc else docker.image,
            "forcePullImage": docker.force_pull_image
            or (image.HasField("cached") and not image.cached),
            "privileged": docker.privileged,
            "parameters": [{"key": each.key, "value": each.value} for each in docker.parameters],
        },
        "volumes": [
            {
                "hostPath": each.host_path,
                "containerPath": each.container_path,
                "mode": Volume.Mode.Name(each.mode),
            }
            for each in task.container.volumes
        ],
    }
