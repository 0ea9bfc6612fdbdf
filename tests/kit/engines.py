"""Helpers for tests in which engine frameworks compete for a real cluster."""

import contextlib
import subprocess

from mesos_py import TASK_RUNNING
from tests.kit.local import END_WITH_THE_TESTS, LIMIT_S, MESOS_PY, environment
from tests.kit.waiting import until


@contextlib.contextmanager
def filled(cluster, cpus):
    """Occupy `cpus` CPUs with preemptible tasks of the role `other` until the block ends."""
    run = ("run", "--role", "other", "--preemptible", "-n", str(cpus), "sleep 900")
    with (cluster.directory / "filler.log").open("wb") as log:
        process = subprocess.Popen(
            [*END_WITH_THE_TESTS, *MESOS_PY, *run],
            cwd=cluster.directory,
            env=environment(cluster.address),
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
        )
    try:
        tasks = cluster.operator.tasks
        until(lambda: sum(task.state == TASK_RUNNING for task in tasks()) == cpus, LIMIT_S)
        yield
    finally:
        process.terminate()
        process.wait(LIMIT_S)


def mapreduce_job(cluster, directory, role, maps=1):
    """Run a map-only job with default flags, and check its output."""
    source, output = directory / "in", directory / "out"
    source.mkdir()
    for number in range(maps):
        (source / str(number)).write_text(f"{number}\n")
    job = ("-input", str(source), "-output", str(output), "-mapper", "cat", "-numReduceTasks", "0")
    ended = cluster.cli("mapreduce", "run", "--role", role, "-D", "mesos.input.combine=false", *job)
    assert ended.code == 0, ended.err
    found = sorted(int(part.read_text()) for part in output.glob("part-*"))
    assert found == list(range(maps))
