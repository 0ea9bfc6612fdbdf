"""Start-up, readiness checks and cleanup of a benchmark's child processes."""

from __future__ import annotations

import contextlib
import ctypes
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import textwrap
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, TypeVar

import psutil

from bench.report import step

ROOT: Final = Path(__file__).parents[1]
LOOPBACK: Final = "127.0.0.1"
READY_TIMEOUT_S: Final = 120.0
STOP_TIMEOUT_S: Final = 60.0
POLL_S: Final = 0.005
_PR_SET_PDEATHSIG: Final = 1
_libc: Final = ctypes.CDLL(None)
M = TypeVar("M")


class BenchFailed(Exception):
    """A benchmark could not run or produced incorrect output."""


def cpu_seconds(pids: Sequence[int]) -> float:
    """Return the user and system CPU seconds of these processes, excluding their children."""
    used = 0.0
    for pid in pids:
        times = psutil.Process(pid).cpu_times()
        used += times.user + times.system
    return used


def tree_cpu_seconds(pid: int) -> float:
    """Return the CPU seconds of a process's threads and of its running and reaped descendants."""
    root, used = psutil.Process(pid), 0.0
    for process in (root, *root.children(recursive=True)):
        with contextlib.suppress(psutil.NoSuchProcess):
            times = process.cpu_times()
            used += times.user + times.system + times.children_user + times.children_system
    return used


def tree_memory_bytes(pid: int) -> int:
    """Return the resident memory of a process and its descendants."""
    return sum(memory for _, memory in usage_by_program(pid).values())


def usage_by_program(pid: int) -> dict[str, tuple[float, int]]:
    """Return (CPU seconds, resident bytes) for each program in a process tree.

    The key is "main" for `pid` itself, and the module or program name for its descendants.
    """
    root, found = psutil.Process(pid), dict[str, tuple[float, int]]()
    for process in (root, *root.children(recursive=True)):
        with contextlib.suppress(psutil.NoSuchProcess):
            argv = process.cmdline()
            module = argv[argv.index("-m") + 1] if "-m" in argv[:-1] else process.name()
            name = "main" if process is root else module
            cpu_s, memory = found.get(name, (0.0, 0))
            found[name] = cpu_s + cpu_seconds([process.pid]), memory + process.memory_info().rss
    return found


def exit_with_parent() -> None:
    """Request SIGTERM when the parent dies; use as `preexec_fn` in a single-threaded parent."""
    _libc.prctl(_PR_SET_PDEATHSIG, signal.SIGTERM, 0, 0, 0)


def _status(process: subprocess.Popen[bytes]) -> str:
    """Describe how a process ended, or the resources that it is using."""
    if (code := process.poll()) is not None:
        if code >= 0:
            return f"exited with {code}"
        hint = ", possibly for lack of memory" if -code == signal.SIGKILL else ""
        return f"was ended by signal {-code} ({signal.strsignal(-code)}){hint}"
    try:
        live = psutil.Process(process.pid)
        return (
            f"is running: {cpu_seconds([process.pid]):.0f} s of CPU, "
            f"{live.memory_info().rss // 2**20} MB, "
            f"{live.num_fds()} of {live.rlimit(psutil.RLIMIT_NOFILE)[0]} open files"
        )
    except psutil.Error:
        return "is running"


