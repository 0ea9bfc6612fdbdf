"""Starting and tracking of nested container processes through the warden."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

from agent.core.state.records import Exit
from agent.os_level.spawn import StartRequest
from mesos_py.errors import Refused

# Paths to open as the process's stdin, stdout and stderr.
Stdio = tuple[str, str, str]
OnExit = Callable[[Exit], None]

_LOST: Final = "the warden exited"


@dataclass(slots=True)
class _Running:
    ended: OnExit
    # Resolves to the pid.
    started: asyncio.Future[int]
    pid: int = 0


class NestedProcesses:
    """Tracks nested container processes by their warden ids. Must be used from the event loop.

    The warden kills them when their root container or the agent exits.
    """

    def __init__(self, send: Callable[[list[Any]], None]) -> None:
        self._send = send
        self._running: dict[str, _Running] = {}

    def start(
        self, request: StartRequest, container_id: str, stdio: Stdio | None, ended: OnExit
    ) -> asyncio.Future[int]:
        """Queue a start and return a future for the pid. The caller must flush the launcher.

        If `stdio` is None, output goes to a new sandbox. If the start fails, the future raises
        Refused; otherwise `ended` is called once when all the processes have exited.
        """
        started: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self._running[request["id"]] = _Running(ended, started)
        self._send(["within", request, [container_id, stdio]])
        return started

    def signal(self, warden_id: str, number: int) -> None:
        """Queue a signal for a nested container. The caller must flush the launcher."""
        if warden_id in self._running:
            self._send(["signal", warden_id, number])

    def end_input(self, warden_id: str) -> None:
        """Queue the release of a nested container's stdin. The caller must flush the launcher."""
        if warden_id in self._running:
            self._send(["end_input", warden_id])

    def on_warden_message(self, event: str, warden_id: str, detail: Any) -> None:
        """Handle a warden message. Messages about a previous run's containers are ignored."""
        running = self._running.get(warden_id)
        if running is None:
            return
        if event == "probing":
            running.pid = detail
            if not running.started.done():
                running.started.set_result(detail)
            return
        del self._running[warden_id]
        if event == "unprobed":
            self._refuse(running, detail)
            return
        status, _, reason = detail
        if status is None and not running.pid:
            self._refuse(running, reason)
        else:
            running.ended(Exit(status))

    def on_warden_lost(self, adopt: Callable[[str, int], None]) -> None:
        """Kill all nested containers after the warden died.

        `adopt` kills and reaps one container, given its id and pid (0 if unknown).
        """
        running, self._running = self._running, {}
        for warden_id, each in running.items():
            adopt(warden_id, each.pid)
            if each.pid:
                each.ended(Exit(None, _LOST))
            else:
                self._refuse(each, _LOST)

    def _refuse(self, running: _Running, reason: str) -> None:
        if not running.started.done():
            running.started.set_exception(Refused(reason))
