"""Stop a task from the top down, so that a program keeps its workers while it saves its state.

1. The main process gets the signal. If it is a shell or a launcher, the commands that it waits for
   get the signal instead (see `recipients`). A shell is suspended until those commands have exited,
   and is only then signalled. It therefore neither cleans up too early nor starts another command.
2. When a program that got the signal exits, its children get the signal.
3. When all processes of step 1 have exited, the remaining orphans get the signal.

A process that looks like the program may still be a launcher. Its children, except workers, are
therefore *candidates*. A candidate is suspended for a moment, so that a forwarded signal stays
pending where it can be seen. Step 1 then continues from the candidate. A candidate that got nothing
is signalled once half of the grace period has passed.

SIGKILL at the end of the grace period is up to the caller.

A container's init process exits with the main process, and the kernel then kills everything in its
PID namespace. The init is therefore suspended until the task has no process left.
"""

from __future__ import annotations

import math
import signal
import time
from collections.abc import Callable
from typing import Final, NamedTuple

from agent.os_level.relay import LINGER_SIGNAL
from agent.os_level.signalling import shapes, traps
from agent.os_level.signalling.process_facts import is_alive, pending_signals, program_name, read
from agent.os_level.signalling.recipients import (
    Pipes,
    Recipients,
    Shell,
    is_busy_shell,
    is_interactive_shell,
    recipients_of,
)
from agent.os_level.signalling.targets import Target, TaskProcesses, processes_of, send_quietly
from agent.os_level.stopping import Process, ProcessTable, is_stopped
from mesos_py.base import output_filters

# Bounds of the delay between checks for exits. Most tasks exit at once, so the delay grows.
_MIN_POLL_S: Final = 0.005
_MAX_POLL_S: Final = 0.1
# The interval for rescanning /proc even if no watched process has exited.
_RESCAN_S: Final = 1.0
# How long a launcher may take to exit after its command.
_LAUNCHER_EXIT_S: Final = 1.0
# The first signal is delayed while a shell is busy, because the shell may be starting a command.
# This is the maximum delay, since a CPU-bound shell never becomes idle.
_SETTLE_S: Final = 0.25
# How long a candidate stays suspended, and how long to wait for SIGSTOP to take effect.
_FORWARD_S: Final = 0.5
_SUSPEND_S: Final = 0.05
# Signals that a suspended process can get without any launcher's doing.
_ROUTINE_SIGNALS: Final = {signal.SIGALRM, signal.SIGCHLD, signal.SIGIO, signal.SIGSTOP}
# The most names in the report of who was signalled.
_MAX_NAMED: Final = 5

# A process's identity: its pid and start time. The parent pid is left out, because it can change.
type _Key = tuple[int, int]


def _key(process: Process) -> _Key:
    return process.pid, process.ticks


class Order(NamedTuple):
    """How to stop a task. `mode` is "program", "main" or "all", as in `KillPolicy.Stop`."""

    number: int
    mode: str = "program"
    grace_s: float = math.inf
    # See `processes_of`.
    leaders: frozenset[int] | None = None


