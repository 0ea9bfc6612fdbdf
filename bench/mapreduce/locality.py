"""The effect of delay scheduling on data locality and job time.

All hosts are agents on this machine, and the mapper (`programs/read_block.py`) emulates disk and
network read times. The jobs run concurrently and compete for slots.
"""

from __future__ import annotations

import json
import os
import random
import shutil
import sys
from collections.abc import Iterator
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, Final

from bench.mapreduce.variants import PROGRAMS, command
from bench.processes import BenchFailed, Processes
from bench.report import Row, step
from bench.stats import Spread
from frameworks.mapreduce import api as mapreduce

_SCRIPT: Final = "read_block.py"
# The memory of one slot, and agent resources for that slot plus the worker process.
_SLOT_MEM_MB: Final = 32
_WORKER: Final = "cpus:1.5;mem:320"
_JOB_TIMEOUT_S: Final = 300.0


@dataclass(frozen=True)
class Load:
    """Workload parameters: one slot per host, and one block for each of a job's `maps`.

    Reading a 128 MB block takes `here_s` from local disk (64 MB/s) and `elsewhere_s` over a shared
    network (26 MB/s).
    """

    hosts: int = 20
    jobs: int = 10
    maps: int = 20
    replicas: int = 3
    here_s: float = 2.0
    elsewhere_s: float = 5.0
    waits_s: tuple[float, ...] = (0.0, 1.0, 5.0)
    runs: int = 3


QUICK: Final = Load(
    hosts=2, jobs=2, maps=2, replicas=1, here_s=0.1, elsewhere_s=0.3, waits_s=(1.0,), runs=1
)
# Published percentage of data-local maps, by locality wait in seconds.
PUBLISHED: Final = {1.0: 90.0, 5.0: 95.0}
# The baseline configuration, in which every read is local.
EVERYWHERE: Final = "all blocks on all hosts"


@dataclass
class Round:
    """The local and remote read counts and the job durations of one round."""

    here: int = 0
    elsewhere: int = 0
    job_s: list[float] = field(default_factory=list)

    @property
    def percent(self) -> float:
        return 100 * self.here / (self.here + self.elsewhere)


# Rounds by configuration name.
Results = dict[str, list[Round]]


def setting(wait_s: float) -> str:
    return f"waiting {wait_s:g} s" if wait_s else "without waiting"


@step
def measure(running: Processes, load: Load) -> Results:
    _, master = running.daemon("master")
    for number in range(load.hosts):
        name = _host(number)
        flags = ["--hostname", name, "--resources", _WORKER, "--tasks-on-exit=end"]
        running.daemon(name, "--master", master, *flags)
    bed = _Testbed(running, load, _start_tracker(running, master))
    results: Results = {}
    bed.warm_up()
    for number in range(load.runs):
        results.setdefault(EVERYWHERE, []).append(bed.run_round(number, load.hosts, 0.0))
        for wait_s in load.waits_s:
            one = bed.run_round(number, load.replicas, wait_s)
            results.setdefault(setting(wait_s), []).append(one)
    return results


def _host(number: int) -> str:
    return f"agent-{number}"


def _start_tracker(running: Processes, master: str) -> str:
    """Start the job tracker that all jobs share and return its address."""
    port_file = running.directory / "tracker.port"
    argv = [*command("tracker"), "--master", master, "--port", "0"]
    argv += ["--port-file", str(port_file), "--state", str(running.directory / "tracker")]
    process = running.start("tracker", argv)
    return f"127.0.0.1:{running.wait_for(port_file, process, 'tracker')}"


