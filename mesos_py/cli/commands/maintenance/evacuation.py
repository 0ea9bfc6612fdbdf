"""The deadline for moving services off an agent, shared by `drain` and `maintenance start`."""

from __future__ import annotations

import contextlib
import time
from collections import Counter
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

import click

from mesos_py.cli.options import DURATION
from mesos_py.config.types import duration_text
from mesos_py.errors import InvalidValue, Refused, UnsupportedProtocol
from mesos_py.version import OLDEST_PEER, is_too_old

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient
    from mesos_py.v1.operator_pb2 import Response

DEFAULT_DEADLINE_S: Final = 900.0
_MAX_NAMED: Final = 5

deadline_option: Final = click.option(
    "--deadline",
    "deadline_s",
    type=DURATION,
    help="How long services may take to move, and shells and tasks with a time limit to end.  "
    "[default: 15m]",
)


def seconds_allowed(deadline_s: float | None, *, force: bool) -> float:
    """Return how long services may take to move, from --deadline or --force.

    Raises InvalidValue if both options are given.
    """
    if deadline_s is None:
        return 0.0 if force else DEFAULT_DEADLINE_S
    if force:
        raise InvalidValue("deadline", duration_text(deadline_s), "cannot be combined with --force")
    return deadline_s


def require_supported_master(client: OperatorClient) -> None:
    """Raise UnsupportedProtocol if the leader is below the version floor.

    Call this before a request with a deadline. Such a master might ignore the deadline, and kill
    all tasks at once.
    """
    if is_too_old(version := client.version().version):
        raise UnsupportedProtocol(
            f"the master runs {version}, but the oldest supported is {OLDEST_PEER}; "
            "use the mesos-py command on the master's host"
        )


class Services:
    """A formatter of progress messages about the service instances on draining agents."""

    def __init__(self, client: OperatorClient) -> None:
        self._client = client
        self._counts: dict[str, int] = {}
        self._names = ""

    def announcement(self, agents: Sequence[Response.GetAgents.Agent], within_s: float) -> str:
        """Return a note on what a new drain waits for, and what happens at its deadline."""
        return (
            f"note: {self._describe(agents)} may take up to {duration_text(within_s)} to move, and"
            " other tasks run until then. At that deadline, all tasks are stopped, even if that"
            " takes a service down. `mesos-py job status NAME` says why an instance waits, and"
            " --force stops all tasks now."
        )

    def progress(self, agents: Sequence[Response.GetAgents.Agent]) -> str:
        """Say which instances are left on draining agents, and until when they may stay."""
        if not any(each.evacuating for each in agents):
            return f"{self._describe(agents)} to exit"
        deadline_s = max(each.drain_info.deadline.nanoseconds for each in agents) / 1e9
        deadline = time.strftime("%Y-%m-%dT%H:%M:%S", time.localtime(deadline_s))
        return f"{self._describe(agents)} to move or stop by {deadline}"

    def _describe(self, agents: Sequence[Response.GetAgents.Agent]) -> str:
        counts = {each.agent_info.id.value: each.service_instances for each in agents}
        # Read the names only when the counts change, because listing all tasks is expensive.
        if counts != self._counts:
            self._names, self._counts = self._read_names(counts), counts
        total = sum(counts.values())
        text = f"{total} service instance{'s' if total != 1 else ''}"
        return f"{text} ({self._names})" if self._names else text

    def _read_names(self, counts: dict[str, int]) -> str:
        from mesos_py.model.task_states import is_terminal
        from mesos_py.model.task_units import unit_labels

        found: Counter[str] = Counter()
        with contextlib.suppress(Refused):  # The caller may lack the right to list tasks.
            here = (each for each in self._client.tasks() if each.agent_id.value in counts)
            found.update(unit_labels(t.labels).service for t in here if not is_terminal(t.state))
        names = [f"{count} of {name}" for name, count in sorted(found.items()) if name]
        return ", ".join([*names[:_MAX_NAMED], *(["..."] if len(names) > _MAX_NAMED else [])])
