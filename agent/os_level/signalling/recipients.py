"""The choice of the processes that get a signal which is meant for a task's program.

The main process is often a shell that only waits for the program. A shell passes no signal on, and
it runs a trap only after its foreground command has exited. A signal therefore goes through shells
to the commands that they wait for, but never to the children of any other program.
"""

from __future__ import annotations

import os
import re
import signal
from collections.abc import Collection
from functools import cached_property
from typing import Final, NamedTuple

from agent.os_level.processes import read_file, start_ticks
from agent.os_level.stopping import Process, ProcessTable

# The prefix of shell commands in images. When the whole process group gets SIGTERM, the trap makes
# the shell wait for its children. Status 0 becomes 128 + SIGTERM: the script was cut short.
TERM_TRAP: Final = "trap 'set -- $(($? ? $? : 143)); wait; exit $1' TERM; "

_SHELLS: Final = frozenset({b"sh", b"ash", b"bash", b"dash", b"ksh", b"mksh", b"zsh"})
# These programs exit with their child. If they are signalled, they die at once, kill the child
# within seconds or signal its whole process group.
_WRAPPERS: Final = frozenset({b"flock", b"runuser", b"su", b"time", b"timeout"})
_SETS_TERM_TRAP: Final = re.compile(rb"\btrap\b[^;\n]*(TERM|\b15\b)", re.IGNORECASE)
# Quoted text and subshells, whose traps are not those of the shell.
_NESTED: Final = re.compile(rb"'[^']*'|\"[^\"]*\"|\([^()]*\)")
# The patterns are not linear, and the warden serves all tenants.
_MAX_SCRIPT_BYTES: Final = 8192


class Recipients(NamedTuple):
    """The processes that a signal for one process concerns.

    Attributes:
        programs: The programs, including shells that handle the signal at once.
        shells: The shells around the programs, with parents before children, and whether each has
            a trap for the signal.
        wrappers: The programs such as `su` around the programs.
    """

    programs: list[Process]
    shells: dict[Process, bool]
    wrappers: list[Process]


class Pipes:
    """The pipes to which the processes of a task write their output."""

    def __init__(self, members: Collection[Process]) -> None:
        self._members = members

    @cached_property
    def _outputs(self) -> set[str]:
        return {_descriptor(each, fd) for each in self._members for fd in (1, 2)}

    def is_filter(self, process: Process, number: int) -> bool:
        """Return whether a process reads another's output and would die of a signal, like `tee`.

        Its death would break the pipe, and so end the program at its next line of output.
        """
        source = _descriptor(process, 0)
        is_fed = source.startswith("pipe:") and source in self._outputs
        return is_fed and not catches(process, number)


def is_alive(process: Process) -> bool:
    """Return whether a process exists and is not a zombie."""
    return start_ticks(process.pid) == process.ticks


def recipients_of(
    table: ProcessTable, root: Process, number: int, pipes: Pipes, *, stops: bool = True
) -> Recipients:
    """Look through the shells and wrappers from `root` down, for a signal that `stops` or not."""
    found, pending = Recipients([], {}, []), [root]
    while pending:
        process = pending.pop()
        children = [each for each in table.children(process.pid) if is_alive(each)]
        name = _program_name(process) if children else b""
        if name in _WRAPPERS:
            found.wrappers.append(process)
            pending += children
        elif name in _SHELLS:
            has_trap = _has_trap(process, number)
            commands = [each for each in children if not pipes.is_filter(each, number)]
            foreground = [each for each in commands if not _is_background(each, process)]
            if has_trap and not foreground and (stops or not _has_exit_trap(process)):
                # A shell in `wait` runs its trap at once, and the trap decides what else to signal.
                found.programs.append(process)
            else:
                found.shells[process] = has_trap
                pending += foreground or commands
        else:
            found.programs.append(process)
    return found


def listeners_of(table: ProcessTable, root: Process, number: int, pipes: Pipes) -> list[Process]:
    """Return the processes that get a signal which is not meant to stop the task.

    Most signals end a process that has no handler, so these processes are left out if there is one
    that has a handler.
    """
    found = recipients_of(table, root, number, pipes, stops=False)
    handling = [each for each in found.programs if catches(each, number)]
    trapping = (each for each, has_trap in found.shells.items() if has_trap)
    shells = [each for each in trapping if not (handling and _has_exit_trap(each))]
    return [*shells, *handling] or found.programs


def catches(process: Process, number: int) -> bool:
    """Return whether a process has a handler for a signal."""
    return _is_in_mask(process, b"SigCgt", number)


def is_init(process: Process) -> bool:
    """Return whether a process is the first of a PID namespace below this one."""
    pids = _status_field(process, b"NSpid").split()
    return len(pids) > 1 and pids[-1] == b"1"


def _has_trap(shell: Process, number: int) -> bool:
    if not catches(shell, number):
        return False
    _, has_prefix, script = _command_line(shell).partition(TERM_TRAP.encode())
    if number != signal.SIGTERM or not has_prefix:
        return True
    # TERM_TRAP stops nothing, so only a trap that replaces it counts.
    return bool(_SETS_TERM_TRAP.search(_NESTED.sub(b"", script[:_MAX_SCRIPT_BYTES])))


def _has_exit_trap(shell: Process) -> bool:
    """Return whether a shell catches every fatal signal, as bash does to run a trap on EXIT."""
    return catches(shell, signal.SIGVTALRM)


def _is_background(command: Process, shell: Process) -> bool:
    """Return whether a shell has started a command with `&`.

    POSIX has such a command ignore SIGINT and SIGQUIT, and read from a newly opened /dev/null. The
    second sign counts only for a command that sets up both signals itself.
    """
    name, numbers = _program_name(command), (signal.SIGINT, signal.SIGQUIT)
    if name in _SHELLS:
        # Some shells always ignore SIGQUIT.
        return _is_in_mask(command, b"SigIgn", signal.SIGINT)
    if name not in _WRAPPERS and not all(catches(command, each) for each in numbers):
        return any(_is_in_mask(command, b"SigIgn", each) for each in numbers)
    is_reopened = _read(command, "fdinfo/0") != _read(shell, "fdinfo/0")
    return is_reopened and _descriptor(command, 0) == os.devnull


def _program_name(process: Process) -> bytes:
    # The kernel's name of a shell is that of its script.
    names = [word.rpartition(b"/")[2] for word in _command_line(process).split(b"\0")[:2]]
    return names[-1] if names[0] == b"busybox" else names[0].removeprefix(b"-")


def _is_in_mask(process: Process, field: bytes, number: int) -> bool:
    return bool(int(_status_field(process, field) or b"0", 16) >> (number - 1) & 1)


def _status_field(process: Process, field: bytes) -> bytes:
    rest = _read(process, "status").partition(b"\n" + field + b":")[2]
    return rest.partition(b"\n")[0].strip()


def _command_line(process: Process) -> bytes:
    return _read(process, "cmdline")


def _read(process: Process, name: str) -> bytes:
    try:
        return read_file(f"/proc/{process.pid}/{name}")
    except OSError:
        return b""


def _descriptor(process: Process, fd: int) -> str:
    try:
        return os.readlink(f"/proc/{process.pid}/fd/{fd}")  # noqa: PTH115
    except OSError:
        return ""