class _OrderedStop:
    """The progress of stopping one task."""

    def __init__(self, target: Target, order: Order, now_s: float) -> None:
        self._target, self._number, self._mode = target, order.number, order.mode
        self._leaders = order.leaders
        self._halfway_s = now_s + order.grace_s / 2
        # The names of the programs that were signalled, in order.
        self._names: dict[str, None] = {}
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
        # The launchers, and when each was last seen with a running command.
        self._wrappers: list[tuple[Shell, float]] = []
        # The candidates that are suspended, with the time to resume them, and those that got no
        # signal meanwhile.
        self._held: dict[Process, float] = {}
        self._passed_over: list[Process] = []
        # The processes that ran at the first signal. A later process helps the program to save.
        self._original: set[_Key] = set()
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
        is_forwarded = any(map(_got_a_signal, self._held))
        return is_forwarded or now_s >= self._rescan_s or not all(map(is_alive, self._watched))

    def advance(self, table: ProcessTable, now_s: float) -> bool:
        """Send the signals that are now due. Return whether the task still has processes."""
        found = processes_of(table, self._target, self._known, self._leaders)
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
        self._follow_candidates(table, pipes, now_s)
        # Repeat until nothing is due. `_signal` may find a shell that does not forward signals,
        # whose children must then be signalled too.
        while due := [each for each in self._orphans(members) if self._is_due(each, now_s)]:
            for each in due:
                self._signal(table, each, pipes)
        self._resume_shells()
        self._tend_launchers(now_s)
        for pid, _ in self._programs.intersection(self._known.items()):
            self._heirs.update(map(_key, table.children(pid)))
        self._watched = self._orphans(members) + [
            each for each in members if _key(each) in self._signalled or _key(each) in self._passive
        ]
        halfway_s = self._halfway_s if now_s < self._halfway_s else math.inf
        self._rescan_s = min(now_s + _RESCAN_S, halfway_s, *self._held.values())
        return bool(members)

    def describe(self) -> str:
        """Say which programs have been signalled so far."""
        # The number of a real-time signal, as `sbatch` uses internally, would tell a user nothing.
        name = next((e.name for e in signal.Signals if e == self._number), "the stop signal")
        return f"{name} went to {', '.join(self._names)}"

    def survivors(self) -> list[Process]:
        """Return the processes that the last `advance` found and that are still alive."""
        return list(filter(is_alive, self._members))

    def unfinished_filters(self) -> list[Process]:
        """Return the filters that are still running although their input has ended."""
        pipes = Pipes(alive := self.survivors())
        former = (each for each in alive if _key(each) in self._filters)
        return [e for e in former if not pipes.is_filter(e, self._number)]

    def release(self) -> None:
        """Resume the suspended shells and the init process, so that the container can exit."""
        self._known = {}
        self._resume_shells()
        for each in filter(None, (*self._held, self._init)):
            send_quietly(each, signal.SIGCONT)

    def _begin(self, table: ProcessTable, found: TaskProcesses, pipes: Pipes) -> list[Process]:
        self._init = found.init
        if found.init is not None:
            send_quietly(found.init, signal.SIGSTOP)
        if found.relay is not None:
            send_quietly(found.relay, LINGER_SIGNAL)
        self._original = set(map(_key, found.members))
        if self._mode == "all":
            for each in found.members:
                self._deliver(each)
        elif found.main is not None and found.main in found.members:
            self._signal(table, found.main, pipes)
        first = [each for each in found.members if _key(each) in self._signalled]
        if self._mode == "program" and not any(shapes.handles(e, self._number) for e in first):
            # No process can save its state yet, so the program may be running in the background.
            others = (each for each in self._orphans(found.members) if each not in first)
            self._passed_over += [each for each in others if self._is_candidate(table, each, pipes)]
        return first

    def _is_member(self, process: Process) -> bool:
        return self._known.get(process.pid) == process.ticks

    def _orphans(self, members: list[Process]) -> list[Process]:
        active = {each.pid: each for each in members if _key(each) not in self._passive}
        return [each for each in active.values() if each.parent not in active]

    def _is_due(self, orphan: Process, now_s: float) -> bool:
        key = _key(orphan)
        is_flushing = now_s < self._filters.get(key, -math.inf) + output_filters.LIMIT_S
        if key in self._signalled or is_flushing:
            return False
        return key in self._heirs or not self._first

    def _signal(self, table: ProcessTable, root: Process, pipes: Pipes) -> None:
        found = Recipients([root], [], [])
        if self._mode == "program":
            found = recipients_of(table, root, self._number, pipes)
        elif traps.has_only_our_trap(root) and (children := table.children(root.pid)):
            found = Recipients(children, [Shell(root, children, has_trap=False)], [])
        for shell in found.shells:
            send_quietly(shell.process, signal.SIGSTOP)
            (self._signalled if shell.has_trap else self._passive).add(_key(shell.process))
        for each in found.programs:
            self._signal_program(table, each, pipes)
        self._passive.update(_key(each.process) for each in found.wrappers)
        self._suspended += found.shells
        self._wrappers += [(each, time.monotonic()) for each in found.wrappers]

    def _signal_program(
        self, table: ProcessTable, process: Process, pipes: Pipes, *, has_it: bool = False
    ) -> None:
        """Signal a program, unless it `has_it`, and watch whether it forwards the signal."""
        if _key(process) in self._signalled:
            return
        if self._mode == "program" and not shapes.signals_its_children(process):
            children = table.children(process.pid)
            held = [each for each in children if self._is_candidate(table, each, pipes)]
            if held and not has_it and shapes.is_python_driver(process, children):
                # `subprocess.run` sends SIGKILL to its child if a handler raises an exception. So
                # the handler must run after the child has exited, like the trap of a shell.
                send_quietly(process, signal.SIGSTOP)
                self._signalled.add(_key(process))
                self._suspended.append(Shell(process, held, has_trap=True))
                self._signal(table, held[0], pipes)
                return
            _suspend(held)
            self._held |= dict.fromkeys(held, time.monotonic() + _FORWARD_S)
        self._deliver(process, has_it=has_it)

    def _deliver(self, process: Process, *, has_it: bool = False) -> None:
        self._signalled.add(_key(process))
        self._programs.add(_key(process))
        if len(self._names) < _MAX_NAMED and (name := read(process, "comm").strip()):
            self._names[ascii(name)[2:-1]] = None
        is_suspended = is_stopped(process)
        if not has_it:
            _send_stop(process, self._number)
        if is_suspended or has_it:
            send_quietly(process, signal.SIGCONT)

    def _is_candidate(self, table: ProcessTable, process: Process, pipes: Pipes) -> bool:
        if _key(process) not in self._original or pipes.is_filter(process, self._number):
            return False
        return shapes.may_hold_a_program(table, process, self._number)

    def _follow_candidates(self, table: ProcessTable, pipes: Pipes, now_s: float) -> None:
        for process, until_s in list(self._held.items()):
            if _got_a_signal(process):
                del self._held[process]
                is_shell = program_name(process) in shapes.SHELLS
                # A process that would forward the pending signal must be the only one to do so.
                is_inert = is_shell or not shapes.handles(process, self._number)
                if is_inert and self._number in pending_signals(process):
                    self._signal(table, process, pipes)
                else:
                    self._signal_program(table, process, pipes, has_it=True)
            elif now_s >= until_s or process.parent not in self._known:
                del self._held[process]
                send_quietly(process, signal.SIGCONT)
                self._passed_over.append(process)
        while self._passed_over and now_s >= self._halfway_s:
            key = _key(process := self._passed_over.pop())
            if self._is_member(process) and not (key in self._signalled or key in self._passive):
                self._signal(table, process, pipes)

    def _resume_shells(self) -> None:
        """Signal and resume the shells whose commands have exited."""
        shells, self._suspended = self._suspended, []
        for shell in shells:
            if any(map(self._is_member, shell.commands)):
                self._suspended.append(shell)
                continue
            # If the script has no trap, end it with SIGTERM. The shell could ignore a stop signal
            # such as SIGINT or SIGQUIT.
            _send_stop(shell.process, self._number if shell.has_trap else signal.SIGTERM)
            send_quietly(shell.process, signal.SIGCONT)

    def _tend_launchers(self, now_s: float) -> None:
        """Keep launchers running, and signal those that outlive their commands."""
        wrappers, self._wrappers = self._wrappers, []
        for each, busy_s in wrappers:
            busy_s = now_s if any(map(self._is_member, each.commands)) else busy_s
            if now_s < busy_s + _LAUNCHER_EXIT_S:
                self._wrappers.append((each, busy_s))
            else:
                self._deliver(each.process)
        # A launcher such as `su` suspends itself when its child is suspended. Resuming the launcher
        # would also resume that child, so skip launchers whose child must stay suspended.
        suspended = [*(each.process for each in self._suspended), *self._held]
        skipped = {pid for each in suspended for pid in (each.pid, each.parent)}
        for process in self._members:
            is_involved = _key(process) in self._programs or _key(process) in self._passive
            if is_involved and process.pid not in skipped and is_stopped(process):
                send_quietly(process, signal.SIGCONT)


