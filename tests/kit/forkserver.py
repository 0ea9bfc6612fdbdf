"""A fork server that starts daemons and commands with their code already imported.

Imports are most of the cost of a short cluster test. A forked command is still a separate process
that runs the real command line. `pytest --exec-daemons` disables the fork server.
"""

from __future__ import annotations

import multiprocessing
import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from multiprocessing import forkserver
from pathlib import Path
from typing import Final, cast

from tests.kit.waiting import Deadline

MESOS_PY: Final = (sys.executable, "-m", "mesos_py.cli")
LIMIT_S: Final = 60.0

_PRELOADED: Final = (
    "tests.kit.compiled",
    __name__,
    "mesos_py.cli.main",
    "master.cli",
    "master.app",
    "master.allocator.drf",
    "master.api.http2.server",
    "master.registry.zookeeper",
    "mesos_py.election.zookeeper.contender",
    "agent.cli",
    "agent.app",
    "mesos_py.cli.commands.cluster.agents",
    "frameworks.jobs.cli.run.command",
    "frameworks.jobs.cli.run.submitting",
    "frameworks.jobs.cli.run.attached",
    "mesos_py.operator",
    "mesos_py.security.authority",
    "mesos_py.security.tls.self_check",
    "grpc._channel",
    "rich.table",
)
_CONTEXT: Final = multiprocessing.get_context("forkserver")
# Empty until the server is started.
_server_settings: list[object] = []


def start_server() -> None:
    """Start the fork server, which exits with this process."""
    _CONTEXT.set_forkserver_preload(list(_PRELOADED))
    forkserver.ensure_running()
    _server_settings[:] = _inherited_settings(os.environ)


def _inherited_settings(env: Mapping[str, str]) -> list[object]:
    """Return the settings that a forked daemon gets from the server and not from the test."""
    return [
        {name: value for name, value in env.items() if name.startswith(("PYTHON", "GRPC_"))},
        Path("/proc/thread-self/ns/net").readlink(),
        Path("/proc/self/limits").read_text(),
    ]


def start_daemon(
    argv: Sequence[str], log: Path, cwd: Path, env: Mapping[str, str]
) -> subprocess.Popen[bytes]:
    """Start a command with its output appended to `log`, by forking if that is equivalent."""
    return _start(argv, (log, log), cwd, env)


def run_command(
    argv: Sequence[str], cwd: Path, env: Mapping[str, str], timeout_s: float = LIMIT_S
) -> subprocess.CompletedProcess[bytes]:
    """Run a command without input and capture its output, by forking if that is equivalent."""
    with tempfile.TemporaryDirectory() as directory:
        out, err = Path(directory, "stdout"), Path(directory, "stderr")
        process = _start(argv, (out, err), cwd, env)
        try:
            code = process.wait(timeout_s)
        finally:
            process.kill()
            process.wait()
        return subprocess.CompletedProcess(argv, code, out.read_bytes(), err.read_bytes())


def _start(
    argv: Sequence[str], outputs: tuple[Path, Path], cwd: Path, env: Mapping[str, str]
) -> subprocess.Popen[bytes]:
    program, args = tuple(argv[: len(MESOS_PY)]), argv[len(MESOS_PY) :]
    with outputs[0].open("ab") as out, outputs[1].open("ab") as err:
        if program == MESOS_PY and _inherited_settings(env) == _server_settings:
            return cast("subprocess.Popen[bytes]", _Forked(args, outputs, cwd, dict(env)))
        return subprocess.Popen(
            argv, cwd=cwd, env=env, stdin=subprocess.DEVNULL, stdout=out, stderr=err
        )


def _run(args: Sequence[str], outputs: Sequence[Path], cwd: Path, env: dict[str, str]) -> None:
    """Run `mesos-py` in the forked process."""
    from mesos_py.cli.main import main

    for descriptor, path in enumerate(outputs, start=1):
        with path.open("ab") as output:
            os.dup2(output.fileno(), descriptor)
    os.chdir(cwd)
    os.environ.clear()
    os.environ.update(env)
    sys.argv = ["mesos-py", *args]
    # A daemonic process could not start worker processes of its own.
    multiprocessing.current_process().daemon = False
    main()


class _Forked:
    """A forked command, with the part of the Popen interface that tests use."""

    # Starting a multiprocessing.Process polls all the others, which is not thread-safe.
    _lock: Final = threading.Lock()

    def __init__(
        self, args: Sequence[str], outputs: Sequence[Path], cwd: Path, env: dict[str, str]
    ) -> None:
        self.args = args
        self.returncode: int | None = None
        self._process = _CONTEXT.Process(target=_run, args=(args, outputs, cwd, env), daemon=True)
        with self._lock:
            self._process.start()
        self.pid = cast(int, self._process.pid)

    def poll(self) -> int | None:
        with self._lock:
            if self.returncode is None and self._process.exitcode is not None:
                self.returncode = self._process.exitcode
                self._process.close()
        return self.returncode

    def wait(self, timeout: float = LIMIT_S) -> int:
        deadline = Deadline(timeout)
        while (code := self.poll()) is None:
            if deadline.expired():
                raise subprocess.TimeoutExpired(self.args, timeout)
            time.sleep(0.005)
        return code

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)
