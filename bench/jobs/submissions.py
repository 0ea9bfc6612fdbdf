"""Measure job submission time after 20,000 finished submissions, and with 10,000 queued."""

from __future__ import annotations

import time
from statistics import median
from typing import Final

import psutil

from bench.jobs.common import apply, status, wait
from bench.processes import BenchFailed, Processes, processes
from bench.report import Result, Row
from bench.stats import Spread
from frameworks.jobs.client import JobClient

_AIM: Final = "after 20,000 submissions by one owner, the next costs no more than the first"
_SMALL: Final = {"command": "true", "cpus": 0.1, "mem": 32}
_WAVE: Final = 500


class Cluster:
    """A master with a registry on disk, and one agent."""

    def __init__(self, running: Processes, name: str) -> None:
        self._master, address = running.daemon(f"master-{name}")
        flags = "--master", address, "--resources", "cpus:8;mem:8192", "--tasks-on-exit", "end"
        running.daemon(f"agent-{name}", *flags)
        self.client = running.enter(JobClient(address))
        # The first request starts the job scheduler.
        self.client.wait(self.client.submit(_SMALL).number)

    def submit_ms(self) -> float:
        """Return the milliseconds to submit one job. Wait for the job to end before returning."""
        began_s = time.perf_counter()
        number = self.client.submit(_SMALL).number
        took_ms = 1000 * (time.perf_counter() - began_s)
        self.client.wait(number)
        return took_ms

    def run_many(self, count: int) -> None:
        """Submit `count` jobs in batches, and wait until all have finished."""
        for start in range(0, count, _WAVE):
            wave = [self.client.submit(_SMALL) for _ in range(min(_WAVE, count - start))]
            self.client.wait(wave[-1].number)
        wait("the submissions", lambda: not self.client.submissions(active=True).submissions)
        if [e.state for e in self.client.submissions().submissions] != ["succeeded"] * (count + 1):
            raise BenchFailed("the history lacks submissions, or some have failed")

    def memory_mb(self) -> float:
        """Return the resident memory of the master and its job scheduler."""
        master = psutil.Process(self._master.pid)
        return sum(each.memory_info().rss for each in (master, *master.children())) / 2**20


def run(quick: bool) -> Result:
    ended, queued, samples = (10, 20, 3) if quick else (20_000, 10_000, 200)
    result = Result("submissions", "Submissions", [], _AIM, "", met=True)
    result.parameters |= {"ended": ended, "queued": queued}
    with processes() as running:
        new, used = Cluster(running, "new"), Cluster(running, "used")

        def compare(label: str) -> float:
            # Alternate between the clusters, so that changes in the host's load affect both
            # equally.
            pairs = [(new.submit_ms(), used.submit_ms()) for _ in range(samples)]
            floor, times = zip(*pairs, strict=True)
            for name, cluster, each in ((label, used, times), ("on a new cluster", new, floor)):
                note = f"master and scheduler: {cluster.memory_mb():.0f} MB"
                row = Row(
                    f"submit {name}", Spread.of(each), "ms", cluster is new, note=note, digits=2
                )
                result.rows.append(row)
            return float(median(times) / median(floor))

        began_s = time.perf_counter()
        used.run_many(ended)
        rate = ended / (time.perf_counter() - began_s)
        result.rows.append(Row("submitted and run", Spread.of([rate]), "per s", digits=0))
        ratio = compare(f"after {ended:,} have ended")
        for _ in range(queued):
            used.client.submit(_SMALL | {"cpus": 64})
        compare(f"with {queued:,} more queued")
        apply(used.client, name="web", type="service", command="exec sleep 1000")
        wait("the service", lambda: status(used.client, "web")["ready"])
    result.reached, result.met = f"{ratio:.2f} times the cost on a new cluster", ratio <= 1
    return result
