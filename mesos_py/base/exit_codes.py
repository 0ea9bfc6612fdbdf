"""Exit codes shared by all `mesos-py` commands."""

from __future__ import annotations

from enum import IntEnum
from typing import Final

from mesos_py.errors import (
    InternalError,
    InvalidValue,
    MasterUnreachable,
    MesosPyError,
    NotLeader,
    TooLarge,
)


class Exit(IntEnum):
    """An exit code. `run`, `exec` and `local -- COMMAND` also pass on their command's code."""

    OK = 0
    NEGATIVE = 1
    USAGE = 2
    UNREACHABLE = 3
    NOT_RUN = 4
    INCOMPLETE = 5
    INTERNAL = 70
    TIMED_OUT = 124
    INTERRUPTED = 130
    NO_READER = 141


MEANING: Final = {
    Exit.OK: "success",
    Exit.NEGATIVE: "failure: not found, request rejected or a daemon failed",
    Exit.USAGE: "invalid usage or input",
    Exit.UNREACHABLE: "no master could be reached",
    Exit.NOT_RUN: "run: a task never ran, or was lost; mpi run: the job was preempted or lost",
    Exit.INCOMPLETE: (
        "run, logs, job logs, cp, tasks, usage: data is missing; "
        "security apply: an agent is behind; "
        "job --wait: an instance is behind; "
        "signal, job signal: some tasks did not get the signal; "
        "doctor: a check could not run; "
        "mpi run: the job exceeds the cluster or its role's limit"
    ),
    Exit.INTERNAL: "internal error (set MESOS_PY_DEBUG=1 for a traceback)",
    Exit.TIMED_OUT: "run: --timeout or --time-limit expired; job: --wait-timeout expired",
    Exit.INTERRUPTED: "interrupted (Ctrl-C)",
    Exit.NO_READER: "output pipe closed by its reader",
}


def of_error(error: MesosPyError) -> Exit:
    """Return the exit code for a command that failed with `error`."""
    match error:
        case MasterUnreachable() | NotLeader():
            return Exit.UNREACHABLE
        case InvalidValue() | TooLarge():
            return Exit.USAGE
        case InternalError():
            return Exit.INTERNAL
        case _:
            return Exit.NEGATIVE


def of_signal(number: int) -> int:
    """Return the shell-style exit code of a process terminated by a signal."""
    return 128 + number
