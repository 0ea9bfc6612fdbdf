"""The choice of the processes that get a signal which is meant for a task's program.

The main process is often a shell that only waits for the program. A shell passes no signal on, and
it runs a trap only after its foreground command has exited. A signal therefore goes through shells
to the commands that they wait for, but never to the children of any other program.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Collection
from functools import cached_property
from typing import Final, NamedTuple

from agent.os_level.signalling import traps
from agent.os_level.signalling.process_facts import (
    awaits,
    catches,
    descriptor,
    ignores,
    is_alive,
    is_asleep,
    is_runnable,
    program_name,
    read,
)
from agent.os_level.stopping import Process, ProcessTable

_SHELLS: Final = frozenset({b"sh", b"ash", b"bash", b"dash", b"ksh", b"mksh", b"zsh"})
# These programs exit with their child. If they are signalled, they die at once, kill the child
# within seconds or signal its whole process group.
_WRAPPERS: Final = frozenset({b"flock", b"runuser", b"su", b"time", b"timeout"})
# These programs run one command after another, like a script without a trap. They pass only some
# signals on, and often just to the shell around a command.
_RUNNERS: Final = frozenset({b"gmake", b"make", b"npm", b"xargs"})
_LAUNCHERS: Final = _SHELLS | _WRAPPERS | _RUNNERS
# These filters handle signals only to clean up, and then die.
_FILTERS: Final = frozenset({b"bzip2", b"gzip", b"pigz", b"pv", b"sort", b"xz", b"zstd"})


class Shell(NamedTuple):
    """A shell around a program, the commands that it waits for, and whether it traps the signal."""

    process: Process
    commands: list[Process]
    has_trap: bool


class Recipients(NamedTuple):
    """The processes that a signal for one process concerns.

    Attributes:
        programs: The programs, including shells that handle the signal at once.
        shells: The shells around the programs, with parents before children.
        wrappers: The programs such as `su` around the programs.
    """

    programs: list[Process]
    shells: list[Shell]
    wrappers: list[Process]


class Pipes:
    """The pipes to which the processes of a task write their output."""

    def __init__(self, members: Collection[Process]) -> None:
        self._members = members

    @cached_property
    def _outputs(self) -> set[str]:
        return {descriptor(each, fd) for each in self._members for fd in (1, 2)}

    def is_filter(self, process: Process, number: int) -> bool:
        """Return whether a process reads another's output and would die of a signal, like `tee`.

        Killing such a filter would break the pipe, and so end the program at its next line of
        output.
        """
        source = descriptor(process, 0)
        if not (source.startswith("pipe:") and source in self._outputs):
            return False
        if (name := program_name(process)) in _SHELLS:
            # A `while read` loop has a handler for SIGINT even without a trap.
            return number == signal.SIGINT or not traps.has_trap(process, number)
        return name in _FILTERS or not catches(process, number)


def is_busy_shell(process: Process) -> bool:
    """Return whether a process is a shell that may be in the middle of starting a command.

    Just after `fork`, a command still has the shell's name, handlers and descriptors. The command
    cannot yet be recognized as a filter or a background command, and dash discards its signals.
    """
    return is_runnable(process) and program_name(process) in _SHELLS


def recipients_of(table: ProcessTable, root: Process, number: int, pipes: Pipes) -> Recipients:
    """Look through the shells and wrappers from `root` down."""
    found, pending = Recipients([], [], []), [root]
    while pending:
        process = pending.pop()
        children = [each for each in table.children(process.pid) if is_alive(each)]
        name = program_name(process) if children else b""
        if name in _WRAPPERS:
            found.wrappers.append(process)
            pending += children
        elif name in _RUNNERS:
            found.shells.append(Shell(process, children, has_trap=False))
            pending += children
        elif name in _SHELLS:
            has_trap = traps.has_trap(process, number)
            commands = [each for each in children if not pipes.is_filter(each, number)]
            foreground = [each for each in commands if not _is_background(each, process)]
            if has_trap and not foreground:
                # A shell in `wait` runs its trap at once, and the trap decides what else to signal.
                found.programs.append(process)
            else:
                found.shells.append(Shell(process, foreground or commands, has_trap))
                pending += foreground or commands
        else:
            found.programs.append(process)
    return found


def listeners_of(table: ProcessTable, root: Process, number: int, pipes: Pipes) -> list[Process]:
    """Return the processes that get a signal which is not meant to stop the task.

    Most signals end a process that has no handler. Such a process is therefore left out if another
    process has a handler, even one deeper in the process tree.
    """
    found = recipients_of(table, root, number, pipes)
    listeners = [each.process for each in found.shells if each.has_trap]
    listeners += [each for each in found.programs if catches(each, number)]
    generation = [root]
    while not listeners and generation:
        generation = [child for each in generation for child in table.children(each.pid)]
        programs = (each for each in generation if program_name(each) not in _LAUNCHERS)
        listeners = [each for each in programs if catches(each, number)]
    return listeners or found.programs


def handles(process: Process, number: int) -> bool:
    """Return whether a signal would neither end a process nor be lost on it."""
    if catches(process, number):
        return True
    # Shells and C libraries also block all signals for the moment of a fork.
    return awaits(process, number) and program_name(process) not in _SHELLS and is_asleep(process)


def _is_background(command: Process, shell: Process) -> bool:
    """Return whether a shell has started a command with `&`.

    POSIX has such a command ignore SIGINT and SIGQUIT, and read from a newly opened /dev/null. The
    stdin test is used only for a command that sets up both signals itself.
    """
    name, numbers = program_name(command), (signal.SIGINT, signal.SIGQUIT)
    if name in _SHELLS:
        # Some shells always ignore SIGQUIT.
        return ignores(command, signal.SIGINT)
    if name not in _WRAPPERS and not all(catches(command, each) for each in numbers):
        return any(ignores(command, each) for each in numbers)
    is_reopened = read(command, "fdinfo/0") != read(shell, "fdinfo/0")
    return is_reopened and descriptor(command, 0) == os.devnull
