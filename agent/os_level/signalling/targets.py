"""Find and signal a task's own processes, excluding its init process and output relay."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Collection, Iterator, Mapping
from typing import Final, NamedTuple

from agent.os_level.signalling.process_facts import is_alive, is_init
from agent.os_level.signalling.recipients import Pipes, listeners_of, recipients_of
from agent.os_level.stopping import Process, ProcessTable, is_relay, send

_CHILDREN: Final = "/proc/thread-self/children"


class Target(NamedTuple):
    """A container to signal.

    `pid` and the start time `ticks` identify the process that the agent or dockerd started.
    """

    container_id: str
    pid: int
    ticks: int
    # Whether the task runs below an init process, in a PID namespace of its own.
    has_init: bool = False


class TaskProcesses(NamedTuple):
    """The live processes of a task at one moment.

    Attributes:
        main: The task's first process, or None if it has not started or has been reaped.
        members: All of the task's processes.
        init: The init process of the task's PID namespace.
        relay: The process that copies the output of a task without an init.
    """

    main: Process | None
    members: list[Process]
    init: Process | None = None
    relay: Process | None = None


def processes_of(
    table: ProcessTable,
    target: Target,
    known: Mapping[int, int],
    leaders: Collection[int] | None = None,
) -> TaskProcesses:
    """Find a task's processes. `known` maps previously found pids to their start times.

    `leaders` has the main pids of the running nested containers. If it is given, the programs that
    have detached from any nested container count as the task's.
    """
    first = table.get(target.pid, target.ticks)
    if target.has_init:
        chain = [] if first is None else [first, *table.descendants(first)]
        if (init := next(filter(is_init, chain), None)) is None:
            return TaskProcesses(None, [])
        # Take only the init's descendants. This excludes `exec` commands and checks, which share
        # the PID namespace.
        members = list(filter(is_alive, table.descendants(init)))
        return TaskProcesses(_oldest_child(table, init), members, init)
    seeds = {**known, **_group_members(table, target), target.pid: target.ticks}
    found = table.generations(
        target.container_id,
        target.pid,
        target.ticks,
        seeds,
        nested=leaders is not None,
        excluded=leaders or (),
    )
    members = [each for generation in found for each in generation if is_alive(each)]
    if first is not None and is_relay(first.pid):
        return TaskProcesses(_oldest_child(table, first), members, relay=first)
    return TaskProcesses(first, members)


def _oldest_child(table: ProcessTable, parent: Process) -> Process | None:
    return min(table.children(parent.pid), key=lambda each: (each.ticks, each.pid), default=None)


def _group_members(table: ProcessTable, target: Target) -> dict[int, int]:
    """Return the start times, by pid, of the orphans in a task's process group.

    A task of the default executor has no session of its own by which to find them.
    """
    found = {}
    for each in table.children(os.getpid()):
        with contextlib.suppress(ProcessLookupError):
            if os.getpgid(each.pid) == target.pid and each.ticks >= target.ticks:
                found[each.pid] = each.ticks
    return found


def send_quietly(process: Process, number: int) -> None:
    """Signal a process, and ignore the error if it has exited or permission is denied."""
    with contextlib.suppress(PermissionError):
        send(process, number)


def notify(target: Target, number: int) -> None:
    """Send a signal to a task's program, even if the program will die of it. Blocks."""
    for each in _listeners(ProcessTable(), target, number, is_forced=True):
        send_quietly(each, number)


def notify_if_handled(target: Target, number: int) -> bool:
    """Signal a task's program only if it handles the signal. Return True if sent. Blocks."""
    # Read only the task's process tree if the kernel supports that, which is much faster on a busy
    # host.
    table = ProcessTable(target.pid if os.access(_CHILDREN, os.F_OK) else None)
    ready = list(_listeners(table, target, number, is_forced=False))
    for each in ready:
        send_quietly(each, number)
    return bool(ready)


def _listeners(
    table: ProcessTable, target: Target, number: int, *, is_forced: bool
) -> Iterator[Process]:
    found = processes_of(table, target, {})
    pids, pipes = {each.pid for each in found.members}, Pipes(found.members)
    # While a task is being stopped, its other processes can outlive the main one.
    orphans = [each for each in found.members if each.parent not in pids]
    for root in [found.main] if found.main is not None and found.main.pid in pids else orphans:
        listeners = listeners_of(table, root, number, pipes)
        if is_forced and not listeners:
            listeners = recipients_of(table, root, number, pipes).programs
        yield from listeners
