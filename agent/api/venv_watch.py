"""Notice when the set-up step of a task has written its report of the installed versions."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from agent.core.state.agent_state import AgentState
from agent.venvs import reports
from mesos_py.v1.types_pb2 import VenvVersions

POLL_S: Final = 0.25


class VenvWatch:
    """Passes each report to `on_built`, with its container's ID. `flush` runs the effects."""

    def __init__(
        self,
        state: AgentState,
        on_built: Callable[[str, VenvVersions], object],
        flush: Callable[[], None],
    ) -> None:
        self._state, self._on_built, self._flush = state, on_built, flush
        self._timers: dict[str, asyncio.TimerHandle] = {}

    def check(self, container_id: str) -> None:
        """Look for the report of a container whose task has yet to send one."""
        executor = self._state.containers.get(container_id)
        task = next(iter(executor.tasks.values()), None) if executor else None
        if task is None or not task.awaits_venv_versions:
            return
        if found := reports.read(self._state.settings.work_dir, task.executor.sandbox):
            self._on_built(container_id, found)
        elif task.info.container.HasField("tty_info") and container_id not in self._timers:
            # On a terminal, the step has no supervisor that would report its end.
            loop = asyncio.get_running_loop()
            self._timers[container_id] = loop.call_later(POLL_S, self._poll, container_id)

    def close(self) -> None:
        for timer in self._timers.values():
            timer.cancel()

    def _poll(self, container_id: str) -> None:
        del self._timers[container_id]
        self.check(container_id)
        self._flush()
