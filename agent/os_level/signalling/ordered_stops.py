"""Stop a task from the top down, so that a program keeps its workers while it saves its state.

1. The main process gets the signal. If it is a shell, the commands that it waits for get the signal
   instead (see `recipients`). The shell is suspended until those commands have exited, and is only
   then signalled. It therefore neither cleans up too early nor starts another command.
2. When a program that got the signal exits, its children get the signal.
3. When all processes of step 1 have exited, the remaining orphans get the signal.

SIGKILL at the end of the grace period is up to the caller.

A container's init process exits with the main process, and the kernel then kills everything in its
PID namespace. The init is therefore suspended until the task has no process left.
"""

from __future__ import annotations

import signal
import time
from typing import Final, TypeAlias

from agent.os_level.relay import LINGER_SIGNAL
from agent.os_level.signalling.process_facts import is_alive
from agent.os_level.signalling.recipients import Pipes, Shell, is_busy_shell, recipients_of
from agent.os_level.signalling.targets import Target, TaskProcesses, processes_of, send_quietly
from agent.os_level.stopping import Process, ProcessTable, is_stopped

# Bounds of the delay between checks for exits. Most tasks exit at once, so the delay grows.
_MIN_POLL_S: Final = 0.005
_MAX_POLL_S: Final = 0.1
# The interval for rescanning /proc even if no watched process has exited.
_RESCAN_S: Final = 1.0
# How long a pipeline filter, such as `tee`, may flush its output after its input has closed.
_FLUSH_S: Final = 1.0
# The first signal is delayed while a shell is busy, because the shell may be starting a command.
# This is the maximum delay, since a CPU-bound shell never becomes idle.
_SETTLE_S: Final = 0.25

# A process's identity: its pid and start time. The parent pid is left out, because it can change.
_Key: TypeAlias = tuple[int, int]


def _key(process: Process) -> _Key:
    return process.pid, process.ticks


class _OrderedStop:
    """The progress of stopping one task."""

    def __init__(self, target: Target, number: int, now_s: float) -> None:
        self._target, self._number = target, number
        self._began_s = self.poll_s = self._rescan_s = now_s
        self._init: Process | None = None
        self._members: list[Process] = []
        self._known: dict[int, int] = {}
        # The processes that were signalled first and are still alive, or None before the first
        # signal.
        self._first: list[Process] | None = None
        # The processes that were signalled, and the suspended shells that will be signalled later.
        self._signalled: set[_Key] = set()
        self._suspended: list[Shell] = []
        self._wrappers: list[Process] = []
        # `_programs` has the programs that were signalled, and `_heirs` has every child process
        # that they have had. A child is signalled when its parent program exits.
        self._programs: set[_Key] = set()
        self._heirs: set[_Key] = set()
        # Processes that do not forward the signal: shells without a trap, and wrappers such as
        # `su`. Their children are signalled directly, like orphans.
        self._passive: set[_Key] = set()
        # When each pipeline filter, such as `tee`, was last seen with a process writing to its
        # input.
        self._filters: dict[_Key, float] = {}
        # The processes to poll. When one of them exits, other processes may have to be signalled.
        self._watched: list[Process] = []

    def poll(self, now_s: float) -> bool:
        """Return whether `advance` should run. This check is much cheaper than scanning /proc."""
        self.poll_s = now_s + min(_MIN_POLL_S + (now_s - self._began_s) / 10, _MAX_POLL_S)
        return now_s >= self._rescan_s or not all(map(is_alive, self._watched))

    def advance(self, table: ProcessTable, now_s: float) -> bool:
        """Send the signals that are now due. Return whether the task still has processes."""
        found = processes_of(table, self._target, self._known)
        members, pipes = found.members, Pipes(found.members)
        if self._first is None:
            if found.main is None and table.get(self._target.pid, self._target.ticks):
                return True  # The container's first process has not started the main program yet.
            if now_s < self._began_s + _SETTLE_S and any(map(is_busy_shell, members)):
                return True
            self._first = self._begin(table, found, pipes)
        self._members, self._known = members, dict(map(_key, members))
        self._first = [each for each in self._first if self._is_member(each)]
        self._filters |= {_key(e): now_s for e in members if pipes.is_filter(e, self._number)}
        # Repeat until nothing is due. `_signal` may find a shell that does not forward signals,
        # whose children must then be signalled too.
        while due := [each for each in self._orphans(members) if self._is_due(each, now_s)]:
            for each in due:
                self._signal(table, each, pipes)
        self._resume_shells()
        for pid, _ in self._programs.intersection(self._known.items()):
            self._heirs.update(map(_key, table.children(pid)))
        self._watched = self._orphans(members) + [
            each for each in members if _key(each) in self._signalled or _key(each) in self._passive
        ]
        self._rescan_s = now_s + _RESCAN_S
        return bool(members)

    def survivors(self) -> list[Process]:
        """Return the processes that the last `advance` found and that are still alive."""
        return list(filter(is_alive, self._members))

    def release(self) -> None:
        """Resume the suspended shells and the init process, so that the container can exit."""
        self._known = {}
        self._resume_shells()
        if self._init is not None:
            send_quietly(self._init, signal.SIGCONT)

    def _begin(self, table: ProcessTable, found: TaskProcesses, pipes: Pipes) -> list[Process]:
        self._init = found.init
        if found.init is not None:
            send_quietly(found.init, signal.SIGSTOP)
        if found.relay is not None:
            send_quietly(found.relay, LINGER_SIGNAL)
        if found.main is not None and found.main in found.members:
            self._signal(table, found.main, pipes)
        return [each for each in found.members if _key(each) in self._signalled]

    def _is_member(self, process: Process) -> bool:
        return self._known.get(process.pid) == process.ticks

    def _orphans(self, members: list[Process]) -> list[Process]:
        active = {each.pid: each for each in members if _key(each) not in self._passive}
        return [each for each in active.values() if each.parent not in active]

    def _is_due(self, orphan: Process, now_s: float) -> bool:
        key = _key(orphan)
        if key in self._signalled or now_s < self._filters.get(key, -_FLUSH_S) + _FLUSH_S:
            return False
        return key in self._heirs or not self._first

    def _signal(self, table: ProcessTable, root: Process, pipes: Pipes) -> None:
        found = recipients_of(table, root, self._number, pipes)
        for shell in found.shells:
            send_quietly(shell.process, signal.SIGSTOP)
            (self._signalled if shell.has_trap else self._passive).add(_key(shell.process))
        for each in found.programs:
            if _key(each) not in self._signalled:
                _deliver(each, self._number)
        self._signalled.update(map(_key, found.programs))
        self._programs.update(map(_key, found.programs))
        self._passive.update(map(_key, found.wrappers))
        self._suspended += found.shells
        self._wrappers += found.wrappers

    def _resume_shells(self) -> None:
        """Signal and resume the shells whose commands have exited."""
        shells, self._suspended = self._suspended, []
        for shell in shells:
            if any(map(self._is_member, shell.commands)):
                self._suspended.append(shell)
                continue
            # If the script has no trap, end it with SIGTERM. The shell could ignore a stop signal
            # such as SIGINT or SIGQUIT.
            send_quietly(shell.process, self._number if shell.has_trap else signal.SIGTERM)
            send_quietly(shell.process, signal.SIGCONT)
        # A wrapper such as `su` suspends itself when its child shell is suspended. Resuming the
        # wrapper would also resume that shell, so skip wrappers whose shell must stay suspended.
        waiting = {each.process.parent for each in self._suspended}
        for wrapper in self._wrappers:
            if wrapper.pid not in waiting and is_stopped(wrapper):
                send_quietly(wrapper, signal.SIGCONT)


