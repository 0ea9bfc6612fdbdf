"""The state with which `master.core.agents.identity` detects a lost or outdated registry."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from mesos_py.v1 import registry_pb2 as reg
from mesos_py.v1.agent_pb2 import Event

# These events are withheld from agents while the registry may be outdated. That includes every
# DRAIN event, even one that cancels a drain.
DESTRUCTIVE_EVENTS: Final = frozenset(
    {
        Event.KILL_TASK,
        Event.SHUTDOWN_EXECUTOR,
        Event.SHUTDOWN_FRAMEWORK,
        Event.DRAIN,
        Event.SHUTDOWN,
    }
)


@dataclass(slots=True)
class Identity:
    """The cluster ID, and the evidence on whether the registry is current, for one leader term.

    Attributes:
        record: The registry's latest `cluster` record. It is empty without a durable registry.
        position: The durable cluster ID and change counter that this master should remember.
        is_new: Whether this leader created the cluster ID.
        is_chosen: Whether the operator restored or accepted the registry for this term.
        witnesses: The agents that are able to remember `position`.
        strays: The refused agents of other clusters, with the time of their last attempt.
        agreeing: The agents that have arrived in this term and know of no change that is missing.
        dissenters: The agents that know of a missing change, with the time of their last attempt.
        withheld: The agents from which an event was withheld because of `is_suspect`.
        reported: The agents whose tasks the job scheduler has yet to see after a restore or accept.
        first_report_s: When the first agent registered in this term.
        on_change: Called after a durable change or an agent's report. It must not change the
            cluster state.
    """

    record: reg.Cluster = field(default_factory=reg.Cluster)
    position: reg.Position | None = None
    is_new: bool = False
    is_chosen: bool = False
    witnesses: set[str] = field(default_factory=set)
    strays: dict[str, float] = field(default_factory=dict)
    agreeing: set[str] = field(default_factory=set)
    dissenters: dict[str, float] = field(default_factory=dict)
    withheld: set[str] = field(default_factory=set)
    reported: set[str] = field(default_factory=set)
    first_report_s: float | None = None
    on_change: Callable[[], None] = lambda: None

    @property
    def is_suspect(self) -> bool:
        """Whether the registry seems empty, outdated or from another cluster.

        This stays true until an operator restores a backup or accepts the registry. A suspicion
        that is not confirmed also ends when an agent agrees with the registry.
        """
        return bool(self.record.suspicion)

    @property
    def is_confirmed(self) -> bool:
        """Whether the registry is suspect, and no agent can refute the suspicion."""
        return self.is_suspect and not self.record.sole_dissenter

    @property
    def may_lack_agents(self) -> bool:
        """Whether agents that the registry does not list may still report tasks."""
        return self.is_suspect or self.record.awaits_agents

    @property
    def warning(self) -> str:
        """A message that says why the registry is distrusted and how to fix that, or ""."""
        if not self.is_suspect:
            return ""
        other = "" if self.is_confirmed else "another agent agrees with the registry, or "
        return (
            f"the registry is suspect: {self.record.suspicion}. No task is started or killed until "
            f"{other}an administrator runs `mesos-py registry restore` or "
            "`mesos-py registry accept`"
        )
