"""Wrappers that run the third-party Mesos clients in tests/kit/pymesos."""

from __future__ import annotations

import json
import os
import re
import shlex
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, NoReturn, Self

from tests.kit.cluster import LOOPBACK, ON, Cluster
from tests.kit.waiting import LIMIT_S, until

_HERE: Final = Path(__file__).parent / "pymesos"
_PYTHON: Final = Path(__file__).parents[2] / ".cache/pymesos/bin/python"
# The command of the pymesos executor.
EXECUTOR: Final = shlex.join([str(_PYTHON), "-I", str(_HERE / "executor.py")])


def need_pymesos(lacking: Callable[[str], NoReturn]) -> None:
    """Skip the test if tools/setup.sh has not created the pymesos environment."""
    if not _PYTHON.exists():
        lacking("pymesos (tools/setup.sh --with-test-packages)")


class Program:
    """A client process whose output is read from a file. Use it in a `with` block."""

    def __init__(self, directory: Path, name: str, *args: str) -> None:
        directory.mkdir(exist_ok=True)
        number = len(list(directory.iterdir()))
        self._out = directory / f"{number}-{name}.out"
        self._err = directory / f"{number}-{name}.err"
        with self._out.open("wb") as out, self._err.open("wb") as err:
            self.process = subprocess.Popen(
                [_PYTHON, "-I", _HERE / f"{name}.py", *args],
                cwd=directory,
                stdin=subprocess.PIPE,
                stdout=out,
                stderr=err,
            )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if self.process.poll() is None:
            self.kill()
        assert self.process.stdin is not None
        self.process.stdin.close()

    def kill(self) -> None:
        """Send SIGKILL and wait for the exit."""
        self.process.kill()
        self.process.wait(LIMIT_S)

    def leave(self) -> int:
        """Close stdin and return the exit code."""
        assert self.process.stdin is not None
        self.process.stdin.close()
        return self.process.wait(LIMIT_S)

    def tell(self, what: object) -> None:
        assert self.process.stdin is not None
        self.process.stdin.write(json.dumps(what).encode() + b"\n")
        self.process.stdin.flush()

    def printed(self, what: str) -> list[Any]:
        """Return all values that the program has printed under this name."""
        lines = self._out.read_text().split("\n")[:-1]
        return [value for name, value in map(json.loads, lines) if name == what]

    def wait(self, what: str, value: object = ..., count: int = 1) -> Any:
        """Wait until the program has printed `count` matching values, and return the last."""

        def matching() -> list[Any]:
            return [each for each in self.printed(what) if value in (..., each)]

        until(lambda: len(matching()) >= count or self.process.poll() is not None, LIMIT_S)
        found = matching()
        assert len(found) >= count, self.transcript()
        return found[-1]

    def transcript(self) -> str:
        """Return the program's stdout and stderr for a failure message."""
        return f"wrote: {self._out.read_text()} {self._err.read_text()}"


class Scheduler(Program):
    """A wrapper for tests/kit/pymesos/scheduler.py."""

    program = "scheduler"
    # The event that it prints after reconnecting.
    returned = "reregistered"

    def __init__(self, directory: Path, master: str, framework_id: str = "", executor: str = ""):
        config = {"master": master, "id": framework_id, "executor": executor}
        super().__init__(directory, self.program, json.dumps(config))

    def launch(self, name: str, text: str) -> None:
        """Launch a task. `text` is its command, or its data if there is an executor."""
        self.tell({"launch": [name, text]})


class MesosHttpScheduler(Scheduler):
    """A wrapper for tests/kit/pymesos/mesoshttp_scheduler.py, which has no executors.

    It sees an event only when the next one arrives, so use `serving(..., echoed=True)`.
    """

    program = "mesoshttp_scheduler"
    returned = "registered"


class TaskProcessing(Program):
    """A wrapper for tests/kit/pymesos/task_processing_program.py."""

    def __init__(
        self, directory: Path, master: str, *, pool: str | None = None, retries: int | None = None
    ) -> None:
        config = {"master": master, "pool": pool, "retries": retries}
        super().__init__(directory, "task_processing_program", json.dumps(config))

    def run(self, name: str, command: str, **config: object) -> None:
        """Run a task with the ID NAME.1."""
        self.tell({"run": {"name": name, "cmd": command, **config}})

    def wait_for_task_event(self, what: str, task_id: str) -> tuple[str, str | None]:
        """Wait for this event of a task, and return its agent ID and remaining tries."""

        def matching() -> list[Any]:
            return [each for each in self.printed(what) if each[0] == task_id]

        until(lambda: matching() or self.process.poll() is not None, LIMIT_S)
        assert matching(), self.transcript()
        [_, agent_id, tries] = matching()[0]
        return agent_id, tries


class Operator(Program):
    """A wrapper for tests/kit/pymesos/operator_client.py."""

    def __init__(self, directory: Path, kind: str, address: str) -> None:
        super().__init__(directory, "operator_client", kind, address)

    def ask(self, method: str, *arguments: object) -> Any:
        """Make a call and return its response."""
        before = len(self.printed(method))
        self.tell([method, *arguments])
        return self.wait(method, count=before + 1)


class MesosCli:
    """The `mesos` command (tests/kit/pymesos/mesos_cli.py), configured for one master."""

    def __init__(self, directory: Path, master: str) -> None:
        directory.mkdir()
        self._config = directory / "config.toml"
        self._config.write_text(f'[master]\naddress = "{master}"\n[agent]\ntimeout = 60\n')

    def run(self, *args: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Run the command and wait for it."""
        return subprocess.run(
            [_PYTHON, "-I", _HERE / "mesos_cli.py", *args],
            env={**os.environ, "MESOS_CLI_CONFIG": str(self._config)},
            input=stdin,
            capture_output=True,
            text=True,
            timeout=LIMIT_S,
            check=False,
        )

    def printed(self, *args: str) -> str:
        """Run the command, assert that it succeeds and return its output."""
        ended = self.run(*args)
        assert (ended.returncode, ended.stderr) == (0, ""), ended
        return ended.stdout

    def table(self, *args: str) -> list[list[str]]:
        """Run the command and return the cells of its table, without the header."""
        lines = self.printed(*args).splitlines()[1:]
        return [re.split(r"\s{2,}", line.strip()) for line in lines]


def serving(directory: Path, *, echoed: bool = False) -> Cluster:
    """Create a cluster whose master writes its HTTP port to a file.

    With `echoed`, a heartbeat follows each event.
    """
    directory.mkdir()
    flags = {"http_heartbeat_after_event": ON} if echoed else {}
    return Cluster(directory, http_port_file=str(directory / "http.port"), **flags)


def master_of(cluster: Cluster) -> str:
    """Return the master's HTTP address."""
    return f"{LOOPBACK}:{(cluster.directory / 'http.port').read_text().strip()}"


def agent_of(cluster: Cluster, name: str) -> str:
    """Return an agent's HTTP address."""
    return f"{LOOPBACK}:{cluster.agent_row(name).agent_info.http_port}"
