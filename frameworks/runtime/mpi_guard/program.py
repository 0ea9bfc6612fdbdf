"""The guard's process, which runs a command and exits like it.

The arguments are `[--group-signals] RULE COMMAND...`.
"""

from __future__ import annotations

import contextlib
import os
import resource
import signal
import sys
import threading
from typing import Final, NoReturn

from frameworks.runtime import mpi_guard
from frameworks.runtime.mpi_guard import ANY, PEERS_VARIABLE, seccomp, serving
from mesos_py.base.prctl import set_parent_death_signal
from mesos_py.base.syscalls import pidfd_open, pidfd_send_signal

_FORWARDED: Final = {
    *(signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM),
    *(signal.SIGUSR1, signal.SIGUSR2, signal.SIGALRM),
}
_CANNOT_RUN: Final = 127


def main() -> None:
    has_group_signals = sys.argv[1] == mpi_guard.GROUP_SIGNALS
    rule, *command = sys.argv[2 if has_group_signals else 1 :]
    # Python may have added LC_CTYPE to its own environment.
    variables = mpi_guard.for_command(seccomp.initial_variables("self"), rule)
    if ANY in mpi_guard.parse(variables)[1] or seccomp.is_guarded():
        _execute(command, variables)
    held = signal.valid_signals() if has_group_signals else _FORWARDED
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, held)

    def execute() -> NoReturn:
        # Without its guard, the launcher could accept no connection.
        set_parent_death_signal()
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        _execute(command, variables)

    try:
        child, notifications = serving.start(os.fork, execute)
    except OSError as error:
        sys.exit(_explain(error))
    if not has_group_signals:
        _forward_signals(child)
    server = serving.Server(notifications, variables, 2)
    server.serve_until(pidfd_open(child))
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    if server.is_needed() and not os.fork():
        _serve_in_background(server)
    _exit_like(code)


def _serve_in_background(server: serving.Server) -> NoReturn:
    """Serve the processes that outlive the command, without holding the caller's pipes open."""
    null = os.open(os.devnull, os.O_RDWR)
    for stream in range(3):
        os.dup2(null, stream)
    server.serve()
    os._exit(0)


def _explain(error: OSError) -> str:
    return (
        f"mesos-py: cannot protect the ports of the MPI launcher ({error.strerror}). To let anyone "
        f"who reaches them run commands as you, set {PEERS_VARIABLE}={ANY}"
    )


def _execute(command: list[str], variables: dict[str, str]) -> NoReturn:
    # Python ignores these signals, which the command would inherit.
    for number in (signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(number, signal.SIG_DFL)
    try:
        os.execvpe(command[0], command, variables)
    except OSError as error:
        sys.stderr.write(f"mesos-py: cannot run {command[0]}: {error.strerror}\n")
        sys.exit(_CANNOT_RUN)


def _forward_signals(child: int) -> None:
    """Pass on the signals that are meant for the command, unless the command gets them too."""
    # Leave the command's process group, to which a job's signals go. A group's leader cannot leave.
    if os.getpgrp() != os.getpid():
        os.setpgid(0, 0)
    process = pidfd_open(child)

    def forward() -> None:
        while True:
            received = signal.sigwaitinfo(_FORWARDED)
            # A signal without a sender comes from the terminal, which signals the whole group.
            if received.si_pid:
                with contextlib.suppress(ProcessLookupError):
                    pidfd_send_signal(process, received.si_signo)

    threading.Thread(target=forward, daemon=True).start()


def _exit_like(code: int) -> NoReturn:
    """Exit with a child's exit code. If the code is -N, die of signal N."""
    if code < 0:
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        if -code != signal.SIGKILL:
            signal.signal(-code, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [-code])
        signal.raise_signal(-code)
    os._exit(code if code >= 0 else 128 - code)
