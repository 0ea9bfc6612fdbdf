"""Report a task's command line and resource usage, which the master does not store."""

from __future__ import annotations

from typing import Final

from agent.core.state.records import Task
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.history_pb2 import TaskDetails

MAX_COMMAND_CHARS: Final = 4096
MASK: Final = "[secret]"
# Placeholders for use while masking secrets. Protobuf strings cannot contain surrogates, so these
# characters never occur in a secret.
_SEPARATOR: Final = "\ud800"
_HIDDEN: Final = "\ud801"


def fill_details(details: TaskDetails, task: Task) -> None:
    """Fill `details` with a task's command line and resource usage.

    The environment and URIs are left out, because they often hold credentials.
    """
    executor = task.executor
    if executor.info is not None and not executor.default:
        details.command.of_executor = True
        _fill_command(details.command, executor.info)
    else:
        _fill_command(details.command, task.info)
    if executor.usage is not None:
        created = executor.launched or task.launched
        executor.usage.fill(details.usage, created.monotonic_s, task.launched.monotonic_s)


def _fill_command(shown: TaskDetails.Command, info: pb.TaskInfo | pb.ExecutorInfo) -> None:
    command = info.command
    shown.shell = command.shell or not command.HasField("shell")
    text = command.value if shown.shell else _SEPARATOR.join([command.value, *command.arguments])
    secrets, cut = _secrets(info), MAX_COMMAND_CHARS
    # Truncate the command first, so that masking is fast. If the cut would split a secret, cut
    # before the secret, because a partial secret would not be masked.
    for secret in secrets:
        if (at := text.find(secret, max(0, cut - len(secret) + 1), cut + len(secret) - 1)) >= 0:
            cut = at
    masked = text[:cut]
    for secret in secrets:
        masked = masked.replace(secret, _HIDDEN)
    masked = masked.replace(_HIDDEN, MASK)
    shown.truncated = max(len(text), len(masked)) > MAX_COMMAND_CHARS
    shown.words.extend(masked[:MAX_COMMAND_CHARS].split(_SEPARATOR))


def _secrets(info: pb.TaskInfo | pb.ExecutorInfo) -> list[str]:
    """Return the secret values, longest first, because one may contain another."""
    found = [each.secret for each in info.command.environment.variables if each.HasField("secret")]
    if info.HasField("container"):
        found += (each.source.secret for each in info.container.volumes)
    values = {each.value.data.decode(errors="replace").strip() for each in found}
    return sorted(filter(None, values), key=len, reverse=True)
