"""`mesos-py spark` commands that run in the background of a test."""

import contextlib
import json
import subprocess
from pathlib import Path

from tests.kit.local import END_WITH_THE_TESTS, MESOS_PY, environment
from tests.kit.waiting import until

JOB = Path(__file__).with_name("job.py")
SUMS = [[digit, sum(range(digit, 100_000, 10))] for digit in range(10)]
# Several JVMs start at once.
LIMIT_S = 240.0
# Halves the CPU time of short-lived JVMs.
_QUICK_JVM = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xshare:auto"
QUICK = [f"-cspark.{each}.extraJavaOptions={_QUICK_JVM}" for each in ("driver", "executor")]


class Command:
    def __init__(self, process, log):
        self.process = process
        self._log = log

    @property
    def output(self):
        return self._log.read_text(errors="replace")

    def until(self, done):
        """Wait for a condition, but fail at once if the command exits first."""
        until(lambda: done() or self.process.poll() is not None, LIMIT_S)
        assert done(), self.output[-4000:]

    def wait(self):
        until(lambda: self.process.poll() is not None, LIMIT_S)
        return self.process.returncode


@contextlib.contextmanager
def spark(cluster, name, *args, env=None):
    """Run `mesos-py spark NAME ARGS` until the block ends."""
    log = cluster.directory / f"spark-{name}.log"
    own = {"XDG_STATE_HOME": str(cluster.directory / "state"), **(env or {})}
    with log.open("wb") as output:
        process = subprocess.Popen(
            [*END_WITH_THE_TESTS, *MESOS_PY, "spark", name, *map(str, args)],
            cwd=cluster.directory,
            env=environment(cluster.address) | own,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
        )
    try:
        yield Command(process, log)
    finally:
        process.terminate()
        process.wait(LIMIT_S)


def started(directory):
    """Return the workers on which the job's second stage has started."""
    return {path.name.removeprefix("started-") for path in directory.glob("started-*")}


def finish(submit, directory):
    """Let the job finish, check its sums and return how often its last tasks were retried."""
    (directory / "go").touch()
    assert submit.wait() == 0, submit.output[-4000:]
    result = json.loads((directory / "result.json").read_text())
    assert result["sums"] == SUMS
    return result["retries"]
