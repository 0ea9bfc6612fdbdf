"""Watching of containers that lost their warden and are not children of the agent.

Pidfds show when they exit and, since Linux 6.15, with which status. Processes are identified by the
main pid and start time, by session id, or by MESOS_CONTAINER_ID in their environment.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from agent.os_level.processes import marked_container
from mesos_py.base import syscalls
from mesos_py.base.procfs import all_pids, start_ticks

# The kernel tells a process's status only after init has reaped the process. That can take a
# moment, and the first process of a Docker container may never do it.
_REAP_POLL_S: Final = 0.05
_REAP_POLLS: Final = 100


@dataclass(slots=True)
class _Group:
    container_id: str
    pid: int
    session: int | None
    # pid -> pidfd of each known live process.
    pidfds: dict[int, int] = field(default_factory=dict)
    # Whether processes that outlive the main one may run until SIGKILL is requested.
    in_grace: bool = False
    # The main process's wait status, once it is known.
    status: int | None = None
    reap_timer: asyncio.TimerHandle | None = None


class LiveProcess(NamedTuple):
    """A live process of a container (the main one if possible) and the container's session."""

    pid: int
    session: int | None


def find(container_id: str, pid: int | None, ticks: int) -> LiveProcess | None:
    """Find a live process of a container, given its main pid and start time if known."""
    session: int | None = None
    if pid is not None and ticks:
        actual_ticks = start_ticks(pid)
        if actual_ticks == ticks:
            return LiveProcess(pid, pid)
        # A pid is not reused while its session has members.
        session = None if actual_ticks else pid
    members = _members(container_id, session)
    return LiveProcess(members[0], session) if members else None


def find_all(work_dir: str) -> dict[str, LiveProcess]:
    """Find a work directory's containers by scanning process environments, as a last resort."""
    found: dict[str, LiveProcess] = {}
    prefix = b"MESOS_DIRECTORY=" + os.fsencode(work_dir) + b"/agents/"
    for pid in all_pids():
        with contextlib.suppress(OSError):
            environment = Path(f"/proc/{pid}/environ").read_bytes().split(b"\0")
            if any(each.startswith(prefix) for each in environment):
                found.setdefault(marked_container(pid), LiveProcess(pid, os.getsid(pid)))
    return {name: each for name, each in found.items() if name}


class PidfdWatcher:
    """Watches containers through pidfds on the event loop.

    When a container is empty, `ended` receives its id and its wait status, or None if unknown.
    """

    def __init__(self, ended: Callable[[str, int | None], None]) -> None:
        self._ended = ended
        self._groups: dict[str, _Group] = {}

    def __len__(self) -> int:
        return len(self._groups)

    def __contains__(self, container_id: str) -> bool:
        return container_id in self._groups

    def ids(self) -> list[str]:
        return list(self._groups)

    def add(self, container_id: str, found: LiveProcess) -> None:
        group = self._groups[container_id] = _Group(container_id, *found)
        self._rescan(group)

    def signal(self, container_id: str, number: int) -> None:
        """Signal all of a container's processes. Unknown containers are ignored."""
        group = self._groups.get(container_id)
        if group is None:
            return
        group.in_grace = number != signal.SIGKILL
        self._find(group)
        for pidfd in group.pidfds.values():
            with contextlib.suppress(ProcessLookupError, PermissionError):
                syscalls.pidfd_send_signal(pidfd, number)

    def spare(self, container_id: str) -> None:
        """Start a container's grace period without sending a signal.

        If the main process then exits, the container's other processes keep running until SIGKILL
        is requested.
        """
        if (group := self._groups.get(container_id)) is not None:
            group.in_grace = True

    def close(self) -> None:
        """Stop watching and leave the containers running."""
        loop = asyncio.get_running_loop()
        for group in self._groups.values():
            if group.reap_timer is not None:
                group.reap_timer.cancel()
            for pidfd in group.pidfds.values():
                loop.remove_reader(pidfd)
                os.close(pidfd)
        self._groups.clear()

    def _find(self, group: _Group) -> None:
        loop = asyncio.get_running_loop()
        for pid in _members(group.container_id, group.session):
            if pid in group.pidfds:
                continue
            with contextlib.suppress(ProcessLookupError):
                pidfd = syscalls.pidfd_open(pid)
                if not _belongs(pid, group.container_id, group.session):
                    os.close(pidfd)  # the pid was reused
                    continue
                group.pidfds[pid] = pidfd
                loop.add_reader(pidfd, self._on_exit, group, pid)

    def _on_exit(self, group: _Group, pid: int, polls_left: int = _REAP_POLLS) -> None:
        loop = asyncio.get_running_loop()
        loop.remove_reader(group.pidfds[pid])
        # The main process leads the session. Another one's status says nothing about the task.
        if pid == group.pid == group.session:
            with contextlib.suppress(OSError):
                group.status = syscalls.pidfd_wait_status(group.pidfds[pid])
                if group.status is None and polls_left:
                    again = partial(self._on_exit, group, pid, polls_left - 1)
                    group.reap_timer = loop.call_later(_REAP_POLL_S, again)
                    return
        os.close(group.pidfds.pop(pid))
        if pid == group.pid or not group.pidfds:
            self._rescan(group)

    def _rescan(self, group: _Group) -> None:
        """Rescan a container's processes, and report its exit if none is left."""
        self._find(group)
        if not group.pidfds:
            if self._groups.pop(group.container_id, None) is not None:
                self._ended(group.container_id, group.status)
        elif group.pid not in group.pidfds and not group.in_grace:
            self.signal(group.container_id, signal.SIGKILL)


def _members(container_id: str, session: int | None) -> list[int]:
    """Return the live pids that are in `session` or carry the container's id."""
    found: list[int] = []
    for pid in all_pids():
        if _belongs(pid, container_id, session):
            found.append(pid)
    return found


def _belongs(pid: int, container_id: str, session: int | None) -> bool:
    try:
        in_session = session is not None and os.getsid(pid) == session
    except ProcessLookupError:
        return False
    return (in_session or _is_marked(pid, container_id)) and bool(start_ticks(pid))


def _is_marked(pid: int, container_id: str) -> bool:
    return marked_container(pid) == container_id
