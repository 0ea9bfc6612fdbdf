"""A `mesos-py local` cluster, and `mesos-py` commands that run against it."""

from __future__ import annotations

import json
import os
import select
import subprocess
from pathlib import Path
from typing import Any, Final

from tests.kit.forkserver import LIMIT_S, MESOS_PY, run_command


def environment(master: str | None = None) -> dict[str, str]:
    """Return this process's environment without variables that would redirect a command."""
    env = {key: value for key, value in os.environ.items() if not key.startswith("MESOS_PY_")}
    if master is not None:
        env["MESOS_PY_MASTER"] = master
    return env


# A command prefix that ends the process when the test run is killed. A preexec_fn could crash,
# because gRPC threads are running during the fork.
END_WITH_THE_TESTS: Final = ("setpriv", "--pdeathsig", "TERM")


class Local:
    """A `mesos-py local` child process. Use it in a `with` block.

    `master` is its address. All files are in `directory`, where `cli` also runs.
    """

    def __init__(self, directory: Path, *options: str) -> None:
        self.directory = directory
        self.work_dir = directory / "work"
        argv = [*END_WITH_THE_TESTS, *MESOS_PY, "local", "--work-dir", str(self.work_dir), *options]
        self.process = subprocess.Popen(
            argv,
            cwd=directory,
            env=environment(),
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )
        self.master = self._ready()

    def __enter__(self) -> Local:
        return self

    def __exit__(self, *_: object) -> None:
        self.end()

    def _ready(self) -> str:
        assert self.process.stdout is not None
        assert self.process.stderr is not None
        if not select.select([self.process.stdout], [], [], LIMIT_S)[0]:
            self.end()
            raise AssertionError(f"local is not ready within {LIMIT_S:.0f} s")
        line = self.process.stdout.readline().decode()
        if not line.startswith("ready master="):
            _, err = self.process.communicate()
            raise AssertionError(f"local did not start: {line!r} {err.decode()}")
        return line.removeprefix("ready master=").strip()

    def end(self) -> int:
        """Send SIGTERM and return the exit code."""
        if self.process.poll() is None:
            self.process.terminate()
        self.process.communicate(timeout=LIMIT_S)
        return self.process.returncode

    def start(self, *args: str, **options: Any) -> subprocess.Popen[bytes]:
        """Start a command against this master. Its output is piped by default."""
        return subprocess.Popen(
            [*MESOS_PY, *args],
            cwd=self.directory,
            env={**environment(self.master), **options.pop("env", {})},
            **{"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, **options},
        )

    def cli(self, *args: str, **options: Any) -> Ended:
        """Run a command and wait for it."""
        if not options:
            ended = run_command([*MESOS_PY, *args], self.directory, environment(self.master))
            return Ended(ended.returncode, ended.stdout, ended.stderr)
        process = self.start(*args, **options)
        out, err = process.communicate(timeout=LIMIT_S)
        return Ended(process.returncode, out, err)

    def json(self, *args: str) -> list[dict[str, Any]]:
        """Run a listing command with --json and return its rows."""
        ended = self.cli(*args, "--json")
        assert ended.code == 0, ended.err
        rows: list[dict[str, Any]] = json.loads(ended.out)
        return rows


class Ended:
    """The exit code and output of a command."""

    def __init__(self, code: int, out: bytes, err: bytes) -> None:
        self.code = code
        self.out = out
        self.err = err.decode()

    def __repr__(self) -> str:
        return f"Ended({self.code}, {self.out[-500:]!r}, {self.err[-500:]!r})"
