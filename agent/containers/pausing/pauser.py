"""Execution of the core's PauseContainer and ResumeContainer effects.

    pause:  take a lease from the warden -> freeze
    resume: thaw -> release the lease -> deliver the signals that had to wait

A lease tells the warden how and when to thaw the container. Because of this order, a container
cannot stay frozen if the agent dies.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Final, Protocol

from agent.containers.pausing.freezer import Freezer
from agent.containers.pausing.lease_client import LeaseClient
from agent.containers.router import Containerizer, send_signal
from agent.core.state.effects import (
    KillContainer,
    PauseContainer,
    ResumeContainer,
    Signal,
    SignalContainer,
)
from mesos_py.errors import MesosPyError
from mesos_py.telemetry import logs
from mesos_py.telemetry.metrics import Metrics

log = logs.get("agent.pauses")

THAW_RETRY_S: Final = 1.0
# The `ResumeContainer.number` for a thaw that the `Pauser` starts by itself. The agent core ignores
# results with this number.
_UNASKED: Final = -1
# The maximum number of signals to queue until a paused container is thawed.
_MAX_OWED: Final = 64


class PauseEvents(Protocol):
    def pause_applied(self, container_id: str, number: int, error: str) -> None:
        """Handle the result of a pause or resume. `error` is set only for a failed pause."""
        ...


@dataclass(slots=True)
class _Container:
    """A container that is frozen, or is being frozen or thawed."""

    # The latest pause or resume request, which supersedes any request in progress.
    order: PauseContainer | ResumeContainer
    freezer: Freezer | None = None
    worker: asyncio.Task[None] | None = None
    # The signals to deliver once the container is thawed.
    owed: list[KillContainer | SignalContainer] = field(default_factory=list)


class Pauser:
    """Freezes and thaws containers. Must be used from the event loop.

    `find` returns the freezer of a container, or None if the container has exited.
    """

    def __init__(
        self,
        find: Callable[[str], Awaitable[Freezer | None]],
        leases: LeaseClient,
        launcher: Containerizer,
        events: PauseEvents,
        metrics: Metrics,
    ) -> None:
        self._find = find
        self._leases = leases
        self._launcher = launcher
        self._events = events
        self._containers: dict[str, _Container] = {}
        self._started = asyncio.Event()
        self._failures = metrics.counter(
            "pause_failures_total", "Failed attempts to freeze or thaw a container"
        )

    def start(self) -> None:
        """Start applying pauses and resumes. Call this once the containers are recovered."""
        self._started.set()

    async def close(self) -> None:
        """Cancel the freezes and thaws in progress.

        A container that stays frozen is thawed by the warden, when its pause expires or when it
        must be killed.
        """
        self._started.clear()
        workers = [each.worker for each in self._containers.values() if each.worker is not None]
        for worker in workers:
            worker.cancel()
        await asyncio.gather(*workers, return_exceptions=True)

    def apply(self, order: PauseContainer | ResumeContainer) -> None:
        container = self._containers.setdefault(order.container_id, _Container(order))
        container.order = order
        if container.worker is None:
            container.worker = asyncio.create_task(self._work(container))

    def kill(self, effect: KillContainer | SignalContainer) -> None:
        """Signal a container. Every signal but SIGKILL waits until the container is thawed.

        Signals are delayed because signaling a paused Docker container can thaw its cgroup without
        dockerd noticing.
        """
        container = self._containers.get(effect.container_id)
        is_forced = isinstance(effect, KillContainer) and effect.signal is Signal.KILL
        if container is None or is_forced:
            send_signal(self._launcher, effect)
        if container is not None:
            container.owed = [] if is_forced else [*container.owed[-_MAX_OWED:], effect]

    def forget(self, container_id: str) -> None:
        """Thaw any processes that an exited container left behind, and release its pause lease."""
        if (container := self._containers.get(container_id)) is not None:
            container.owed.clear()
            self.apply(ResumeContainer(container_id, _UNASKED))

    async def _work(self, container: _Container) -> None:
        """Apply the latest pause or resume request, and repeat if a newer request has arrived."""
        await self._started.wait()
        while True:
            order = container.order
            error = await self._try(container, order)
            if order is not container.order:
                continue
            if not error or isinstance(order, PauseContainer):
                break
            await asyncio.sleep(THAW_RETRY_S)
        container.worker, container_id = None, order.container_id
        if isinstance(order, ResumeContainer):
            del self._containers[container_id]
            self._leases.release(container_id)
            for effect in container.owed:
                send_signal(self._launcher, effect)
        self._events.pause_applied(container_id, order.number, error)

    async def _try(self, container: _Container, order: PauseContainer | ResumeContainer) -> str:
        """Freeze or thaw a container as `order` says. Return an error message, or "" on success."""
        pausing = isinstance(order, PauseContainer)
        try:
            container.freezer = container.freezer or await self._find(order.container_id)
            if isinstance(order, ResumeContainer):
                if container.freezer is not None:
                    await container.freezer.thaw()
            elif container.freezer is None:
                return "the task has exited"
            else:
                await self._freeze(container, container.freezer, order)
        except Exception as error:
            self._failures.inc()
            event = "pause failed" if pausing else "resume failed"
            log.warning(event, container=order.container_id, error=error)
            if isinstance(error, MesosPyError):
                return error.message
            return f"{type(error).__name__}: {error}"
        if order is container.order:
            log.info(
                "container paused" if pausing else "container resumed", container=order.container_id
            )
        return ""

    async def _freeze(self, container: _Container, freezer: Freezer, order: PauseContainer) -> None:
        how = await freezer.lease()
        await self._leases.hold(order.container_id, order.until_s, how)
        await freezer.freeze(lambda: container.order is order)
        # Tell the warden which processes were stopped, in case it cannot find them all later.
        if (current := await freezer.lease()) != how:
            await self._leases.hold(order.container_id, order.until_s, current)
