"""The `expand_variables` option, which expands references such as `$PORT` without a shell."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from string import Template
from typing import Any, Final

from frameworks.jobs.core.spec.task import TaskSpec
from frameworks.jobs.protocol import FieldWarning
from mesos_py.base.spelling import did_you_mean
from mesos_py.errors import InvalidValue
from mesos_py.v1.types_pb2 import CommandInfo, TaskInfo

MAX_REFERENCES: Final = 1000
_BRACED: Final = re.compile(r"\$\{[A-Z][^${}]*\}")
_COMMON: Final = ("HOST", "MESOS_PY_JOB", "MESOS_PY_INSTANCE", "PYTHONUNBUFFERED")
_BATCH: Final = ("MESOS_PY_INSTANCES", "MESOS_PY_RUN", "MESOS_PY_ATTEMPT")


def check(job: Mapping[str, Any], task: TaskSpec) -> None:
    """Raise InvalidValue if `expand_variables` is set and a `$` reference is invalid or unknown."""
    if not task.expands_variables:
        return
    known, texts = names(job, task), list(_texts(job))
    if (count := sum(text.count("$") for _, text in texts)) > MAX_REFERENCES:
        raise InvalidValue(
            "expand_variables", count, f"allows at most {MAX_REFERENCES} dollar signs"
        )
    for where, text in texts:
        if not Template(text).is_valid():
            raise InvalidValue(where, text, "must use $NAME or ${NAME}, and $$ for a dollar sign")
        for name in Template(text).get_identifiers():
            if name not in known:
                advice = f"use a template or a shell command, or keep the text with $${name}"
                hint = did_you_mean(name, known, 0.8) or f"; {advice}"
                raise InvalidValue(where, text, f"expand_variables has no value for ${name}{hint}")


def doubts(job: Mapping[str, Any], task: TaskSpec) -> Iterator[str]:
    """Yield warnings about `$NAME` references that stay literal without `expand_variables`."""
    if "expand_variables" in job:
        return
    known = names(job, task)
    for where, text in _texts(job):
        # Text with spaces is probably a shell script, whose shell will expand the variable.
        if len(text.split()) != 1:
            continue
        if found := [name for name in Template(text).get_identifiers() if name in known]:
            warning = f"{text!r}: ${found[0]} stays as text without expand_variables = true"
        elif "env." in where and (other := _BRACED.search(text)):
            warning = (
                f"{other[0]} stays as text; copy a local variable with secret_env, "
                "or write expand_variables = false if the text is intended"
            )
        else:
            continue
        yield FieldWarning(f"{where}: {warning}", "expand_variables")


def expand(text: str, values: Mapping[str, str]) -> str:
    """Substitute variables in a string that `check` has validated."""
    return Template(text).substitute(values)


def expand_commands(info: TaskInfo, values: Mapping[str, str]) -> None:
    """Expand variables in a task's argument lists, and in the `env` of its steps and sidecars."""
    _expand_words(info.command, values)
    _expand_words(info.health_check.command, values)
    for process in (*info.setup, *info.sidecars):
        _expand_words(process.command, values)
        for each in process.command.environment.variables:
            each.value = expand(each.value, values)


def _expand_words(command: CommandInfo, values: Mapping[str, str]) -> None:
    if command.HasField("shell") and not command.shell:
        command.arguments[:] = [expand(each, values) for each in command.arguments]
        if command.value:
            command.value = expand(command.value, values)


def names(job: Mapping[str, Any], task: TaskSpec) -> set[str]:
    """Return the variables that the scheduler sets for each of a job's tasks."""
    found = {*_COMMON, *(_BATCH if job["type"] == "batch" else ())}
    for position, port in enumerate(task.ports):
        found.update(("PORT", "PORTS", f"PORT{position}", port.variable))
    return found


def _texts(job: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield the field name and value of each string in a valid job that may contain variables."""
    tables = {"": job, "health.": job.get("health", {})}
    for key in ("setup", "sidecars"):
        tables |= {f"{key}[{n}].": each for n, each in enumerate(job.get(key, ()))}
    for prefix, table in tables.items():
        yield from ((f"{prefix}env.{name}", text) for name, text in table.get("env", {}).items())
        if isinstance(words := table.get("command"), list):
            yield from ((f"{prefix}command[{n}]", word) for n, word in enumerate(words))
