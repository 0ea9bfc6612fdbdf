"""Finding, stopping and continuing the processes of a container that has no cgroup.

A process belongs to a container if it is in the container's session, carries the id of the
container or of a nested one in its environment, or descends from such a process.

The warden imports this module, so it may only depend on the standard library.
"""

from __future__ import annotations

import contextlib
import os
import signal
from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from agent.os_level.processes import marked_container, read_file, stat_fields

# Stopped, stopped by a debugger, or dead. See proc_pid_stat(5).
_IDLE_STATES: Final = (b"T", b"t", b"Z", b"X")
# A relay is a fork of the warden, and so has its command line.
_RELAY: Final = b"\0-m\0agent.containers.warden\0"


class Process(NamedTuple):
    """A process. Its start time, `ticks`, tells it from a later one with the same pid."""

    pid: int
    parent: int
    session: int
    ticks: int


def _process(pid: int) -> Process | None:
    fields = stat_fields(pid)
    if len(fields) < 20:
        return None
    return Process(pid, int(fields[1]), int(fields[3]), int(fields[19]))


def process_table() -> dict[int, Process]:
    """Return all processes of the host by pid."""
    with os.scandir("/proc") as entries:
        pids = [int(each.name) for each in entries if each.name.isdigit()]
    return {pid: found for pid in pids if (found := _process(pid)) is not None}


def generations(
    table: Mapping[int, Process], container_id: str, main: int, ticks: int, known: Mapping[int, int]
) -> list[list[Process]]:
    """Return a container's processes, except its output relay, with parents before children.

    `main` and `ticks` identify the main process. `known` has the start times of processes that were
    found before, by pid. Such a process may since have lost the parent through which it was found.
    """
    # A pid is not reused while its session has members.
    session = main if main not in table or table[main].ticks == ticks else None
    children: defaultdict[int, list[Process]] = defaultdict(list)
    found: list[Process] = []
    for each in table.values():
        children[each.parent].append(each)
        if each.session == session or known.get(each.pid) == each.ticks:
            found.append(each)
        elif each.ticks >= ticks and _was_adopted(each, table, ticks):
            marked = marked_container(each.pid)
            if marked == container_id or marked.startswith(f"{container_id}.."):
                found.append(each)
    members = {each.pid: each for each in found}
    while found:
        new = [each for each in children[found.pop().pid] if each.pid not in members]
        members.update((each.pid, each) for each in new)
        found += new
    if main in members and _is_relay(main):
        del members[main]
    result = []
    generation = [each for each in members.values() if each.parent not in members]
    while generation:
        result.append(generation)
        generation = [child for each in generation for child in children[each.pid]]
    return result


def _was_adopted(process: Process, table: Mapping[int, Process], ticks: int) -> bool:
    """Return whether the parent is older than the container, as the warden and init are.

    Only such processes need a look at their environment, which is slow.
    """
    parent = table.get(process.parent)
    return parent is None or parent.ticks <= ticks


def _is_relay(pid: int) -> bool:
    try:
        return _RELAY in read_file(f"/proc/{pid}/cmdline")
    except OSError:
        return False


def is_stopped(process: Process) -> bool:
    """Return whether all threads of a process have stopped or exited."""
    if not _exists(process):
        return True
    try:
        threads = os.listdir(f"/proc/{process.pid}/task")  # noqa: PTH208
    except OSError:
        return True
    states = (stat_fields(f"{process.pid}/task/{thread}") for thread in threads)
    return all(not fields or fields[0] in _IDLE_STATES for fields in states)


def _exists(process: Process) -> bool:
    current = _process(process.pid)
    return current is not None and current.ticks == process.ticks


def send(process: Process, number: int) -> None:
    """Signal a process, unless it has exited. Raises PermissionError."""
    if _exists(process):
        with contextlib.suppress(ProcessLookupError):
            os.kill(process.pid, number)


def continue_all(found: Iterable[list[Process]]) -> None:
    """Send SIGCONT to children before their parents, so that no parent finds a stopped child."""
    for generation in reversed(list(found)):
        for process in generation:
            # A process that may not be signalled was not stopped either.
            with contextlib.suppress(PermissionError):
                send(process, signal.SIGCONT)
