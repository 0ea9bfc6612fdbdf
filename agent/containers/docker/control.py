"""Signals and resource updates for running Docker containers."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any, Final

from agent.containers.docker.engine import Engine, EngineError, EngineRejected, EngineUnreachable
from agent.containers.docker.exit_status import ContainerState
from agent.containers.docker.limits import limits_of
from agent.containers.docker.records import Container, Phase
from agent.containers.docker.retries import MAX_RETRY_S
from agent.containers.docker.settings import DockerSettings
from agent.containers.signals import TaskSignals
from agent.core.state.effects import Signal
from agent.os_level.signalling.targets import Target
from mesos_py.base.backoff import next_delay_s
from mesos_py.base.procfs import start_ticks
from mesos_py.errors import InvalidValue
from mesos_py.model.stopping import signal_name
from mesos_py.telemetry import logs

log = logs.get("agent.docker")

# Initial delay before repeating an ineffective kill. Doubles on each attempt.
KILL_RETRY_S: Final = 1.0


class ContainerControl:
    """Kills containers and updates their limits. `spawn` starts a launcher-owned asyncio task."""

    def __init__(
        self,
        engine: Engine,
        settings: DockerSettings,
        spawn: Callable[[Coroutine[Any, Any, None]], object],
        signals: TaskSignals | None = None,
    ) -> None:
        self._engine = engine
        self.settings = settings
        self._spawn = spawn
        self.signals = signals

    def locate(self, container: Container, found: ContainerState) -> None:
        """Record how to signal a started container.

        The agent can signal the container's processes directly only if the agent runs as root and
        shares dockerd's PID namespace. Otherwise dockerd signals the container's init process,
        which passes the signal to the whole process group.
        """
        with contextlib.suppress(InvalidValue):
            container.image_signal = signal_name("STOPSIGNAL", found.stop_signal)
        with contextlib.suppress(OSError):
            if found.has_init and found.docker_id in Path(f"/proc/{found.pid}/cgroup").read_text():
                os.kill(found.pid, 0)
                ticks = start_ticks(found.pid)
                container.target = Target(container.container_id, found.pid, ticks, has_init=True)

    async def notify(self, container: Container, number: int, *, is_notice: bool = False) -> None:
        """Send a signal to the container's program."""
        if self.signals is not None and container.target is not None:
            self.signals.notify(container.target, number, is_notice=is_notice)
            return
        try:
            await self._engine.kill(container.docker_id, number)
        except EngineError as error:
            log.warning("signal not delivered", container=container.container_id, error=error)

    async def _signal(self, container: Container) -> None:
        number, signals = int(container.signal_number or Signal.KILL), self.signals
        is_ordered = container.signal is Signal.TERM and container.stop_signal is not None
        if is_ordered and container.target is not None and signals is not None:
            signals.stop(container.target, number)
        else:
            await self._engine.kill(container.docker_id, number)

    async def kill_until_gone(self, container: Container) -> None:
        """Signal the container until it exits. SIGTERM is delivered once; SIGKILL is repeated."""
        pause_s = KILL_RETRY_S
        while not container.exited:
            number = container.signal or Signal.KILL
            container.kill_requested.clear()
            try:
                await self._signal(container)
                container.stuck = False
            except EngineRejected as error:
                # The container has probably exited. Inspect it in any case.
                container.stuck = not (error.not_found or error.conflict)
                log.info("dockerd rejected kill", container=container.container_id, error=error)
            except EngineUnreachable as silent:
                container.stuck = True
                log.warning(
                    "dockerd did not respond to kill",
                    container=container.container_id,
                    error=silent,
                )
            container.changed.set()
            term_delivered = number is Signal.TERM and not container.stuck
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(None if term_delivered else pause_s):
                    await container.kill_requested.wait()
            pause_s = next_delay_s(pause_s, MAX_RETRY_S)

    def apply(self, container: Container) -> None:
        """Update the container's limits in the background to match its current resources."""
        limits = limits_of(container.resources, self.settings)
        running = container.phase is Phase.RUNNING
        if running and not container.applying and limits != container.applied:
            container.applying = True
            self._spawn(self._set_limits(container))

    async def _set_limits(self, container: Container) -> None:
        try:
            while (limits := limits_of(container.resources, self.settings)) != container.applied:
                container.applied = limits
                await self._engine.update(container.docker_id, limits.arguments())
        except EngineError as error:
            # The limits are now unknown, so the next update must not be skipped.
            container.applied = None
            log.warning("update of limits failed", container=container.container_id, error=error)
        finally:
            container.applying = False