def _send_stop(process: Process, number: int) -> None:
    # An interactive shell ignores SIGTERM. After SIGHUP, it saves its history and exits.
    hangs_up = number == signal.SIGTERM and is_interactive_shell(process)
    send_quietly(process, signal.SIGHUP if hangs_up else number)


def _suspend(processes: list[Process]) -> None:
    """Send SIGSTOP and wait for its effect. A signal that arrived earlier would overtake it."""
    for each in processes:
        send_quietly(each, signal.SIGSTOP)
    until_s = time.monotonic() + _SUSPEND_S
    while not all(map(is_stopped, processes)) and time.monotonic() < until_s:
        time.sleep(0.001)


def _got_a_signal(process: Process) -> bool:
    return not pending_signals(process) <= _ROUTINE_SIGNALS


class OrderedStops:
    """The tasks that are being stopped. Call `advance` when `wait_s` has passed.

    `on_signalled` gets a container's ID and a text such as "SIGTERM went to train.py, tee".
    """

    def __init__(self, on_signalled: Callable[[str, str], None] = lambda *_: None) -> None:
        self._on_signalled = on_signalled
        self._stops: dict[str, _OrderedStop] = {}

    def __len__(self) -> int:
        return len(self._stops)

    def begin(self, target: Target, order: Order) -> None:
        """Start stopping a task. Idempotent. The next `advance` call sends the first signals."""
        if target.container_id not in self._stops:
            self._stops[target.container_id] = _OrderedStop(target, order, time.monotonic())

    def __contains__(self, container_id: str) -> bool:
        return container_id in self._stops

    def survivors(self, container_id: str) -> list[Process]:
        """Return the live processes that were found while stopping a container.

        Each process is remembered once found, so it is included even if a new search would miss it.
        """
        return self._stops[container_id].survivors() if container_id in self._stops else []

    def unfinished_filters(self, container_id: str) -> list[Process]:
        """Return the filters that would lose output if a container were killed now."""
        stop = self._stops.get(container_id)
        return [] if stop is None else stop.unfinished_filters()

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
                before = (stop := polled[container_id]).describe()
                if not stop.advance(table, now_s):
                    self.end(container_id)
                elif stop.describe() != before:
                    self._on_signalled(container_id, stop.describe())