def _deliver(process: Process, number: int) -> None:
    is_suspended = is_stopped(process)
    send_quietly(process, number)
    if is_suspended:
        send_quietly(process, signal.SIGCONT)


class OrderedStops:
    """The tasks that are being stopped. Call `advance` when `wait_s` has passed."""

    def __init__(self) -> None:
        self._stops: dict[str, _OrderedStop] = {}

    def __len__(self) -> int:
        return len(self._stops)

    def begin(self, target: Target, number: int) -> None:
        """Start stopping a task. Idempotent. The next `advance` call sends the first signals."""
        if target.container_id not in self._stops:
            self._stops[target.container_id] = _OrderedStop(target, number, time.monotonic())

    def __contains__(self, container_id: str) -> bool:
        return container_id in self._stops

    def survivors(self, container_id: str) -> list[Process]:
        """Return the live processes that were found while stopping a container.

        Each process is remembered once found, so it is included even if a new search would miss it.
        """
        return self._stops[container_id].survivors() if container_id in self._stops else []

    def end(self, container_id: str) -> None:
        """Forget a task that has exited or is being killed."""
        if (stop := self._stops.pop(container_id, None)) is not None:
            stop.release()

    def end_all(self) -> None:
        for container_id in list(self._stops):
            self.end(container_id)

    def wait_s(self) -> float | None:
        """Return the time until `advance` is due, or None if no task is being stopped."""
        at_s = min((each.poll_s for each in self._stops.values()), default=None)
        return None if at_s is None else max(0.0, at_s - time.monotonic())

    def advance(self) -> None:
        """Send the signals that are due. All tasks share one scan of /proc."""
        now_s = time.monotonic()
        polled = {name: each for name, each in self._stops.items() if each.poll_s <= now_s}
        if due := [name for name, each in polled.items() if each.poll(now_s)]:
            table = ProcessTable()
            for container_id in due:
                if not polled[container_id].advance(table, now_s):
                    self.end(container_id)
