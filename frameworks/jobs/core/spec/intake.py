"""Read a newly submitted definition, and name the likely cause of a mistake.

Stored definitions go through `parse_job` alone, so nothing here can affect an existing job.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple

from frameworks.common import job_fields
from frameworks.jobs.core.spec import expansion, grid, images, launchers, spellings
from frameworks.jobs.core.spec.cron_spellings import CRON_FIELDS
from frameworks.jobs.core.spec.job import FIELDS, JobSpec, parse_job
from frameworks.jobs.core.spec.schedule import Cron
from mesos_py.errors import InvalidValue
from mesos_py.model import argument_size
from mesos_py.model.minimum_size import rounding_notes

# Maps a mistaken field name to the correct field. Covers the names that other schedulers use, and
# fields that are often written outside their table.
_MEANINGS: Final = {
    word: field
    for field, words in {
        "instances": "count replicas ntasks array completions",
        "kill_signal": "stop_signal stopsignal signal",
        "mem": "memory memory_mb mem_mb ram",
        "cpus": "cpu cores vcpus",
        "gpus": "gpu",
        "command": "cmd args script entrypoint exec",
        "env": "environment variables",
        "name": "id",
        "type": "kind",
        "labels": "meta tags",
        "timeout": "time time_limit walltime",
        "retries": "retry max_retries backoff_limit",
        "max_failures": "max_failed_indexes fail_fast",
        "rerun": "requeue",
        "notify": "notifications mail email mail_type mail_user",
        "parallel": "parallelism",
        "grid": "matrix sweep parameters",
        "after": "depends_on dependencies",
        "wait_for_dependents": "wait_for_downstream",
        "require": "constraint constraints",
        "mounts": "volumes",
        "setup": "init init_containers prestart",
        "uris": "fetch artifact",
        "kill_grace": "kill_timeout stop_grace_period",
        "health": "healthcheck health_check healthchecks check",
        "schedule": "periodic",
        "schedule.cron": "cron",
        "schedule.every": "every",
        "schedule.timezone": "timezone time_zone tz",
        "schedule.overlap": "overlap",
        "update.canary": "canary",
        "update.surge": "surge max_surge",
        "update.unavailable": "unavailable max_unavailable",
        "update.rollback": "rollback auto_revert",
    }.items()
    for word in words.split()
}
_AMOUNT_EXAMPLES: Final = {"cpus": "cpus = 0.5", "mem": 'mem = "256MB"', "gpus": "gpus = 1"}
# A size without a unit is in MB. A value below this range was probably meant as GB, and a value
# above it as bytes.
_MIN_PLAIN_MB: Final = 10
_MAX_PLAIN_MB: Final = 2**24
_VARIABLE: Final = re.compile(r"\$\{[^${}]+\}|\$[A-Z][A-Z0-9_]+\b")
_UNKNOWN: Final = "is not a known field"


class Definition(NamedTuple):
    """A validated and normalized job definition, with warnings from the normalization."""

    document: dict[str, Any]
    spec: JobSpec
    warnings: list[str]


def read(given: object) -> Definition:
    """Normalize and validate a user's job definition. Raises InvalidValue naming the field."""
    document, warnings = spellings.clean(given)
    try:
        spec = parse_job(document)
    except InvalidValue as error:
        raise InvalidValue(error.field, error.value, _reason(error)) from None
    images.check(document)
    launchers.check(spec)
    _check_argument_sizes(document)
    return Definition(document, spec, warnings)


def _check_argument_sizes(document: Mapping[str, Any]) -> None:
    tables = {"": document, "health.": document.get("health", {})}
    for key in ("setup", "sidecars"):
        tables |= {f"{key}[{n}].": each for n, each in enumerate(document.get(key, ()))}
    for prefix, table in tables.items():
        command = table.get("command", ())
        for word in [command] if isinstance(command, str) else command:
            argument_size.check(f"{prefix}command", word)
        for name, value in table.get("env", {}).items():
            argument_size.check(f"{prefix}env.{name}", f"{name}={value}")


def _reason(error: InvalidValue) -> str:
    if error.reason.startswith("is not a duration") and ":" in str(error.value):
        return 'is ambiguous; write HH:MM:SS, or units as in "1h30m"'
    if not error.reason.startswith(_UNKNOWN):
        return error.reason
    table, _, key = error.field.rpartition(".")
    meant = _MEANINGS.get(key.lower(), "")
    if meant and (not table or meant.startswith(f"{table}.")):
        return f"{_UNKNOWN}; did you mean {meant!r}?"
    if table and key in FIELDS:
        header = f"[[{table.partition('[')[0]}]]" if "[" in table else f"[{table}]"
        return f"{_UNKNOWN} here; {key} is a field of the job, so move it above {header}"
    return error.reason


def doubts(document: Mapping[str, Any], spec: JobSpec) -> list[str]:
    """Return warnings about values that are valid but probably mistakes."""
    return [
        *_sizes(document),
        *rounding_notes(job_fields.resources(document)),
        *_custom_resources(document),
        *_cron_steps(spec),
        *_escapes(document),
        *_placeholders(document),
        *expansion.doubts(document, spec.task),
        *(
            f"command: {word!r} stays as text, because the grid has no such parameter"
            for word in grid.unknown_placeholders(document)
        ),
    ]


def _placeholders(document: Mapping[str, Any]) -> Iterator[str]:
    """Yield warnings about variables that Compose would substitute, but a job file does not."""
    for key in ("mounts", "uris", "volume", "user", "role", "network", "require", "avoid"):
        if found := _VARIABLE.search(str(document.get(key, ""))):
            yield f"{key}: {found[0]} stays as text; substitute it first, for example with envsubst"


def _escapes(document: Mapping[str, Any]) -> Iterator[str]:
    if "\b" in "".join(document.get("command", "")):
        yield "command: \\b in double quotes is a backspace; for a backslash, use single quotes"


def _sizes(document: Mapping[str, Any]) -> Iterator[str]:
    for key in ("mem", "disk"):
        given = document.get(key, 0)
        if isinstance(given, str) and not re.fullmatch(r" *[0-9]+(\.[0-9]+)? *", given):
            continue
        size = float(given)
        if 0 < size < _MIN_PLAIN_MB:
            advice = f'for gigabytes, write "{size:g}GB"'
        elif size >= _MAX_PLAIN_MB:
            advice = f'if you meant bytes, write "{size / 2**20:.10g}MB"'
        else:
            continue
        yield f"{key}: {given!r}: a number without a unit is in MB; {advice}"


def _custom_resources(document: Mapping[str, Any]) -> Iterator[str]:
    for key, value in document.get("resources", {}).items():
        if example := _AMOUNT_EXAMPLES.get(_MEANINGS.get(key.lower(), key.lower())):
            yield (
                f"resources.{key}: {value!r}: the job waits for agents with a custom resource of "
                f"this name; if you meant the built-in one, write {example} outside resources"
            )


def _cron_steps(spec: JobSpec) -> Iterator[str]:
    if spec.schedule is None or not isinstance(cron := spec.schedule.times, Cron):
        return
    for field, word in zip(CRON_FIELDS, cron.expression.split(), strict=True):
        for step in map(int, re.findall("/([0-9]+)", word)):
            if step > field.high - field.low + 1:
                unit = {"minute": "m", "hour": "h"}.get(field.unit, "d")
                days = step * 30 if field.unit == "month" else step
                yield (
                    f"schedule.cron: {cron.expression!r}: the step {step} is longer than the range "
                    f"of the {field.unit} field, so only the first {field.unit} matches; "
                    f'for a fixed interval, write every = "{days}{unit}"'
                )