class Processes:
    """A benchmark's child processes and work directory; they stop in reverse start order."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        # The `mesos-py` command that starts daemons.
        self.command = [sys.executable, "-m", "mesos_py.cli"]
        self._running: list[tuple[str, subprocess.Popen[bytes]]] = []
        self._daemons: set[str] = set()
        # Resources that must outlive the processes.
        self._exit_stack = contextlib.ExitStack()

    def enter(self, manager: contextlib.AbstractContextManager[M]) -> M:
        """Enter a context manager now and exit it after all processes have stopped."""
        return self._exit_stack.enter_context(manager)

    def start(
        self, name: str, argv: Sequence[str], env: Mapping[str, str] | None = None
    ) -> subprocess.Popen[bytes]:
        """Start a background process that writes its output to `<name>.log`."""
        with (self.directory / f"{name}.log").open("ab") as log:
            process = subprocess.Popen(
                argv,
                cwd=ROOT,
                env={**os.environ, **(env or {})},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                preexec_fn=exit_with_parent,  # noqa: PLW1509 (no threads here)
            )
        self._running.append((name, process))
        return process

    def daemon(
        self, name: str, *flags: str, prefix: Sequence[str] = ()
    ) -> tuple[subprocess.Popen[bytes], str]:
        """Start a daemon and return its process and address once it is ready.

        `name` is "master" or "agent", optionally followed by a hyphen and a suffix.
        """
        port_file = self.directory / f"{name}.port"
        kind = name.partition("-")[0]
        argv = [*prefix, *self.command, kind]
        argv += ["--ip", LOOPBACK, "--port", "0", "--http-port", "0", "--port-file", str(port_file)]
        if kind == "agent":
            # Measure the same thing with and without root. A later --isolation in `flags` wins.
            argv += ["--isolation", "posix"]
        argv += ["--work-dir", str(self.directory / name), "--log-level", "warning", *flags]
        process = self.start(name, argv)
        self._daemons.add(name)
        return process, f"{LOOPBACK}:{self.wait_for(port_file, process, name)}"

    def wait_for(
        self,
        path: Path,
        process: subprocess.Popen[bytes],
        name: str,
        timeout_s: float = READY_TIMEOUT_S,
    ) -> str:
        """Wait for the process to create `path` and return the file's content."""
        until = time.monotonic() + timeout_s
        while not path.exists():
            if process.poll() is not None:
                raise BenchFailed(f"{name} did not become ready:\n{self.describe()}")
            if time.monotonic() > until:
                raise BenchFailed(
                    f"{name} did not become ready within {timeout_s:g} s:\n{self.describe()}"
                )
            time.sleep(POLL_S)
        return path.read_text().strip()

    @step
    def run(self, name: str, argv: Sequence[str], timeout_s: float) -> Any:
        """Run a process to completion and return the JSON that it wrote to `--out`."""
        out = self.directory / f"{name}.json"
        out.unlink(missing_ok=True)
        self.finish(name, [*argv, "--out", str(out)], timeout_s)
        return json.loads(out.read_text())

    def finish(
        self,
        name: str,
        argv: Sequence[str],
        timeout_s: float,
        env: Mapping[str, str] | None = None,
    ) -> None:
        """Run a process to completion; raise BenchFailed if it fails or times out."""
        process = self.start(name, argv, env)
        try:
            process.wait(timeout_s)
        except subprocess.TimeoutExpired:
            raise BenchFailed(
                f"{name} timed out after {timeout_s:g} s:\n{self.describe()}"
            ) from None
        if process.returncode:
            raise BenchFailed(f"{name} {_status(process)}:\n{self.log_tail(name)}")
        self._running.remove((name, process))

    def exited(self) -> list[str]:
        """Return the names of the processes that have ended without being stopped or killed."""
        return [name for name, process in self._running if process.poll() is not None]

    def check_daemons(self) -> None:
        """Raise BenchFailed if a master or an agent has ended without being stopped or killed."""
        if ended := sorted(self._daemons.intersection(self.exited())):
            raise BenchFailed(f"{', '.join(ended)} ended during the run:\n{self.describe()}")

    def describe(self) -> str:
        """Return the status and log tail of every process, and the host's memory and load.

        All processes are included, because one process often fails due to another.
        """
        lines = []
        for name, process in reversed(self._running):
            lines.append(f"{name} {_status(process)}")
            lines.append(textwrap.indent(self.log_tail(name) or "(empty log)", "    "))
        free_mb, load = psutil.virtual_memory().available // 2**20, psutil.getloadavg()[0]
        lines.append(f"host: {free_mb} MB available, load {load:.1f} on {os.cpu_count()} cores")
        return "\n".join(lines)

    def log_tail(self, name: str) -> str:
        lines = (self.directory / f"{name}.log").read_text(errors="replace").splitlines()
        return "\n".join(lines[-15:])

    def stop(self, process: subprocess.Popen[bytes]) -> None:
        """Stop a process with SIGTERM, escalating to SIGKILL after a timeout."""
        process.terminate()
        try:
            process.wait(STOP_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
        self._running = [(n, p) for n, p in self._running if p is not process]

    def kill(self, process: subprocess.Popen[bytes]) -> None:
        """Kill a process with SIGKILL to simulate a machine failure."""
        process.kill()
        process.wait()
        self._running = [(n, p) for n, p in self._running if p is not process]

    def stop_all(self) -> None:
        with self._exit_stack:
            for _, process in reversed(self._running.copy()):
                self.stop(process)


@contextlib.contextmanager
def processes() -> Iterator[Processes]:
    """Yield a `Processes` in a temporary directory, and clean up both on exit."""
    directory = Path(tempfile.mkdtemp(prefix="mesos-py-bench-"))
    directory.chmod(0o755)  # tasks may run as other users
    running = Processes(directory)
    try:
        yield running
        running.check_daemons()
    finally:
        running.stop_all()
        shutil.rmtree(directory, ignore_errors=True)