class _Testbed:
    """Runs rounds on one tracker, reusing its workers between them."""

    def __init__(self, running: Processes, load: Load, tracker: str) -> None:
        self._running = running
        self._load = load
        self._tracker = tracker
        self._directory = running.directory / "blocks"

    def warm_up(self) -> None:
        """Start a worker on every host, to exclude worker start-up from the measurement."""
        self.run_round(-1, self._load.hosts, 0.0)

    def run_round(self, number: int, replicas: int, wait_s: float) -> Round:
        """Run all jobs once; `number` seeds the block placement so that waits are comparable."""
        self._directory.mkdir()
        rng = random.Random(number)
        for at in range(self._load.jobs):
            self._place_blocks(self._directory / f"job-{at}", rng, replicas)
        manifest = self._manifest()
        jobs = [self._submit(at, manifest, wait_s) for at in range(self._load.jobs)]
        results = Round()
        for job, submitted in enumerate(jobs):
            view = submitted.wait(_JOB_TIMEOUT_S)
            results.job_s.append(view.ended_s - view.submitted_s)
            here = self._count(self._directory / f"job-{job}.out", results)
            if here != view.maps.on_host:
                raise BenchFailed(
                    f"{here} blocks were read locally, but the tracker reports {view.maps}"
                )
        shutil.rmtree(self._directory)
        return results

    def _place_blocks(self, directory: Path, rng: random.Random, replicas: int) -> None:
        load = self._load
        directory.mkdir()
        for block in range(load.maps):
            hosts = rng.sample([_host(number) for number in range(load.hosts)], replicas)
            words = [f"{block}", f"{load.here_s}", f"{load.elsewhere_s}", *hosts]
            (directory / f"block-{block:03}").write_text(" ".join(words) + "\n")

    def _manifest(self) -> Path:
        path = self._directory / "locations.json"
        files = {
            str(block): block.read_text().split()[3:]
            for block in self._directory.glob("job-*/block-*")
        }
        path.write_text(json.dumps({"version": 1, "files": files}))
        return path

    def _submit(self, job: int, manifest: Path, wait_s: float) -> mapreduce.Job:
        return mapreduce.submit(
            tracker=self._tracker,
            name=f"job-{job}",
            inputs=str(self._directory / f"job-{job}"),
            output=str(self._directory / f"job-{job}.out"),
            mapper=f"{sys.executable} -I -S {_SCRIPT}",
            files=[str(PROGRAMS / _SCRIPT)],
            reduces=0,
            conf={
                "mesos.locations": manifest,
                "mesos.locality.wait.host": wait_s,
                "mesos.locality.wait.rack": 0,
                "mesos.input.combine": "false",
                "mapreduce.map.speculative": "false",
                "mapreduce.map.memory.mb": _SLOT_MEM_MB,
            },
        )

    def _count(self, out: Path, results: Round) -> int:
        """Add a job's reads to `results` and return the number of local reads.

        Raises BenchFailed unless every block was read exactly once.
        """
        lines = sorted(_read(out))
        if [block for block, _ in lines] != list(range(self._load.maps)):
            raise BenchFailed(f"{out.name} has missing or duplicate blocks: {lines}")
        here = sum(where == "here" for _, where in lines)
        results.here += here
        results.elsewhere += len(lines) - here
        return here


def _read(out: Path) -> Iterator[tuple[int, str]]:
    for part in sorted(out.glob("part-*")):
        for line in part.read_text().splitlines():
            block, where = line.split("\t")
            yield int(block), where


def rows(results: Results, load: Load) -> list[Row]:
    output = []
    for name, rounds in results.items():
        floor = name == EVERYWHERE
        spread = Spread.of([one.percent for one in rounds])
        output.append(Row(f"locality, {name}", spread, "% of maps", floor=floor))
    for name, rounds in results.items():
        floor = name == EVERYWHERE
        means = Spread.of([sum(one.job_s) / len(one.job_s) for one in rounds])
        whole = Spread.of([max(one.job_s) for one in rounds])
        note = f"mean of {load.jobs} jobs; slowest {whole.text()} s"
        output.append(Row(f"job time, {name}", means, "s per job", floor=floor, note=note))
    return output


def percent(results: Results, wait_s: float) -> float:
    """Return the median percentage of data-local maps for a locality wait."""
    return Spread.of([one.percent for one in results[setting(wait_s)]]).median


def details(results: Results, load: Load) -> dict[str, Any]:
    rounds = {name: [asdict(one) for one in each] for name, each in results.items()}
    return {"load": asdict(load), "rounds": rounds, "cores": os.cpu_count()}
