"""A whole job definition: its task, its instance count and its policies."""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from frameworks.common import job_fields
from frameworks.jobs.core.spec import expansion
from frameworks.jobs.core.spec.backoff import DEFAULT_BACKOFF, Backoff, parse_backoff
from frameworks.jobs.core.spec.gang import MAX_MEMBERS
from frameworks.jobs.core.spec.grid import size_of
from frameworks.jobs.core.spec.notify import SILENT, Notify, parse_notify
from frameworks.jobs.core.spec.rules import MAX_RULES
from frameworks.jobs.core.spec.schedule import Schedule, parse_schedule
from frameworks.jobs.core.spec.task import TaskSpec, parse_task
from frameworks.jobs.core.spec.volume import INDEX
from frameworks.jobs.protocol import OWNER
from mesos_py.base.ids import check_role
from mesos_py.config import fields
from mesos_py.errors import InvalidValue
from mesos_py.model.stopping import (
    DEFAULT_GRACE_S,
    DEFAULT_KILL_MODE,
    Notice,
    kill_mode,
    parse_notice,
    stop_signal_name,
)
from mesos_py.model.task_units import check_priority, is_short
from mesos_py.scheduler.needs import MIN_TIME_LIMIT_S
from mesos_py.scheduler.retry import RetryPolicy

SERVICE: Final = "service"
SYSTEM: Final = "system"
BATCH: Final = "batch"
MAX_NAME: Final = 100
MAX_SERVICE_INSTANCES: Final = 10_000
MAX_BATCH_INSTANCES: Final = 100_000
MAX_PARENTS: Final = 32
MAX_LABEL_BYTES: Final = 16 * 1024 * 1024

_NAME_PART: Final = re.compile(r"[A-Za-z0-9_][A-Za-z0-9._-]*")
# The time that the default `update.deadline` allows for a launch, before `health.grace` begins.
_LAUNCH_S: Final = 180.0
_USUAL_RETRIES: Final = RetryPolicy()
_SERVICE_FIELDS: Final = ("drain", "update", "backoff")
_BATCH_FIELDS: Final = (
    *("parallel", "retries", "timeout", "schedule", "paused", "delete_after"),
    *("gang", "preemptible", "pausable", "timeout_notice", "wait_for_dependents", "max_failures"),
    *("rerun", "preemption_signal", "interactive", "terminal", "notify", "outputs"),
    *("retry_delay", "pipe", "grid"),
)
_COUNTED_FIELDS: Final = ("instances", "max_per", "spread", "replace_after")
FIELDS: Final = (
    *("name", "type", "command", *job_fields.AMOUNTS, "resources", "role", "user", "env", "labels"),
    *("uris", "image", "docker", "network", "mounts", "volume", "secret_env", "secret_files"),
    *("kill_grace", "after", "require", "avoid", "compat_env", "containerizer", "registry_config"),
    *("priority", "kill_signal", "rlimits", *_COUNTED_FIELDS, *_SERVICE_FIELDS, *_BATCH_FIELDS),
    *("files", "files_digest", "templates", "expand_variables", "setup", "sidecars", "kill_mode"),
    *("project", "venv", "ports", "health"),
)
_INAPPLICABLE: Final = {
    SERVICE: _BATCH_FIELDS,
    SYSTEM: (*_BATCH_FIELDS, *_COUNTED_FIELDS),
    BATCH: _SERVICE_FIELDS,
}
_UPDATE_FIELDS: Final = (
    *("surge", "unavailable", "canary", "promote", "stable_for", "failures", "deadline"),
    "rollback",
)


@dataclass(frozen=True, slots=True)
class UpdatePolicy:
    """The rolling update settings from a job's `update` table."""

    surge: int
    unavailable: int
    canary: int
    manual: bool
    stable_s: float
    failures: int
    deadline_s: float
    rollback: bool


