"""Callback interfaces through which containerizers report container events."""

from __future__ import annotations

from functools import partial
from typing import Protocol

from agent.core.state.check_state import Outcome
from agent.core.state.effects import ContainerSpec
from agent.core.state.records import Exit, Progress
from agent.isolation.base import Limitation
from agent.sharing.requester import Requester


class ContainerEvents(Protocol):
    """Handler for container events. Its methods are called on the event loop."""

    def container_waiting(self, container_id: str, reason: str) -> None:
        """Record what a launch is waiting for, such as "pulling image 'app:1'".

        The caller does not need to call `flush_container_events` afterwards.
        """
        ...

    def image_resolved(self, container_id: str, digest: str) -> None:
        """Record a container's image digest, or "" if unknown, before the container starts."""
        ...

    def container_addressed(self, container_id: str, addresses: tuple[str, ...]) -> None:
        """Record a container's own IP addresses. Called before its start, or after recovery."""
        ...

    def container_started(self, container_id: str, pid: int, start_ticks: int) -> None: ...

    def container_failed(self, container_id: str, message: str, *, never_ran: bool = False) -> None:
        """Handle a failed launch. If `never_ran` is set, the task can safely run elsewhere."""
        ...

    def container_ended(self, container_id: str, exit: Exit) -> None: ...

    def container_limited(self, container_id: str, limitation: Limitation) -> None: ...

    def flush_container_events(self) -> None:
        """Run the effects of the events reported since the last flush."""
        ...


class ProbedContainerEvents(ContainerEvents, Protocol):
    """Handler for container events, supervisors' reports and command probe results."""

    def container_progressed(self, container_id: str, progress: Progress) -> None: ...

    def probe_ended(self, container_id: str, kind: str, number: int, outcome: Outcome) -> None: ...


def requester_of(spec: ContainerSpec, events: ContainerEvents) -> Requester:
    """Return a `Requester` that tells `events` what a container's launch is waiting for."""
    return Requester(spec.user, partial(events.container_waiting, spec.container_id))
