"""Executors and controllable calls for the tests of `mesos_py.futures`."""

import contextlib
import os
import subprocess
import sys
import time

from mesos_py.futures import ClusterExecutor
from tests.kit.local import environment
from tests.kit.waiting import LIMIT_S, until


@contextlib.contextmanager
def executor(cluster, max_workers=1, **arguments):
    """Yield an executor that keeps idle workers, and does not wait for calls at the end."""
    arguments = {"master": cluster.address, "mem": 256, "idle_timeout": "1h", **arguments}
    # Otherwise the whole `tests` package would count as a module beside the script.
    with contextlib.chdir(cluster.directory):
        pool = ClusterExecutor(max_workers, **arguments)
    try:
        yield pool
    finally:
        pool.terminate_workers()


def write(directory, files):
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)


def run_client(cluster, directory, *arguments, python=(sys.executable,), **env):
    """Run a Python program that must succeed, and return its stdout and stderr."""
    ended = subprocess.run(
        [*python, *arguments],
        cwd=directory,
        env=environment(cluster.address) | env,
        capture_output=True,
        text=True,
        timeout=2 * LIMIT_S,
    )
    assert ended.returncode == 0, ended.stderr
    return ended.stdout, ended.stderr


def wait_at(directory):
    """Note the process in `directory`, and return its ID once the gate is open."""
    (directory / f"run-{os.getpid()}").touch()
    while not (directory / "open").exists():
        time.sleep(0.01)
    return os.getpid()


class Gate:
    """Holds calls until it is opened, at the latest at the end of a `with` block."""

    def __init__(self, directory):
        self.directory = directory
        directory.mkdir()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.open()

    def call(self):
        """Return `wait_at` as a function that is pickled by value."""
        function = type(wait_at)(wait_at.__code__, {"os": os, "time": time})
        function.__defaults__ = (self.directory,)
        return function

    def pids(self, count=1):
        """Wait until `count` processes have arrived, and return the IDs of all that have."""
        until(lambda: len(list(self.directory.glob("run-*"))) >= count)
        return [int(each.name[4:]) for each in self.directory.glob("run-*")]

    def open(self):
        (self.directory / "open").touch()
