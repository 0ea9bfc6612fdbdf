"""Tell launchers, programs and workers apart, mostly by the shape of the process tree."""

from __future__ import annotations

import re
from itertools import dropwhile, islice
from signal import SIGTERM
from typing import Final

from agent.os_level.signalling.process_facts import (
    awaits,
    catches,
    is_asleep,
    is_fork,
    only_waits,
    program_name,
    read,
)
from agent.os_level.stopping import Process, ProcessTable

SHELLS: Final = frozenset({b"sh", b"ash", b"bash", b"dash", b"ksh", b"mksh", b"zsh"})
_INTERPRETER: Final = re.compile(rb"(python|pypy|perl|ruby|node)[0-9.t]*")
# Python's process pools can start their workers as new interpreters, with these words.
_POOL_WORKER: Final = re.compile(rb"from multiprocessing\.|\.loky\.")
# The launcher of `sbatch` signals a job's processes itself, as Slurm does.
_SLURM_LAUNCHER: Final = b"from frameworks.slurm.node."
# How many descendants to compare with a launcher's command line. The command is near the top.
_MAX_COMPARED: Final = 8
_OPTION: Final = re.compile(rb"--?\w[\w-]*")
_COMM_BYTES: Final = 15


def handles(process: Process, number: int) -> bool:
    """Return whether a process has a handler for a signal, or is waiting to receive it."""
    if catches(process, number):
        return True
    # A blocked signal alone does not prove that the process waits for it, because shells and C
    # libraries briefly block all signals during a fork.
    return awaits(process, number) and program_name(process) not in SHELLS and is_asleep(process)


def is_worker(process: Process) -> bool:
    """Return whether a process is a part of its parent program, like a data loader's worker."""
    if is_fork(process):
        return program_name(process) not in SHELLS
    return bool(_POOL_WORKER.search(read(process, "cmdline")))


def signals_its_children(process: Process) -> bool:
    """Return whether a process is known to decide which of its descendants get a signal."""
    return _SLURM_LAUNCHER in read(process, "cmdline")


def may_hold_a_program(table: ProcessTable, process: Process, number: int) -> bool:
    """Return whether a process is not a worker, and it or a descendant handles a signal."""
    if is_worker(process):
        return False
    return any(handles(each, number) for each in (process, *table.descendants(process)))


def runs_its_arguments(table: ProcessTable, process: Process, children: list[Process]) -> bool:
    """Return whether a process only runs the command at the end of its own command line.

    For example, `conda run -n ml python train.py` has `python train.py` below its only child.
    """
    if _has_a_helper(process, children):
        return False
    own = _command(process)

    def is_named(other: Process) -> bool:
        command = _command(other)
        return 0 < len(command) < len(own) and own[-len(command) :] == command

    return all(
        is_named(child) or any(map(is_named, islice(table.descendants(child), _MAX_COMPARED)))
        for child in children
    )


def is_python_driver(process: Process, children: list[Process]) -> bool:
    """Return whether a process is a Python script that does nothing but wait for one command."""
    if len(children) != 1 or not program_name(process).startswith(b"python"):
        return False
    return only_waits(process) and not _has_a_helper(process, children)


def _has_a_helper(process: Process, children: list[Process]) -> bool:
    """Return whether a process with a handler got a whole command as the value of an option.

    Examples are `serve --helper ./cache` and `serve --helper "cache --port 1"`. If the process is a
    launcher after all, it shows that by forwarding the signal.
    """
    words = read(process, "cmdline").split(b"\0")[:-1]
    if len(words) < 2 or len(_command(process)) < 2 or not catches(process, SIGTERM):
        return False
    option, value = words[-2:]
    # The kernel names a process after the executed file. In `torchrun --standalone train.py`, that
    # file is the interpreter, so the last argument is not a whole command.
    name = value.rpartition(b"/")[2][:_COMM_BYTES]
    is_executed = any(read(each, "comm").strip() == name for each in children)
    return b" " in value or (is_executed and bool(_OPTION.fullmatch(option)))


def _command(process: Process) -> list[bytes]:
    """Return a command line without directories, and without an interpreter and its options."""
    words = [each.rpartition(b"/")[2] for each in read(process, "cmdline").split(b"\0")[:-1]]
    if words and (words[0] in SHELLS or _INTERPRETER.fullmatch(words[0])):
        return list(dropwhile(lambda word: word.startswith(b"-"), words[1:]))
    return words
