"""Time a batch job, a service and instance replacement on one node, for mesos-py or Nomad."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

import click

from bench.jobs.common import apply, status, wait
from bench.jobs.nomad import Nomad
from bench.processes import Processes
from bench.report import step
from frameworks.jobs.client import JobClient
from frameworks.jobs.core.spec.backoff import DEFAULT_BACKOFF

MESOS_PY: Final = "mesos-py"
NOMAD: Final = "Nomad"
NOMAD_WITHOUT_LOGS: Final = "Nomad without logs"
KILLS: Final = 5
SPARE_SLOTS: Final = 10


class MesosPy:
    """A master with a registry on disk, and one agent."""

    def __init__(self, running: Processes, slots: int) -> None:
        address = running.daemon("master")[1]
        size = f"cpus:{slots};mem:{slots * 32}"
        running.daemon("agent", "--master", address, "--resources", size, "--tasks-on-exit", "end")
        self._client = running.enter(JobClient(address))

    def submit(self, name: str, kind: str, count: int, script: str) -> None:
        apply(self._client, name=name, type=kind, instances=count, command=script, mem=32)

    def running(self, name: str) -> int:
        return int(status(self._client, name)["running"])

    def succeeded(self, name: str) -> int:
        return int(status(self._client, name)["last_run"]["succeeded"])


@step
def measure(
    system: MesosPy | Nomad, pids: Path, instances: int, batch: int
) -> dict[str, list[float]]:
    """Return the durations in seconds, by the name of the step.

    The step "first" runs the first job, so it includes the scheduler's lazy initialization.
    """

    def timed(
        name: str, kind: str, count: int, script: str, done: Callable[[str], int]
    ) -> list[float]:
        began_s = time.perf_counter()
        system.submit(name, kind, count, script)
        wait(name, lambda: done(name) >= count)
        elapsed_s = time.perf_counter() - began_s
        time.sleep(1)
        return [elapsed_s]

    def started() -> list[str]:
        return pids.read_text().split()

    pids.touch()
    script = f"echo $$ >>{pids}; exec sleep 3600"
    found = {
        "first": timed("first", "batch", 1, "true", system.succeeded),
        "batch": timed("batch", "batch", batch, "true", system.succeeded),
        "service": timed(
            "service",
            "service",
            instances,
            script,
            lambda name: min(system.running(name), len(started())),
        ),
        "replacement": [],
    }
    backoff_s = DEFAULT_BACKOFF.first_s if isinstance(system, MesosPy) else 0.0
    for pid in started()[:KILLS]:
        count, began_s = len(started()), time.perf_counter()
        os.kill(int(pid), signal.SIGKILL)
        wait("a replacement", partial(lambda before: len(started()) > before, count), 0.002)
        found["replacement"].append(time.perf_counter() - began_s - backoff_s)
        time.sleep(0.5)
    return found


def floor_s(slots: int, batch: int) -> float:
    """Return the baseline: the seconds that xargs takes to run the same batch of commands."""
    began_s = time.perf_counter()
    argv = ["xargs", "-n1", f"-P{slots}", "sh", "-c"]
    subprocess.run(argv, input=b"true\n" * batch, check=True)
    return time.perf_counter() - began_s


@click.command()
@click.argument("name", type=click.Choice([MESOS_PY, NOMAD, NOMAD_WITHOUT_LOGS]))
@click.argument("instances", type=int)
@click.argument("batch", type=int)
@click.option("--out", type=click.Path(path_type=Path), required=True)
def main(name: str, instances: int, batch: int, out: Path) -> None:
    """Measure one system, in the directory of the output file."""
    if name != MESOS_PY and os.getpid() != 1:
        raise click.UsageError("Nomad must run in private namespaces; use `python -m bench jobs`")
    running, slots = Processes(out.parent), instances + SPARE_SLOTS
    try:
        system = (
            MesosPy(running, slots)
            if name == MESOS_PY
            else Nomad(running, slots, logs=name == NOMAD)
        )
        out.write_text(json.dumps(measure(system, out.with_name("pids"), instances, batch)))
    finally:
        running.stop_all()


if __name__ == "__main__":
    main()
