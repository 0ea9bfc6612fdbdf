"""What a leader knows about its cluster's identity. `master.core.agents.identity` has the rules."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from mesos_py.v1 import registry_pb2 as reg
from mesos_py.v1.agent_pb2 import Event

# A suspect leader does not send these events. A DRAIN can also cancel a drain.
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
    """The cluster's identity during one term.

    Attributes:
        record: The latest `cluster` record. It is empty without a durable registry.
        position: The position that this master should remember, once there is a durable one.
        is_new: Whether this term created the identity.
        is_chosen: Whether the operator restored or accepted the registry for this term.
        witnesses: The agents that remember positions.
        strays: The refused agents of other clusters, with the time of their last attempt.
        withheld: The agents that missed an event because the leader was suspect.
        reported: The agents whose tasks the job scheduler has yet to see, after a rewind.
        first_report_s: When the first agent registered in this term.
        on_change: Tells the shell of a durable change or a report. It must not change the core.
    """

    record: reg.Cluster = field(default_factory=reg.Cluster)
    position: reg.Position | None = None
    is_new: bool = False
    is_chosen: bool = False
    witnesses: set[str] = field(default_factory=set)
    strays: dict[str, float] = field(default_factory=dict)
    withheld: set[str] = field(default_factory=set)
    reported: set[str] = field(default_factory=set)
    first_report_s: float | None = None
    on_change: Callable[[], None] = lambda: None

    @property
    def is_suspect(self) -> bool:
        """Whether the registry is empty, outdated or foreign, and the operator has to decide."""
        return bool(self.record.suspicion)

    @property
    def may_lack_agents(self) -> bool:
        """Whether agents that the registry does not list may still report tasks."""
        return self.is_suspect or self.record.awaits_agents

    @property
    def warning(self) -> str:
        """The suspicion and its remedy, or an empty string."""
        if not self.is_suspect:
            return ""
        return (
            f"the registry is suspect: {self.record.suspicion}. No task is started or killed until "
            "an administrator runs `mesos-py registry restore` or `mesos-py registry accept`"
        )