@dataclass(frozen=True, slots=True)
class JobSpec:
    """A validated job definition.

    `replace_after_s` is infinite for "never". `pausable` is None if the job does not set it.
    """

    name: str
    type: str
    task: TaskSpec
    role: str | None
    instances: int
    labels: Mapping[str, str]
    kill_grace_s: float
    after: tuple[str, ...]
    replace_after_s: float
    spread: tuple[str, ...]
    drain_s: float
    update: UpdatePolicy
    parallel: int
    retries: int
    timeout_s: float | None
    schedule: Schedule | None
    paused: bool
    delete_after_s: float | None
    priority: int
    preemptible: bool
    pausable: bool | None
    # If empty, the image's STOPSIGNAL is used. Without a STOPSIGNAL, the default is SIGTERM.
    kill_signal: str = ""
    timeout_notice: Notice | None = None
    wait_for_dependents: bool = False
    max_failures: int = MAX_BATCH_INSTANCES
    backoff: Backoff = DEFAULT_BACKOFF
    rerun: bool = True
    # If empty, `kill_signal` is used.
    preemption_signal: str = ""
    kill_mode: str = DEFAULT_KILL_MODE
    interactive: bool = False
    notify: Notify = SILENT
    retry_delay_s: float = _USUAL_RETRIES.first_delay_s

    def starts_together(self, waiting: int) -> bool:
        """Return whether this many waiting instances must start at once, or not at all."""
        is_whole = self.task.start_gang is not None and waiting == self.instances
        return is_whole or self.task.gang is not None

    @property
    def pausable_by_default(self) -> bool:
        """The default of `pausable`: true for batch jobs, except gangs, servers and short jobs."""
        task = self.task
        is_excluded = task.start_gang or task.ports or task.health or is_short(self.hard_limit_s)
        return self.type == BATCH and not is_excluded

    @property
    def hard_limit_s(self) -> float | None:
        """The run time after which the agent sends SIGKILL: `timeout` plus the grace period."""
        return None if self.timeout_s is None else self.timeout_s + self.kill_grace_s

    @property
    def retry_policy(self) -> RetryPolicy:
        """The rules for retrying a batch task."""
        first_s = self.retry_delay_s
        max_s = max(first_s, _USUAL_RETRIES.max_delay_s)
        return RetryPolicy(self.retries, first_s, max_s, restartable=True, rerun=self.rerun)


def parse_job(document: object) -> JobSpec:
    """Validate a decoded job file. Raises InvalidValue naming the field."""
    if isinstance(document, dict):
        reason = 'applies only to a gang; put it in that table, as in gang = { same = "rack" }'
        fields.refuse(document, ("same", "prefer_same"), reason)
    job = fields.table("job", document, FIELDS, prefix="")
    name = check_name("name", job.get("name"))
    kind = fields.choice("type", job.get("type"), SERVICE, SYSTEM, BATCH)
    fields.refuse(job, _INAPPLICABLE[kind], f"does not apply to a {kind} job")
    task = parse_task(job)
    expansion.check(job, task)
    low, high = (1, MAX_BATCH_INSTANCES) if kind == BATCH else (0, MAX_SERVICE_INSTANCES)
    if (combinations := size_of(task.grid)) > high:
        raise InvalidValue("grid", f"{combinations} combinations", f"may have at most {high}")
    spread = job.get("spread", [] if kind == BATCH else "hostname")
    timeout_s = _optional_duration(job, "timeout", MIN_TIME_LIMIT_S)
    is_served = task.ports and kind != BATCH
    spec = JobSpec(
        name=name,
        type=kind,
        task=task,
        role=parse_role("role", job["role"]) if "role" in job else None,
        instances=fields.integer("instances", job.get("instances", size_of(task.grid)), low, high),
        labels=_labels(job.get("labels", {})),
        kill_grace_s=job_fields.duration("kill_grace", job.get("kill_grace", DEFAULT_GRACE_S)),
        after=fields.items("after", _listed(job.get("after", [])), MAX_PARENTS, check_reference),
        replace_after_s=_replace_after(job, task),
        spread=fields.items("spread", _listed(spread), MAX_RULES, fields.name),
        drain_s=job_fields.duration("drain", job.get("drain", "5s" if is_served else "0s")),
        update=_update(job.get("update", {}), kind, task),
        parallel=fields.integer("parallel", job.get("parallel", high), 1, high),
        retries=fields.integer("retries", job.get("retries", 0), 0, 1000),
        timeout_s=timeout_s,
        schedule=parse_schedule(job["schedule"]) if "schedule" in job else None,
        paused=fields.boolean("paused", job.get("paused", False)),
        delete_after_s=_optional_duration(job, "delete_after", 1),
        priority=check_priority("priority", job.get("priority", 0)),
        preemptible=fields.boolean("preemptible", job.get("preemptible", False)),
        pausable=fields.boolean("pausable", job["pausable"]) if "pausable" in job else None,
        kill_signal=_stop_signal(job, "kill_signal"),
        preemption_signal=_stop_signal(job, "preemption_signal"),
        kill_mode=kill_mode("kill_mode", job.get("kill_mode", DEFAULT_KILL_MODE)),
        rerun=fields.boolean("rerun", job.get("rerun", True)),
        interactive=fields.boolean("interactive", job.get("interactive", False)),
        notify=parse_notify(job.get("notify", False)),
        timeout_notice=_notice(job, timeout_s),
        wait_for_dependents=fields.boolean(
            "wait_for_dependents", job.get("wait_for_dependents", False)
        ),
        max_failures=fields.integer("max_failures", job.get("max_failures", high), 1, high),
        backoff=parse_backoff(job["backoff"]) if "backoff" in job else DEFAULT_BACKOFF,
        retry_delay_s=job_fields.duration(
            "retry_delay", job.get("retry_delay", _USUAL_RETRIES.first_delay_s)
        ),
    )
    _check_combinations(job, spec)
    check_label_size(spec, spec.instances)
    return spec


