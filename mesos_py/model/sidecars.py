"""Validation of a task's set-up steps and sidecars, shared by job files and the master."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Final

from mesos_py.errors import InvalidValue
from mesos_py.model.stopping import stop_signal_name
from mesos_py.v1 import types_pb2 as pb

# The name that stands for the task's own command.
MAIN: Final = "main"
# The maximum number of set-up steps, and also of sidecars, in one task.
MAX_ENTRIES: Final = 16
# The wait reason of a task that has not started its main command, but already has output.
IN_SETUP: Final = "running set-up step"
_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,39}")


def processes_of(task: pb.TaskInfo) -> Iterator[tuple[str, pb.TaskProcess]]:
    """Yield a task's set-up steps and sidecars, each with its field path, such as "setup[0]"."""
    for field, entries in (("setup", task.setup), ("sidecars", task.sidecars)):
        for number, each in enumerate(entries):
            yield f"{field}[{number}]", each


def check_names(entries: Iterable[tuple[str, str]]) -> None:
    """Raise InvalidValue unless the names of (field, name) pairs are valid and distinct."""
    taken = {MAIN: "the main command"}
    for where, name in entries:
        if not _NAME.fullmatch(name):
            reason = "must be up to 40 letters, digits, _ and -, starting with a letter or digit"
            raise InvalidValue(f"{where}.name", name, reason)
        if taken.setdefault(name, where) != where:
            raise InvalidValue(f"{where}.name", name, f"is already the name of {taken[name]}")


def check_before(where: str, before: str, steps: Iterable[str]) -> None:
    """Raise InvalidValue unless a sidecar's `before` is empty or names a set-up step."""
    if before and before not in steps:
        raise InvalidValue(f"{where}.before", before, "is not the name of a set-up step")


def check_processes(task: pb.TaskInfo) -> None:
    """Validate a task's set-up steps and sidecars. The text of their commands is not checked."""
    if task.container.type == pb.ContainerInfo.DOCKER:
        raise InvalidValue("container.type", "DOCKER", "must be MESOS with setup or sidecars")
    if task.container.HasField("tty_info"):
        raise InvalidValue("container.tty_info", "set", "cannot be used with setup or sidecars")
    for field, entries in (("setup", task.setup), ("sidecars", task.sidecars)):
        if len(entries) > MAX_ENTRIES:
            raise InvalidValue(field, len(entries), f"must have at most {MAX_ENTRIES} entries")
    check_names((where, each.name) for where, each in processes_of(task))
    for where, each in processes_of(task):
        _check_process(where, each, is_step=where.startswith("setup"))
        check_before(where, each.before, (step.name for step in task.setup))


def _check_process(where: str, process: pb.TaskProcess, *, is_step: bool) -> None:
    command, timeout_ns = process.command, process.timeout.nanoseconds
    # A step or sidecar cannot set a user, because the ACLs are checked only for the task's user.
    if command.user:
        raise InvalidValue(f"{where}.command.user", command.user, "can only be set for the task")
    if command.uris:
        raise InvalidValue(f"{where}.command.uris", "set", "can only be set for the task")
    if process.HasField("timeout") and not (is_step and timeout_ns > 0):
        reason = "must be positive" if is_step else "applies only to set-up steps"
        raise InvalidValue(f"{where}.timeout", timeout_ns, reason)
    if is_step and process.before:
        raise InvalidValue(f"{where}.before", process.before, "applies only to sidecars")
    if process.kill_signal:
        stop_signal_name(f"{where}.kill_signal", process.kill_signal)
