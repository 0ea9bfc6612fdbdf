"""Send signals to tasks, and ask the warden to stop tasks gracefully."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Protocol

from agent.os_level.signalling.targets import Target, notify, notify_if_handled


class StopRecords(Protocol):
    """The agent core's knowledge about the tasks that are stopping."""

    def stop_options(self, container_id: str) -> tuple[str, float]: ...

    def on_signalled(self, container_id: str, text: str) -> None: ...


class TaskSignals:
    """Signals tasks on the host, in runc and in Docker. Must be used on the event loop."""

    def __init__(self, send: Callable[[list[Any]], None], flush: Callable[[], None]) -> None:
        self._send = send
        self._flush = flush
        self.records: StopRecords | None = None
        # The "stop" message of each container, kept for resending if the warden is replaced.
        self._stops: dict[str, list[Any]] = {}
        # One thread keeps the signals in order.
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="signals")

    def stop(self, target: Target, number: int) -> None:
        """Ask the warden to stop a task, signaling its program before the children. Idempotent."""
        name, *where = target
        assert self.records is not None
        self._stops[name] = ["stop", name, [number, *where], self.records.stop_options(name)]
        self._send(self._stops[name])
        self._flush()

    def on_signalled(self, container_id: str, text: str) -> None:
        if self.records is not None:
            self.records.on_signalled(container_id, text)

    def notify(self, target: Target, number: int, *, is_notice: bool = False) -> None:
        """Signal a task's program in the background. A notice is sent only if it is handled."""
        send = notify_if_handled if is_notice else notify
        asyncio.get_running_loop().run_in_executor(self._thread, send, target, number)

    def forget(self, container_id: str) -> None:
        self._stops.pop(container_id, None)

    def on_warden_lost(self) -> None:
        for message in self._stops.values():
            self._send(message)
