"""Run a task on a pseudo-terminal or with a stdin that clients feed, and pass on its output.

The container's first process becomes a relay, so the streams survive restarts of the
agent and the warden.  The warden imports this module, so its imports must stay small.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import resource
import selectors
import signal
import termios
from collections.abc import Collection
from typing import Final, NoReturn

from agent.os_level.stdin_socket import StdinServer
from mesos_py.base import syscalls

_READ_BYTES: Final = 65536
# Enough to empty the kernel's buffer, but finite if a background process keeps writing.
_LAST_READS: Final = 256
# The signal that tells the relay that the task is being stopped. The relay then keeps copying the
# output of the task's other processes after the main process has exited.
LINGER_SIGNAL: Final = signal.SIGRTMAX


def fork_onto_terminal(rows: int, columns: int, stdin: StdinServer | None = None) -> None:
    """Fork, and return in a child whose standard streams are a new terminal.

    The caller must lead a session.  It relays the output and exits as the child does.
    """
    controller, terminal = os.openpty()
    termios.tcsetwinsize(terminal, (rows, columns))
    fcntl.ioctl(terminal, termios.TIOCSCTTY, 0)
    if stdin is not None:
        stdin.fd = controller
    _fork({controller: 1}, [terminal], stdin)
    for target in range(3):
        os.dup2(terminal, target)


def fork_with_stdin(stdin: StdinServer) -> None:
    """Fork, and return in a child whose stdin is a pipe. The caller feeds it from `stdin`."""
    child_in = stdin.open_pipe()
    _fork({}, [], stdin)
    os.dup2(child_in, 0)


def close_inherited(keep: Collection[int]) -> None:
    """Close all descriptors of a forked warden, except the standard streams and `keep`."""
    signal.set_wakeup_fd(-1)
    inherited = {int(entry.name) for entry in os.scandir("/proc/self/fd")}
    for fd in inherited - {0, 1, 2, *keep}:
        with contextlib.suppress(OSError):
            os.close(fd)


def _fork(routes: dict[int, int], child_ends: list[int], stdin: StdinServer | None) -> None:
    """Return in the child.  The parent copies each source of `routes` to its target."""
    # Signals go to the whole process group; the relay must outlive the task.
    signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    child = os.fork()
    if not child:
        return
    inputs = () if stdin is None else (stdin.fileno(), stdin.fd)
    # The child's ends stay open, so that reads do not fail when the task closes its streams.
    close_inherited(keep={*routes, *child_ends, *inputs})
    selector, exited = selectors.PollSelector(), syscalls.pidfd_open(child)
    for fd in (exited, *routes, *inputs[:1]):
        os.set_blocking(fd, False)
        selector.register(fd, selectors.EVENT_READ)
    while exited not in (ready := [key.fd for key, _ in selector.select()]):
        for source in ready:
            if source in routes:
                _copy(source, routes[source])
            elif stdin is not None:
                stdin.serve()
    if LINGER_SIGNAL in signal.sigpending():
        _copy_until_closed(routes, child_ends)
    for source, target in routes.items():
        for _ in range(_LAST_READS):
            if not _copy(source, target):
                break
    _exit_like(child)


def _copy_until_closed(routes: dict[int, int], child_ends: list[int]) -> None:
    """Copy output until all writers have closed. Each source is removed from `routes` at EOF."""
    for fd in child_ends:
        os.close(fd)
    while routes:
        selector = selectors.PollSelector()
        for source in routes:
            selector.register(source, selectors.EVENT_READ)
        for key, _ in selector.select():
            # Treat an error as EOF, because reading a terminal that has no writer fails with EIO.
            with contextlib.suppress(OSError):
                if _copy(key.fd, routes[key.fd]):
                    continue
            del routes[key.fd]


def _exit_like(child: int) -> NoReturn:
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    if code < 0:
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        with contextlib.suppress(OSError):  # SIGKILL has no handler
            signal.signal(-code, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [-code])
        os.kill(os.getpid(), -code)
    os._exit(code)


def _copy(source: int, target: int) -> bool:
    """Copy one read and return whether there was any data."""
    try:
        data = os.read(source, _READ_BYTES)
    except BlockingIOError:
        return False
    rest = data
    while rest:
        rest = rest[os.write(target, rest) :]
    return bool(data)
