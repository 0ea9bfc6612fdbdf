"""Job specifications, and their validation from JSON documents."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from frameworks.common import job_fields
from mesos_py.base.local_hosts import agent_name
from mesos_py.config import fields
from mesos_py.config.types import duration_s, megabytes
from mesos_py.errors import InvalidValue
from mesos_py.model.minimum_size import charged_size
from mesos_py.resources import Resources
from mesos_py.scheduler.needs import MIN_TIME_LIMIT_S

MAX_NAME: Final = 100
MAX_INSTANCES: Final = 100_000
MAX_PRIORITY: Final = 20
MAX_RETRIES: Final = 1000
FIRST_RETRY_S: Final = 0.5
MAX_HOSTS: Final = 1000
MAX_INPUTS: Final = 1000
# Keeps transfer costs below one step of priority.
MAX_INPUT_MB: Final = 20 * 1024**2
MAX_BANDWIDTH_MBPS: Final = 1_000_000
# Of a job's command, variables, URIs, image and labels, and again of each task's variables.
MAX_TEXT_BYTES: Final = 64 * 1024
# Tasks with their own inputs, times `hosts`.
MAX_HOST_ARCS: Final = 1_000_000

_FIELDS: Final = (
    *("name", "command", "instances", *job_fields.AMOUNTS, "resources"),
    *("env", "uris", "image", "hosts"),
    *("retries", "priority", "restartable", "inputs", "bandwidth", "labels", "tasks"),
    "time_limit",
)


class Input(NamedTuple):
    """A block of data that a task reads, and the hosts that have a copy of it."""

    hosts: tuple[str, ...]
    size_mb: float


class TaskSpec(NamedTuple):
    """The settings of one task. They add to those of its job."""

    inputs: tuple[Input, ...] = ()
    env: tuple[tuple[str, str], ...] = ()


@dataclass(frozen=True)
class JobSpec:
    """A valid job. docs/reference/engines/flow.md describes the fields.

    Attributes:
        command: A shell command, or a program and its arguments.
        needs: The resources of each task.
        tasks: Empty, or one entry per instance.
        ports: The number of ports of each task. Only `flow run` sets it.
        retry_delay_s: The pause before a task's first retry. Only `flow run` sets it.
    """

    name: str
    command: str | tuple[str, ...]
    needs: Resources
    instances: int = 1
    env: Mapping[str, str] = field(default_factory=dict)
    uris: tuple[str, ...] = ()
    image: str = ""
    hosts: tuple[str, ...] = ()
    retries: int = 0
    priority: int = 0
    restartable: bool = False
    inputs: tuple[Input, ...] = ()
    bandwidth_mbps: float = 0.0
    labels: Mapping[str, str] = field(default_factory=dict)
    tasks: tuple[TaskSpec, ...] = ()
    time_limit_s: float | None = None
    ports: int = 0
    retry_delay_s: float = FIRST_RETRY_S


def parse_job(document: object) -> JobSpec:
    """Validate a decoded job file. Raises InvalidValue naming the field."""
    job = fields.table("job", document, _FIELDS, prefix="")
    inputs = _inputs("inputs", job.get("inputs", []))
    tasks = fields.items("tasks", job.get("tasks", []), MAX_INSTANCES, _task)
    if "tasks" in job and not tasks:
        raise InvalidValue("tasks", [], "must not be empty")
    instances = fields.integer("instances", job.get("instances", len(tasks) or 1), 1, MAX_INSTANCES)
    if tasks and instances != len(tasks):
        raise InvalidValue("instances", instances, f"must equal the number of tasks, {len(tasks)}")
    restartable = fields.boolean("restartable", job.get("restartable", False))
    name = fields.name("name", job.get("name", "job"))
    if len(name) > MAX_NAME:
        raise InvalidValue("name", name, f"must have at most {MAX_NAME} characters")
    spec = JobSpec(
        name=name,
        command=job_fields.command("command", job.get("command")),
        needs=charged_size(job_fields.resources(job)),
        instances=instances,
        env=job_fields.variables("env", job.get("env", {})),
        uris=fields.items("uris", job.get("uris", []), 100, fields.name),
        image=fields.name("image", job["image"]) if "image" in job else "",
        hosts=_hosts("hosts", job["hosts"]) if "hosts" in job else (),
        retries=fields.integer("retries", job.get("retries", 0), 0, MAX_RETRIES),
        priority=fields.integer("priority", job.get("priority", 0), 0, MAX_PRIORITY),
        restartable=restartable,
        inputs=inputs,
        bandwidth_mbps=_bandwidth("bandwidth", job.get("bandwidth", 0)),
        labels=fields.texts("labels", job.get("labels", {})),
        tasks=tasks,
        time_limit_s=_time_limit(job["time_limit"]) if "time_limit" in job else None,
    )
    _check_totals(spec)
    return spec


def _bandwidth(where: str, value: object) -> float:
    """Validate a rate in Mbit/s."""
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise InvalidValue(where, value, "must be a number of Mbit/s")
    if value != 0 and not 0.001 <= value <= MAX_BANDWIDTH_MBPS:
        raise InvalidValue(where, value, f"must be 0, or from 0.001 to {MAX_BANDWIDTH_MBPS} Mbit/s")
    return float(value)


def _input(where: str, value: object) -> Input:
    """Validate one entry of `inputs`."""
    # Jobs have up to millions of inputs, most of them in the plainest form.
    if type(value) is dict and len(value) == 2:
        hosts, size = value.get("hosts"), value.get("size")
        plain = (
            type(hosts) is list and 0 < len(hosts) <= MAX_HOSTS and all(map(fields.is_name, hosts))
        )
        if plain and type(size) is int and 0 < size <= MAX_INPUT_MB:
            return Input(tuple(dict.fromkeys(map(_host, value["hosts"]))), float(size))
    entry = fields.table(where, value, ("hosts", "size"))
    for key in ("hosts", "size"):
        if key not in entry:
            raise InvalidValue(where, value, f"must have {key!r}")
    size_mb = megabytes.read_field(f"{where}.size", entry["size"])
    if not 0 < size_mb <= MAX_INPUT_MB:
        raise InvalidValue(f"{where}.size", entry["size"], "must be above 0 and at most 20TB")
    return Input(_hosts(f"{where}.hosts", entry["hosts"]), size_mb)


def _check_input_total(where: str, size_mb: float) -> None:
    """Raise InvalidValue if one task reads more than the limit."""
    if size_mb > MAX_INPUT_MB:
        raise InvalidValue(where, f"{size_mb:.0f}MB", "must add up to at most 20TB per task")


def _check_totals(spec: JobSpec) -> None:
    shared_mb = sum(each.size_mb for each in spec.inputs)
    _check_input_total("inputs", shared_mb)
    own = [(index, task.inputs) for index, task in enumerate(spec.tasks) if task.inputs]
    for index, inputs in own:
        _check_input_total(f"tasks[{index}].inputs", shared_mb + sum(i.size_mb for i in inputs))
    shared_hosts = len(spec.hosts) + sum(len(each.hosts) for each in spec.inputs)
    if len(own) * shared_hosts > MAX_HOST_ARCS:
        reason = f"with {len(own)} tasks that have inputs, the job's own `hosts` and `inputs`"
        limit = MAX_HOST_ARCS // len(own)
        raise InvalidValue("hosts", shared_hosts, f"{reason} may name at most {limit} hosts")
    words = [spec.command] if isinstance(spec.command, str) else spec.command
    size = _size([*words, *spec.uris, spec.image], spec.env, spec.labels)
    if size > MAX_TEXT_BYTES:
        reason = f"command, env, uris, image and labels may total at most {MAX_TEXT_BYTES} bytes"
        raise InvalidValue("command", f"{size} bytes", reason)


def _size(texts: list[str], *tables: Mapping[str, str]) -> int:
    texts += [key + value for table in tables for key, value in table.items()]
    # Count the framing too, or many empty strings would cost nothing.
    return sum(len(text.encode()) + 8 for text in texts)


def _task(where: str, value: object) -> TaskSpec:
    task = fields.table(where, value, ("inputs", "env"))
    env = job_fields.variables(f"{where}.env", task["env"]) if "env" in task else {}
    if env and (size := _size([], env)) > MAX_TEXT_BYTES:
        raise InvalidValue(f"{where}.env", f"{size} bytes", f"must be at most {MAX_TEXT_BYTES}")
    return TaskSpec(_inputs(f"{where}.inputs", task.get("inputs", [])), tuple(env.items()))


def _inputs(where: str, value: object) -> tuple[Input, ...]:
    return fields.items(where, value, MAX_INPUTS, _input)


def _hosts(where: str, value: object) -> tuple[str, ...]:
    hosts = fields.items(where, value, MAX_HOSTS, fields.name)
    if not hosts:
        raise InvalidValue(where, value, "must not be empty")
    return tuple(dict.fromkeys(map(_host, hosts)))


def _host(name: str) -> str:
    return sys.intern(agent_name(name))


def _time_limit(value: object) -> float:
    try:
        limit_s = float(duration_s.read(value))
    except ValueError as error:
        raise InvalidValue("time_limit", value, f"{error}; allowed: {duration_s.allowed}") from None
    if limit_s < MIN_TIME_LIMIT_S:
        raise InvalidValue("time_limit", value, "must be at least 1ms")
    return limit_s
