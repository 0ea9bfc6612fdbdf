"""Measure the cost of a submission after 20,000 finished submissions, and with 10,000 queued."""

from __future__ import annotations

import contextlib
import http.client
import itertools
import time
from typing import Final

from bench.jobs.common import apply, status, wait
from bench.kit.security import secure_flags, secure_master
from bench.processes import (
    LOOPBACK,
    BenchFailed,
    Processes,
    processes,
    tree_cpu_seconds,
    tree_memory_bytes,
)
from bench.report import Result, Row, step
from bench.stats import Spread
from frameworks.jobs.client import JobClient
from mesos_py import Identity

_AIM: Final = "after 20,000 submissions by one owner, the next takes at most 1.2 times the CPU"
_MAX_RATIO: Final = 1.2
_SMALL: Final = {"command": "true", "cpus": 0.1, "mem": 32}
_WAVE: Final = 500
_PER_POLL: Final = 25


class Cluster:
    """A secure master with a registry on disk, and one agent."""

    def __init__(self, running: Processes) -> None:
        port_file = running.directory / "http.port"
        master = secure_master(running, ["*"], "--http-port-file", str(port_file))
        assert master.agent_identity is not None
        assert master.framework_identity is not None
        flags = ["--master", master.address, *secure_flags(master.agent_identity)]
        flags += ["--resources", "cpus:8;mem:8192", "--tasks-on-exit", "end"]
        self.pids = {"master": master.pid, "agent": running.daemon("agent", *flags)[0].pid}
        identity = Identity.from_directory(master.framework_identity)
        self.client = running.enter(JobClient(master.address, identity))
        # The first request starts the job scheduler.
        self.client.wait(self.client.submit(_SMALL).number)
        self.address, self.identity_dir = master.address, master.framework_identity
        self._numbers = itertools.count()
        self._http_port = int(port_file.read_text())
        tls = identity.tls()
        assert tls is not None
        self._tls = tls.client_context

    def _submit(self) -> int:
        # A job with its own name, as from `run --detach`, stays in the job list after its end.
        body = {"job": _SMALL, "job_name": f"run-{next(self._numbers)}"}
        return int(self.client.request("POST", "/submissions", body=body)["number"])

    def connect(self) -> http.client.HTTPSConnection:
        """Return a connection to the master's HTTP port, with the client's certificate."""
        return http.client.HTTPSConnection(LOOPBACK, self._http_port, context=self._tls)

    def poll(self) -> None:
        """Scrape the metrics, and list the active submissions as `squeue` does."""
        self.client.submissions(active=True)
        with contextlib.closing(self.connect()) as link:
            link.request("GET", "/metrics")
            if b"job_scheduler_up 1" not in link.getresponse().read():
                raise BenchFailed("the metrics do not show a running job scheduler")

    def submit_ms(self) -> float:
        """Return the milliseconds to submit one job. Wait for the job to end before returning."""
        began_s = time.perf_counter()
        number = self._submit()
        took_ms = 1000 * (time.perf_counter() - began_s)
        self.client.wait(number)
        return took_ms

    def run_many(self, count: int) -> None:
        """Submit `count` jobs in batches, and wait until all have finished."""
        for start in range(0, count, _WAVE):
            wave = [self._submit() for _ in range(min(_WAVE, count - start))]
            self.client.wait(wave[-1])
        wait("the submissions", lambda: not self.client.submissions(active=True).submissions)
        if [e.state for e in self.client.submissions().submissions] != ["succeeded"] * (count + 1):
            raise BenchFailed("the history lacks submissions, or some have failed")

    def cpu_ms(self) -> dict[str, float]:
        """Return the CPU time of each daemon so far, with its child processes."""
        return {name: 1000 * tree_cpu_seconds(pid) for name, pid in self.pids.items()}


@step
def compare(label: str, used: Cluster, samples: int) -> tuple[list[Row], float]:
    """Measure submissions beside a new cluster. Return the rows, and the ratio of the CPU times."""
    with processes() as running:
        clusters = {label: used, "on a new cluster": Cluster(running)}
        before = {name: each.cpu_ms() for name, each in clusters.items()}
        # Alternate between the clusters, so that changes in the host's speed affect both equally.
        times = []
        for number in range(samples):
            times.append([each.submit_ms() for each in clusters.values()])
            if number % _PER_POLL == 0:
                for each in clusters.values():
                    each.poll()
        rows, totals = [], []
        for (name, cluster), took in zip(clusters.items(), zip(*times, strict=True), strict=True):
            cpu = {k: (ms - before[name][k]) / samples for k, ms in cluster.cpu_ms().items()}
            totals.append(sum(cpu.values()))
            note = "; ".join(
                f"{k} {cpu[k]:.1f} ms, {tree_memory_bytes(pid) / 2**20:.0f} MB"
                for k, pid in cluster.pids.items()
            )
            rows += [
                Row(f"CPU {name}", Spread.of(totals[-1:]), "ms", cluster is not used, note),
                Row("  time to submit", Spread.of(took), "ms", cluster is not used),
            ]
    return rows, totals[0] / totals[1]


def run(quick: bool) -> Result:
    ended, queued, samples = (10, 20, 10) if quick else (20_000, 10_000, 500)
    result = Result("submissions", "Submissions", [], _AIM, "", met=True)
    result.parameters |= {"ended": ended, "queued": queued}
    with processes() as running:
        used = Cluster(running)
        began_s = time.perf_counter()
        used.run_many(ended)
        rate = ended / (time.perf_counter() - began_s)
        result.rows.append(Row("submitted and run", Spread.of([rate]), "per s", digits=0))
        rows, ratio = compare(f"after {ended:,} have ended", used, samples)
        for _ in range(queued):
            used.client.submit(_SMALL | {"cpus": 64})
        result.rows += rows + compare(f"with {queued:,} more queued", used, samples)[0]
        apply(used.client, name="web", type="service", command="exec sleep 1000")
        wait("the service", lambda: status(used.client, "web")["ready"])
    result.reached, result.met = f"{ratio:.2f} times the CPU on a new cluster", ratio <= _MAX_RATIO
    return result
