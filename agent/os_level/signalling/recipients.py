"""Choose which of a task's processes receive a signal.

The main process is often a shell that only waits for the program. A shell passes no signal on, and
it runs a trap only after its foreground command has exited. The signal is therefore sent to the
commands that the shell waits for. The same goes for a launcher such as `uv run`. The children of an
ordinary program are not signalled.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Collection
from functools import cached_property
from typing import Final, NamedTuple

from agent.os_level.signalling import shapes, traps
from agent.os_level.signalling.process_facts import (
    catches,
    descriptor,
    ignores,
    is_alive,
    is_runnable,
    may_signal,
    program_name,
    read,
)
from agent.os_level.signalling.shapes import SHELLS, handles
from agent.os_level.stopping import Process, ProcessTable

# Launchers are recognized by their arguments. These common ones are also known by name, because
# their arguments no longer match once a script has replaced itself with `exec`.
_WRAPPERS: Final = frozenset(
    {
        b"flock",
        b"runuser",
        b"su",
        b"time",
        b"timeout",
        b"micromamba",
        b"sudo",
        b"tini",
        b"uv",
        b"script",
    }
)
# Programs that run a series of commands. They forward only some signals, and often only to an
# intermediate shell, so their commands are signalled directly.
_RUNNERS: Final = frozenset({b"gmake", b"make", b"npm", b"xargs"})
# Pipeline filters whose signal handlers only clean up and exit. A signal therefore kills them, as
# if they had no handler.
_FILTERS: Final = frozenset({b"bzip2", b"gzip", b"pigz", b"pv", b"sort", b"xz", b"zstd"})


class Shell(NamedTuple):
    """A shell or launcher, the commands that it waits for, and whether it traps the signal."""

    process: Process
    commands: list[Process]
    has_trap: bool


class Recipients(NamedTuple):
    """The processes involved in delivering a signal to a process tree.

    Attributes:
        programs: The processes to signal, including shells that can run their trap immediately.
        shells: The shells that wait for those programs, with parents before children.
        wrappers: The launchers above those programs, which keep running meanwhile.
    """

    programs: list[Process]
    shells: list[Shell]
    wrappers: list[Shell]


class Pipes:
    """Detects pipelines, in which one process of a task reads the output of another."""

    def __init__(self, members: Collection[Process]) -> None:
        self._members = members

    @cached_property
    def _outputs(self) -> set[str]:
        return {descriptor(each, fd) for each in self._members for fd in (1, 2)}

    def is_filter(self, process: Process, number: int) -> bool:
        """Return whether a process is a pipeline filter, like `tee`, that the signal would kill.

        Killing such a filter would break the pipe, and so end the program at its next line of
        output.
        """
        source = descriptor(process, 0)
        if not (source.startswith("pipe:") and source in self._outputs):
            return False
        if (name := program_name(process)) in SHELLS:
            # A shell can be a filter too, as in `program | while read ...`, unless it traps the
            # signal. For SIGINT, assume no trap, because the shell has a SIGINT handler either way.
            return number == signal.SIGINT or not traps.has_trap(process, number)
        return name in _FILTERS or not catches(process, number)


def is_busy_shell(process: Process) -> bool:
    """Return whether a process is a shell that may be in the middle of starting a command.

    Just after `fork`, a command still has the shell's name, handlers and descriptors. The command
    cannot yet be recognized as a filter or a background command, and dash discards its signals.
    """
    return is_runnable(process) and program_name(process) in SHELLS


def is_interactive_shell(process: Process) -> bool:
    """Return whether a process is a shell that controls the jobs of a terminal."""
    is_on_terminal = descriptor(process, 0).startswith("/dev/pts/")
    return is_on_terminal and program_name(process) in SHELLS and ignores(process, signal.SIGTSTP)


def recipients_of(table: ProcessTable, root: Process, number: int, pipes: Pipes) -> Recipients:
    """Find the programs to signal, descending from `root` through shells and wrappers."""
    found, pending = Recipients([], [], []), [root]
    while pending:
        process = pending.pop()
        children = [each for each in table.children(process.pid) if is_alive(each)]
        commands = [each for each in children if not pipes.is_filter(each, number)]
        name = program_name(process)
        if not any(map(may_signal, children)) and name not in SHELLS:
            found.programs.append(process)
        elif name in _RUNNERS:
            found.shells.append(Shell(process, children, has_trap=False))
            pending += children
        elif name in SHELLS and children:
            has_trap = traps.has_trap(process, number)
            foreground = [each for each in commands if not _is_background(each, process)]
            if has_trap and not foreground:
                # Signal only the shell. With no foreground command, the shell runs its trap at
                # once, and the trap decides which children to signal.
                found.programs.append(process)
            else:
                found.shells.append(Shell(process, foreground or commands, has_trap))
                pending += foreground or commands
        elif _is_wrapper(table, process, commands):
            found.wrappers.append(Shell(process, commands, has_trap=False))
            pending += commands
        elif programs := _driven_programs(table, process, commands, number):
            # A driver must start no further command. But if it reads the output, it must run on.
            shares = all(
                descriptor(e, n) == descriptor(process, n) for e in programs for n in (1, 2)
            )
            (found.shells if shares else found.wrappers).append(Shell(process, programs, False))
            pending += programs
        else:
            found.programs.append(process)
    return found


def _is_wrapper(table: ProcessTable, process: Process, commands: list[Process]) -> bool:
    if not commands or shapes.signals_its_children(process):
        return False
    return program_name(process) in _WRAPPERS or shapes.runs_its_arguments(table, process, commands)


def _driven_programs(
    table: ProcessTable, process: Process, commands: list[Process], number: int
) -> list[Process]:
    """Return the children to signal in place of a process that cannot react to the signal."""
    if handles(process, number):
        return []
    if ignores(process, number):
        return commands
    return [each for each in commands if shapes.may_hold_a_program(table, each, number)]


def listeners_of(table: ProcessTable, root: Process, number: int, pipes: Pipes) -> list[Process]:
    """Return the topmost programs and scripts that handle a signal, such as SIGHUP for a reload.

    Launchers are left out, because they could forward the signal to a process that dies of it.
    """

    def listens(process: Process) -> bool:
        if (name := program_name(process)) in SHELLS:
            return traps.has_trap(process, number, if_unsure=False)
        if name in _RUNNERS or name in _FILTERS or not handles(process, number):
            return False
        return not _is_wrapper(table, process, table.children(process.pid))

    found = recipients_of(table, root, number, pipes)
    listeners = list(filter(listens, [*(each.process for each in found.shells), *found.programs]))
    generation = [root]
    while not listeners and generation:
        generation = [child for each in generation for child in table.children(each.pid)]
        listeners = list(filter(listens, generation))
    return listeners


def _is_background(command: Process, shell: Process) -> bool:
    """Return whether a shell has started a command with `&`.

    A POSIX shell starts a background command with SIGINT and SIGQUIT ignored, and with a newly
    opened /dev/null as stdin. The signals are normally checked. For a wrapper such as `su`, or a
    command that handles both signals itself, stdin is checked instead.
    """
    name, numbers = program_name(command), (signal.SIGINT, signal.SIGQUIT)
    if name in SHELLS:
        # Test only SIGINT, because some shells ignore SIGQUIT even in the foreground.
        return ignores(command, signal.SIGINT)
    if name not in _WRAPPERS and not all(catches(command, each) for each in numbers):
        return any(ignores(command, each) for each in numbers)
    is_reopened = read(command, "fdinfo/0") != read(shell, "fdinfo/0")
    return is_reopened and descriptor(command, 0) == os.devnull
