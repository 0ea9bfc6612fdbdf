"""Starting and tracking of nested container processes through the warden."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

from agent.containers.os_level.spawn import StartRequest
from agent.core.state.records import Exit
from mesos_py.errors import Refused

# Paths to open as the process's stdin, stdout and stderr.
Stdio = tuple[str, str, str]
Ended = Callable[[Exit], None]

_TOO_OLD: Final = (
    "the warden was started by an earlier version without nested containers; drain and restart "
    "the agent"
)
_LOST: Final = "the warden exited"


@dataclass(slots=True)
class _Running:
    ended: Ended
    # Resolves to the pid.
    started: asyncio.Future[int]
    pid: int = 0


class Within:
    """Tracks nested container processes by their warden ids. Must be used from the event loop.

    The warden kills them when their root container or the agent exits.
    """

    def __init__(self, send: Callable[[list[Any]], None]) -> None:
        self._send = send
        self._running: dict[str, _Running] = {}
        # False if the warden predates nested containers.
        self.possible = True

    def start(
        self, request: StartRequest, container_id: str, stdio: Stdio | None, ended: Ended
    ) -> asyncio.Future[int]:
        """Queue a start and return a future for the pid. The caller must flush the launcher.

        If `stdio` is None, output goes to a new sandbox. If the start fails, the future raises
        Refused; otherwise `ended` is called once when all the processes have exited.
        """
        if not self.possible:
            raise Refused(_TOO_OLD)
        started: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self._running[request["id"]] = _Running(ended, started)
        self._send(["within", request, [container_id, stdio]])
        return started

    def signal(self, mark: str, number: int) -> None:
        """Queue a signal for a nested container. The caller must flush the launcher."""
        if mark in self._running:
            self._send(["signal", mark, number])

    def heard(self, what: str, mark: str, detail: Any) -> None:
        """Handle a warden message. Messages about a previous run's containers are ignored."""
        running = self._running.get(mark)
        if running is None:
            return
        if what == "probing":
            running.pid = detail
            if not running.started.done():
                running.started.set_result(detail)
            return
        del self._running[mark]
        if what == "unprobed":
            self._refuse(running, detail)
            return
        status, _, why = detail
        if status is None and not running.pid:
            self._refuse(running, why)
        else:
            running.ended(Exit(status))

    def lost(self, take_in: Callable[[str, int], None]) -> None:
        """Kill all nested containers after the warden died.

        `take_in` kills and reaps one container, given its id and pid (0 if unknown).
        """
        running, self._running = self._running, {}
        for mark, each in running.items():
            take_in(mark, each.pid)
            if each.pid:
                each.ended(Exit(None, _LOST))
            else:
                self._refuse(each, _LOST)

    def _refuse(self, running: _Running, why: str) -> None:
        if not running.started.done():
            running.started.set_exception(Refused(why))