def fields_of(kind: str) -> set[str]:
    """Return the top-level fields of a type of job, or all fields if the type is unknown."""
    return set(FIELDS).difference(_INAPPLICABLE.get(kind, ()))


def check_name(where: str, value: object) -> str:
    """Validate the name of a job."""
    if value is None:
        raise InvalidValue(where, None, "is required")
    name = fields.text(where, value)
    if len(name) > MAX_NAME or not all(map(_NAME_PART.fullmatch, name.split("/"))):
        reason = (
            f"must be 1 to {MAX_NAME} letters, digits, '.', '_' and '-', with '/' between parts"
        )
        raise InvalidValue(where, name, f"{reason}, and no part may start with '.' or '-'")
    return name


def check_reference(where: str, value: object) -> str:
    """Validate a reference to a job: NAME or NAME@OWNER."""
    name, at, owner = fields.text(where, value).partition("@")
    if at and not OWNER.fullmatch(owner):
        raise InvalidValue(where, value, "must be NAME or NAME@OWNER")
    return check_name(where, name) + at + owner


def parse_role(where: str, value: object) -> str:
    """Validate the name of a role."""
    return check_role(where, fields.text(where, value))


def check_label_size(spec: JobSpec, instances: int, whose: str = "its") -> None:
    """Raise InvalidValue if the labels of all instances would make discovery replies too large."""
    pairs = (pair for port in spec.task.ports for pair in {**spec.labels, **port.labels}.items())
    if instances * (size := sum(len((k + v).encode()) for k, v in pairs)) > MAX_LABEL_BYTES:
        reason = f"because discovery repeats {size} bytes of {whose} labels for each"
        raise InvalidValue(
            "instances", instances, f"must be at most {MAX_LABEL_BYTES // size}, {reason}"
        )


def _check_combinations(job: Mapping[str, Any], spec: JobSpec) -> None:
    if spec.after:
        fields.refuse(job, ("delete_after",), "cannot be combined with after")
    if spec.schedule:
        fields.refuse(job, ("delete_after",), "cannot be combined with schedule")
        if spec.wait_for_dependents and spec.schedule.overlap == "allow":
            raise InvalidValue(
                "schedule.overlap", "allow", "cannot be combined with wait_for_dependents"
            )
    if spec.task.has_terminal:
        fields.refuse(job, ("setup", "sidecars"), "cannot be combined with terminal")
    if spec.task.grid and spec.instances != (size := size_of(spec.task.grid)):
        raise InvalidValue("instances", spec.instances, f"the grid has {size} combinations")
    if spec.task.gang:
        fields.refuse(job, ("max_failures",), "cannot be combined with gang")
    if spec.task.start_gang:
        fields.refuse(job, ("parallel", "grid"), "cannot be combined with gang")
        if spec.instances > MAX_MEMBERS:
            raise InvalidValue(
                "instances", spec.instances, f"a gang may have at most {MAX_MEMBERS}"
            )
    for pattern in (each.pattern for each in spec.task.volumes):
        if spec.instances > 1 and INDEX not in pattern:
            raise InvalidValue("volume", pattern, f"needs {INDEX} for more than one instance")
        if spec.type == SYSTEM and INDEX in pattern:
            raise InvalidValue("volume", pattern, "a system job needs the same ID on each agent")


