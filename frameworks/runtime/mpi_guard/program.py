"""The guard's process, which runs a command and exits like it.

The arguments are `loopback|network PEERS COMMAND...`.
"""

from __future__ import annotations

import contextlib
import os
import resource
import selectors
import signal
import socket
import sys
import threading
from pathlib import Path
from typing import Final, NoReturn

from frameworks.runtime.mpi_guard import ANY, PEERS_VARIABLE, seccomp
from frameworks.runtime.mpi_guard.peers import Peers
from frameworks.runtime.mpi_guard.ports import Ports
from mesos_py.base.prctl import set_parent_death_signal
from mesos_py.base.syscalls import pidfd_open, pidfd_send_signal

_FORWARDED: Final = {
    *(signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM),
    *(signal.SIGUSR1, signal.SIGUSR2, signal.SIGALRM),
}
_CANNOT_RUN: Final = 127


def main() -> None:
    where, listed, *command = sys.argv[1:]
    names = f"{listed},{os.environ.get(PEERS_VARIABLE, '')}".replace(",", " ").split()
    if ANY in names:
        _execute(command)
    try:
        seccomp.check_host()
        child, notifications = _start(command)
    except OSError as error:
        sys.exit(_explain(error))
    _forward_signals(child)
    with selectors.DefaultSelector() as selector:
        ports = Ports(selector, Peers(names), loopback=where == "loopback")
        _serve(selector, ports, child, notifications)
    _exit_like(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))


def _explain(error: OSError) -> str:
    return (
        f"mesos-py: cannot protect the ports of the MPI launcher ({error.strerror}). To let anyone "
        f"who reaches them run commands as you, set {PEERS_VARIABLE}={ANY}"
    )


def _start(command: list[str]) -> tuple[int, int]:
    """Start the command, and return its PID and the descriptor that reports its calls.

    The child runs the command only once the guard has that descriptor. Raises OSError.
    """
    ours, theirs = socket.socketpair()
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, _FORWARDED)
    if not (child := os.fork()):
        ours.close()
        # Without its guard, the launcher could accept no connection.
        set_parent_death_signal()
        theirs.send(b"%d" % seccomp.install_filter())
        if not theirs.recv(16):
            sys.exit(1)
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        _execute(command)
    theirs.close()
    with ours:
        if not (number := ours.recv(16)):
            # The child has printed why it could not install the filter.
            sys.exit(1)
        notifications = seccomp.copy_descriptor(child, int(number))
        ours.send(b"go")
    return child, notifications


def _execute(command: list[str]) -> NoReturn:
    # Undo what Python does at startup: it ignores these signals, and may set LC_CTYPE.
    for number in (signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(number, signal.SIG_DFL)
    original = Path("/proc/self/environ").read_bytes()
    entries = [each.partition(b"=") for each in original.split(b"\0")]
    try:
        os.execvpe(command[0], command, {name: value for name, _, value in entries if name})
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


def _serve(selector: selectors.BaseSelector, ports: Ports, child: int, notifications: int) -> None:
    """Answer calls and admit connections until the child has exited."""
    selector.register(pidfd_open(child), selectors.EVENT_READ)
    selector.register(
        notifications, selectors.EVENT_READ, lambda: ports.answer(seccomp.Call(notifications))
    )
    while True:
        handlers = [key.data for key, _ in selector.select()]
        if None in handlers:
            return
        for handle in handlers:
            # A caller or peer may be gone by now, which concerns no other.
            with contextlib.suppress(OSError):
                handle()


def _exit_like(code: int) -> NoReturn:
    """Exit with a child's exit code. If the code is -N, die of signal N."""
    if code < 0:
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        if -code != signal.SIGKILL:
            signal.signal(-code, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [-code])
        signal.raise_signal(-code)
    os._exit(code if code >= 0 else 128 - code)
