"""Finding and signalling the processes of a container that has no cgroup.

A process belongs to a container if it is in the container's session, carries the id of the
container or of a nested one in its environment, or descends from such a process.

The warden imports this module, so it may only depend on the standard library.
"""

from __future__ import annotations

import contextlib
import os
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from typing import Final, NamedTuple

from agent.os_level.processes import marked_container
from mesos_py.base.procfs import all_pids, child_pids, read_file, stat_fields, thread_states

# The process states for stopped, traced, zombie and dead. See proc_pid_stat(5).
_IDLE_STATES: Final = (b"T", b"t", b"Z", b"X")
# Matches the command line of a relay, the process that copies a task's output. A relay is forked
# from the warden, so it has the warden's command line.
_RELAY: Final = b"\0-m\0agent.containers.warden\0"


class Process(NamedTuple):
    """A process. The start time `ticks` distinguishes processes that reuse a pid."""

    pid: int
    parent: int
    session: int
    ticks: int


def _process(pid: int) -> Process | None:
    fields = stat_fields(pid)
    if len(fields) < 20:
        return None
    return Process(pid, int(fields[1]), int(fields[3]), int(fields[19]))


class ProcessTable:
    """A snapshot of the host's processes, which can be searched for many containers."""

    def __init__(self, root: int | None = None) -> None:
        """Read all processes, or only the process `root` and its descendants."""
        if root is None:
            found = list(filter(None, map(_process, all_pids())))
        else:
            found = list(filter(None, [_process(root)]))
            for each in found:
                found.extend(children_of([each]))
        self._by_pid = {each.pid: each for each in found}
        self._children: defaultdict[int, list[Process]] = defaultdict(list)
        for each in self._by_pid.values():
            self._children[each.parent].append(each)
        # A cache of the container ID found in each process's environment, by pid. Reading an
        # environment is slow, and searches for different containers read many of the same
        # processes.
        self._marks: dict[int, str] = {}

    def get(self, pid: int, ticks: int) -> Process | None:
        """Return the process with this pid and start time, which may be a zombie."""
        found = self._by_pid.get(pid)
        return found if found is not None and found.ticks == ticks else None

    def children(self, pid: int) -> list[Process]:
        return self._children.get(pid, [])

    def descendants(self, process: Process) -> list[Process]:
        """Return a process's descendants, with parents before children."""
        found = list(self.children(process.pid))
        for each in found:
            found.extend(self.children(each.pid))
        return found

    def generations(
        self,
        container_id: str,
        main: int,
        ticks: int,
        known: Mapping[int, int],
        *,
        nested: bool = True,
        excluded: Collection[int] = (),
    ) -> list[list[Process]]:
        """Return a container's processes, except its output relay, with parents before children.

        `main` and `ticks` identify the main process. `known` has the start times of processes that
        were found before, by pid. These processes are included even if they have since been
        orphaned. If `nested` is set, the processes of nested containers are included too, except
        for the processes in `excluded` and their descendants.
        """
        table, children = self._by_pid, self._children
        # A pid is not reused while its session has members.
        session = main if main not in table or table[main].ticks == ticks else None
        found = [
            each
            for each in table.values()
            if each.session == session
            or known.get(each.pid) == each.ticks
            or (each.ticks >= ticks and self._is_marked_orphan(each, container_id, ticks, nested))
        ]
        found = [each for each in found if each.pid not in excluded]
        members = {each.pid: each for each in found}
        while found:
            new = [each for each in children[found.pop().pid] if each.pid not in members]
            members.update((each.pid, each) for each in new)
            found += new
        if main in members and is_relay(main):
            del members[main]
        result = []
        generation = [each for each in members.values() if each.parent not in members]
        while generation:
            result.append(generation)
            generation = [child for each in generation for child in children[each.pid]]
        return result

    def _is_marked_orphan(
        self, process: Process, container_id: str, ticks: int, nested: bool
    ) -> bool:
        """Return whether a process is an orphan with the container's id in its environment.

        A process counts as an orphan if its parent is older than the container. Orphans are adopted
        by the warden or by init, and both started before the container.
        """
        parent = self._by_pid.get(process.parent)
        if parent is not None and parent.ticks > ticks:
            return False
        if (marked := self._marks.get(process.pid)) is None:
            marked = self._marks[process.pid] = marked_container(process.pid)
        return marked == container_id or (nested and marked.startswith(f"{container_id}.."))


def children_of(parents: Iterable[Process]) -> list[Process]:
    """Return the children of some processes. See `child_pids` for the limits."""
    found: list[Process] = []
    for parent in filter(_exists, parents):
        listed = map(_process, child_pids(parent.pid))
        found += (each for each in listed if each is not None and each.parent == parent.pid)
    return found


def is_relay(pid: int) -> bool:
    """Return whether a process is the output relay of a container."""
    try:
        return _RELAY in read_file(f"/proc/{pid}/cmdline")
    except OSError:
        return False


def is_stopped(process: Process) -> bool:
    """Return whether all threads of a process have stopped or exited."""
    return not _exists(process) or all(each in _IDLE_STATES for each in thread_states(process.pid))


def _exists(process: Process) -> bool:
    current = _process(process.pid)
    return current is not None and current.ticks == process.ticks


def send(process: Process, number: int) -> None:
    """Signal a process, unless it has exited. Raises PermissionError."""
    if _exists(process):
        with contextlib.suppress(ProcessLookupError):
            os.kill(process.pid, number)
