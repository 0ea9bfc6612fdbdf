"""Helpers that run daemons, commands and schedulers under a chosen interpreter."""

import json
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from click.testing import CliRunner

from mesos_py.cli.main import group
from tests.kit.cluster import Cluster, Daemon
from tests.kit.local import environment
from tests.kit.waiting import LIMIT_S, until


def use_python(daemon: Daemon, python: str) -> Daemon:
    """Select the interpreter, and thus the release, for the daemon's next start."""
    vars(daemon)["argv"] = lambda: [python, *Daemon.argv(daemon)[1:]]
    return daemon


def run_python(cluster: Cluster, python: str, *arguments: str) -> str:
    """Run a program against the cluster, assert that it succeeds and return its output."""
    result = subprocess.run(
        [python, *arguments],
        cwd=cluster.directory,
        env=environment(cluster.address),
        capture_output=True,
        text=True,
        timeout=2 * LIMIT_S,
    )
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


def cli(cluster: Cluster, command: str, python: str = sys.executable) -> str:
    """Run a `mesos-py` command. The current version runs in-process, which is much faster."""
    if python != sys.executable:
        return run_python(cluster, python, "-m", "mesos_py.cli", *command.split())
    result = CliRunner().invoke(
        group,
        command.split(),
        env={"MESOS_PY_MASTER": cluster.address},
        catch_exceptions=False,
        standalone_mode=False,
    )
    assert not result.exit_code, result.output
    return result.stdout


def get(port: int, path: str) -> str:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://127.0.0.1:{port}{path}", timeout=LIMIT_S) as response:
        return str(response.read().decode())


@contextmanager
def background(cluster: Cluster, output: Path, *argv: str) -> Iterator[subprocess.Popen[bytes]]:
    """Run a program for the duration of the block, then terminate it."""
    with (
        output.open("wb") as log,
        subprocess.Popen(
            argv,
            cwd=cluster.directory,
            env=environment(cluster.address),
            stdin=subprocess.PIPE,
            stdout=log,
            bufsize=0,
        ) as process,
    ):
        try:
            yield process
            process.terminate()
            process.wait(LIMIT_S)
        finally:
            process.kill()


@contextmanager
def tracker(cluster: Cluster, python: str) -> Iterator[int]:
    """Run a MapReduce tracker and yield its port."""
    port_file = cluster.directory / "tracker.port"
    port_file.unlink(missing_ok=True)
    flags = (
        f"--master {cluster.address} --ip 127.0.0.1 --port 0 --port-file tracker.port --state state"
    )
    argv = [python, "-m", "mesos_py.cli", "mapreduce", "tracker", *flags.split()]
    with background(cluster, cluster.directory / "tracker.out", *argv) as process:
        until(lambda: port_file.exists() or process.poll() is not None)
        port = int(port_file.read_text())
        until(lambda: json.loads(get(port, "/v1/tracker"))["active"])
        yield port


class RemoteScheduler:
    """Controller of a remote_framework.py process."""

    def __init__(self, process: subprocess.Popen[bytes], log: Path) -> None:
        self._process = process
        self._log = log

    def events(self, **wanted: str) -> list[dict[str, Any]]:
        assert self._process.poll() is None, "the scheduler has exited"
        events = map(json.loads, self._log.read_text().split("\n")[:-1])
        return [event for event in events if wanted.items() <= event.items()]

    def wait(self, task: str, state: str) -> dict[str, Any]:
        until(lambda: self.events(task=task, state=state))
        return self.events(task=task, state=state)[0]

    def launch(self, name: str, host: str, command: str = "", volume: str = "") -> dict[str, Any]:
        """Launch a task and wait until it runs. Without a command it uses the custom executor."""
        request = {"name": name, "host": host, "command": command, "volume": volume}
        assert self._process.stdin is not None
        self._process.stdin.write(json.dumps(request).encode() + b"\n")
        return self.wait(name, "TASK_RUNNING")


@contextmanager
def remote_scheduler(cluster: Cluster, python: str) -> Iterator[RemoteScheduler]:
    log = cluster.directory / "scheduler.out"
    program = str(Path(__file__).with_name("remote_framework.py"))
    with background(cluster, log, python, "-P", program, cluster.address) as process:
        yield RemoteScheduler(process, log)
        process.communicate(timeout=LIMIT_S)
        assert process.returncode == 0