def _listed(value: object) -> object:
    return [value] if isinstance(value, str) else value


def _optional_duration(job: Mapping[str, Any], key: str, min_s: float) -> float | None:
    return job_fields.duration(key, job[key], min_s) if key in job else None


def _stop_signal(job: Mapping[str, Any], key: str) -> str:
    return stop_signal_name(key, job[key]) if key in job else ""


def _notice(job: Mapping[str, Any], timeout_s: float | None) -> Notice | None:
    if "timeout_notice" not in job:
        return None
    return parse_notice("timeout_notice", job["timeout_notice"], "timeout", timeout_s)


def _labels(value: object) -> dict[str, str]:
    labels = fields.texts("labels", value)
    for key in labels:
        if key.startswith("mesos_py."):
            raise InvalidValue("labels", key, "the prefix mesos_py. is reserved")
    return labels


def _replace_after(job: Mapping[str, Any], task: TaskSpec) -> float:
    # If nothing can replace a task, giving it up would only lose its work.
    is_irreplaceable = task.is_pinned or job["type"] == SYSTEM or job.get("rerun") is False
    # A batch task may still be writing its results. See `control.outages`.
    must_run_once = job["type"] == BATCH and job.get("preemptible") is not True
    given = job.get("replace_after", "never" if is_irreplaceable or must_run_once else "0s")
    if given == "never":
        return math.inf
    if task.volumes:
        raise InvalidValue("replace_after", given, 'must be "never" with a volume')
    return job_fields.duration("replace_after", given)


def _update(value: object, kind: str, task: TaskSpec) -> UpdatePolicy:
    given = fields.table("update", value, _UPDATE_FIELDS)

    def count(key: str, default: int, low: int = 0) -> int:
        return fields.integer(f"update.{key}", given.get(key, default), low, MAX_SERVICE_INSTANCES)

    in_place = bool(task.rules.max_per or task.fixed_ports or task.volumes or kind == SYSTEM)
    promote = fields.choice("update.promote", given.get("promote", "auto"), "auto", "manual")
    policy = UpdatePolicy(
        surge=count("surge", int(not in_place)),
        unavailable=count("unavailable", int(in_place)),
        canary=count("canary", 0),
        manual=promote == "manual",
        stable_s=job_fields.duration("update.stable_for", given.get("stable_for", "10s")),
        failures=count("failures", 3, 1),
        deadline_s=job_fields.duration("update.deadline", given.get("deadline", "10m"), 1),
        rollback=fields.boolean("update.rollback", given.get("rollback", True)),
    )
    if task.health and "deadline" not in given:
        needed_s = task.health.start_s + policy.stable_s + _LAUNCH_S
        policy = replace(policy, deadline_s=max(policy.deadline_s, needed_s))
    if not (policy.surge or policy.unavailable or task.named_volumes):
        key, other = ("surge", "unavailable") if "surge" in given else ("unavailable", "surge")
        raise InvalidValue(f"update.{key}", 0, f"needs a positive update.{other}")
    if policy.manual and not policy.canary:
        raise InvalidValue("update.promote", promote, "needs a positive update.canary")
    if policy.deadline_s <= policy.stable_s:
        reason = f"must be longer than update.stable_for ({given.get('stable_for', '10s')})"
        raise InvalidValue("update.deadline", given.get("deadline", "10m"), reason)
    if task.volumes or (kind == SYSTEM and task.fixed_ports):
        reason = (
            f"must be 0, because two tasks cannot share a {'volume' if task.volumes else 'port'}"
        )
        fields.refuse(given, filter(given.get, ("surge", "canary")), reason, "update.")
    if task.named_volumes:
        # The old task must stop before its successor opens the data. `apply` warns of a surge.
        return replace(policy, surge=0, unavailable=max(1, policy.unavailable))
    return policy
