"""A job's set-up steps and sidecars."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any

from frameworks.common import job_fields
from mesos_py.config import fields
from mesos_py.model.sidecars import MAX_ENTRIES, check_before, check_names
from mesos_py.model.stopping import stop_signal_name

type _ParseEnv = Callable[[str, object], Mapping[str, str]]


@dataclass(frozen=True, slots=True)
class Process:
    """A set-up step or a sidecar. If `command` is None, the default command of `image` runs."""

    name: str
    command: str | tuple[str, ...] | None
    env: Mapping[str, str]
    image: str | None
    timeout_s: float | None
    kill_signal: str | None
    # The step before which a sidecar starts, or "".
    before: str = ""


def parse_processes(
    job: Mapping[str, Any], parse_env: _ParseEnv
) -> tuple[tuple[Process, ...], tuple[Process, ...]]:
    """Read `setup` and `sidecars` from a job's table."""
    found = {
        key: fields.items(key, job.get(key, []), MAX_ENTRIES, partial(_process, parse_env, own))
        for key, own in (("setup", ["timeout"]), ("sidecars", ["kill_signal", "before"]))
    }
    check_names((f"{key}[{n}]", each.name) for key in found for n, each in enumerate(found[key]))
    for number, each in enumerate(found["sidecars"]):
        check_before(f"sidecars[{number}]", each.before, (step.name for step in found["setup"]))
    return found["setup"], found["sidecars"]


def _process(parse_env: _ParseEnv, own_keys: list[str], where: str, value: object) -> Process:
    given = fields.table(where, value, ("name", "command", "env", "image", *own_keys))
    name = fields.name(f"{where}.name", given.get("name"))
    command = image = timeout_s = kill_signal = None
    if "image" in given:
        image = fields.name(f"{where}.image", given["image"])
    if "command" in given or image is None:
        command = job_fields.command(f"{where}.command", given.get("command"))
    if "timeout" in given:
        timeout_s = job_fields.duration(f"{where}.timeout", given["timeout"], 1.0)
    if "kill_signal" in given:
        kill_signal = stop_signal_name(f"{where}.kill_signal", given["kill_signal"])
    env = parse_env(f"{where}.env", given.get("env", {}))
    before = fields.name(f"{where}.before", given["before"]) if "before" in given else ""
    return Process(name, command, env, image, timeout_s, kill_signal, before)
