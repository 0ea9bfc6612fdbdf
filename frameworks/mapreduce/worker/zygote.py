"""The zygote: a single-threaded fork server that preloads libraries for attempts.

The worker controls it through `Zygote`, and all attempts die when that socket closes. Orphaned
processes are reparented to the attempt and then to the zygote, which kills them before reporting
the attempt's exit.
"""

from __future__ import annotations

import contextlib
import gc
import os
import signal
import socket
import subprocess
import sys
from pathlib import Path
from typing import Final, NoReturn

import msgspec

from frameworks.runtime.forkloop import ForkLoop, sweep
from frameworks.runtime.sandbox_access import SandboxAccess
from mesos_py.base import prctl

# How long to wait for killed processes, which may be stuck in uninterruptible I/O.
_SWEEP_S: Final = 10.0
_MESSAGE: Final = 1 << 16
_THREADS: Final = "OPENBLAS_NUM_THREADS"
_MODULE: Final = "frameworks.mapreduce.worker.zygote"


class Start(msgspec.Struct, frozen=True, tag="Start"):
    """A request to fork an attempt, sent with its channel socket. Its directories must exist."""

    root: str
    files_url: str
    attempt: str


class Kill(msgspec.Struct, frozen=True, tag="Kill"):
    attempt: str


class Exited(msgspec.Struct, frozen=True, tag="Gone"):
    """A notice that all of an attempt's processes have exited. `code` is negative for a signal."""

    attempt: str
    code: int


_Request = Start | Kill


class Zygote:
    """The worker's handle to a zygote process. Not thread-safe."""

    def __init__(self) -> None:
        """Start the zygote process. Raises OSError."""
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with theirs:
            try:
                self._process = subprocess.Popen(
                    # -P keeps modules in the working directory from shadowing installed ones.
                    [sys.executable, "-P", "-m", _MODULE, str(theirs.fileno())],
                    pass_fds=(theirs.fileno(),),
                    stdin=subprocess.DEVNULL,
                    # Ctrl-C must reach only the parent, which then stops the zygote.
                    start_new_session=True,
                )
            except BaseException:
                ours.close()
                raise
        self._link = ours

    def fileno(self) -> int:
        """Return a descriptor that is readable when `next_exit` would not block."""
        return self._link.fileno()

    def start(self, root: Path, files_url: str, attempt: str) -> socket.socket:
        """Fork an attempt and return its channel socket. Raises OSError if the zygote has died."""
        ours, theirs = socket.socketpair()
        with theirs:
            request = msgspec.json.encode(Start(str(root), files_url, attempt))
            try:
                socket.send_fds(self._link, [request], [theirs.fileno()])
            except BaseException:
                ours.close()
                raise
        return ours

    def kill(self, attempt: str) -> None:
        """Kill an attempt if it is running. `next_exit` reports when it is gone."""
        self._link.send(msgspec.json.encode(Kill(attempt)))

    def next_exit(self) -> Exited | None:
        """Wait for the next attempt to exit. Return None if the zygote has died."""
        try:
            data = self._link.recv(_MESSAGE)
        except ConnectionError:
            return None
        return msgspec.json.decode(data, type=Exited) if data else None

    def exit_code(self) -> int:
        """Wait for the zygote to exit and return its exit code."""
        self._link.close()
        return self._wait()

    def close(self) -> None:
        """Kill all attempts and wait for the zygote to exit."""
        self._link.close()
        self._wait()

    def _wait(self) -> int:
        try:
            return self._process.wait(timeout=2 * _SWEEP_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
            return self._process.wait()


class _Server:
    """The request loop inside the zygote process."""

    def __init__(self, link: socket.socket, access: SandboxAccess) -> None:
        self._link = link
        self._access = access
        self._loop: ForkLoop[str] = ForkLoop(link)

    def serve(self) -> None:
        """Handle requests until the worker closes the socket."""
        self._loop.run(self._handle_request, self._reap)

    def end(self) -> None:
        self._loop.kill_all(_SWEEP_S)

    def _handle_request(self) -> bool:
        try:
            data, fds, _, _ = socket.recv_fds(self._link, _MESSAGE, 1)
        except ConnectionError:
            return False
        if not data:
            return False
        request: _Request = msgspec.json.decode(data, type=_Request)
        if isinstance(request, Start):
            self._fork(request, fds[0])
        else:
            self._loop.kill(request.attempt)
        return True

    def _fork(self, request: Start, fd: int) -> None:
        try:
            pid = os.fork()
        except OSError:
            # Out of processes or memory: report an immediate exit.
            self._send(Exited(request.attempt, -int(signal.SIGKILL)))
            os.close(fd)
            return
        if pid == 0:
            self._be_attempt(request, fd)
        os.close(fd)
        self._loop.children[pid] = request.attempt

    def _be_attempt(self, request: Start, fd: int) -> NoReturn:
        code = 1
        try:
            signal.set_wakeup_fd(-1)
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            code = _attempt(request, self._access, fd, self._loop.fds)
        finally:
            os._exit(code)

    def _reap(self) -> None:
        ended = [Exited(attempt, code) for attempt, _, code in self._loop.reap()]
        if ended:
            # Kill their orphaned descendants.
            sweep(_SWEEP_S, self._loop.children)
        for exited in ended:
            self._send(exited)

    def _send(self, exited: Exited) -> None:
        with contextlib.suppress(OSError):
            self._link.send(msgspec.json.encode(exited))


def _attempt(request: Start, access: SandboxAccess, fd: int, close: tuple[int, ...]) -> int:
    """Set up the forked process and run the attempt in it."""
    from frameworks.mapreduce.worker import attempt_main, channel
    from frameworks.mapreduce.worker.work_dir import WorkDir

    for other in close:
        os.close(other)
    os.setsid()
    prctl.set_parent_death_signal()
    prctl.become_subreaper()
    dirs = WorkDir(Path(request.root), request.files_url, access).attempt(request.attempt)
    log = os.open(dirs.log, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)
    os.dup2(log, 1)
    os.dup2(log, 2)
    os.close(log)
    attempt_main.main(dirs, channel.for_attempt(socket.socket(fileno=fd)))
    return 0


def _preload() -> None:
    """Import the modules that attempts need before the first fork."""
    # Keep OpenBLAS from starting threads on import, then restore the variable for user programs.
    before = os.environ.get(_THREADS)
    os.environ[_THREADS] = "1"
    import numpy  # noqa: F401

    del os.environ[_THREADS]
    if before is not None:
        os.environ[_THREADS] = before

    import cloudpickle  # noqa: F401
    import fsspec.implementations.local  # noqa: F401

    from frameworks.mapreduce.worker import attempt_main  # noqa: F401


def main() -> None:
    """Run the zygote on the socket whose descriptor is the first argument."""
    prctl.become_subreaper()
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    # Imports create little garbage, and collecting during them slows the start.
    gc.disable()
    _preload()
    gc.freeze()
    gc.enable()
    # Programs must not inherit the worker's credentials.
    access = SandboxAccess.take(os.environ)
    os.environ.pop("MESOS_EXECUTOR_AUTHENTICATION_TOKEN", None)
    server = _Server(socket.socket(fileno=int(sys.argv[1])), access)
    try:
        server.serve()
    finally:
        server.end()


if __name__ == "__main__":
    main()
