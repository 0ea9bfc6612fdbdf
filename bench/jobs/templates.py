"""Measure how fast an endpoint change reaches tasks' templates, and how much it delays offers."""

from __future__ import annotations

import contextlib
import os
import signal
import sys
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median
from typing import Final

import psutil

from bench.jobs import offer_probe
from bench.jobs.common import TIMEOUT_S, apply, status, wait
from bench.jobs.marathon import MAX_OFFER_DELAY_MS
from bench.processes import Processes, processes
from bench.report import Result, Row, step
from bench.stats import Spread, percentile
from frameworks.jobs.client import JobClient

MAX_DELAY_S: Final = 2.0
BACKENDS: Final = 10
_AIM: Final = "a changed endpoint reaches 1,000 templates within 2 s, without delaying offers"
_TEXT: Final = """\
{{ endpoints("backend") | length }}
listen {{ job }}-{{ index }}
{% for each in endpoints("backend") %}    server s{{ loop.index }} {{ each.address }}
{% endfor %}"""
# The tasks' script. On SIGHUP, it reads the endpoint count from its rendered file and appends the
# count to a shared log.
_READER: Final = """
trap 'read count < lb.cfg; echo $count >> "$LOGS/counts"' HUP
sleep 100000 & echo $$ >> "$LOGS/pids"
while :; do wait; done
"""


class Readers:
    """A cluster of real agents that runs one backend service and `jobs` reader services.

    The readers have `tasks` tasks in total. Each task has a template that lists the backend's
    endpoints.
    """

    def __init__(self, running: Processes, agents: int, tasks: int, jobs: int) -> None:
        self._master, self.address = running.daemon("master")
        for number in range(agents):
            slots = (tasks + BACKENDS) // agents + 2
            size = f"cpus:{slots};mem:{slots * 128};ports:[{20 + number}000-{20 + number}099]"
            flags = "--master", self.address, "--resources", size, "--tasks-on-exit", "end"
            running.daemon(f"agent-{number}", *flags)
        self._client = running.enter(JobClient(self.address))
        self._counts, pids = running.directory / "counts", running.directory / "pids"
        pids.touch()
        self._backends = BACKENDS
        self._scale()
        wait("the backends", lambda: status(self._client, "backend")["ready"] == BACKENDS)
        shape = {"type": "service", "instances": tasks // jobs, "env": {"LOGS": str(pids.parent)}}
        template = {"path": "lb.cfg", "text": _TEXT, "on_change": "SIGHUP"}
        for number in range(jobs):
            apply(self._client, name=f"lb-{number}", command=_READER, templates=[template], **shape)
        wait("the readers", lambda: len(pids.read_text().split()) == tasks)
        self._pids = list(map(int, pids.read_text().split()))

    def give_master_a_core(self) -> int:
        """Give the master and its job scheduler a core to themselves, and return its number."""
        own, *others = sorted(os.sched_getaffinity(0))
        master = psutil.Process(self._master.pid)
        masters = {master, *master.children()}
        for process in psutil.Process().children(recursive=True):
            with contextlib.suppress(psutil.NoSuchProcess, ProcessLookupError):
                for thread in process.threads():
                    os.sched_setaffinity(
                        thread.id, [own] if process in masters else others or [own]
                    )
        return own

    def is_settled(self) -> bool:
        return all(j["state"] == "running" for j in self._client.request("GET", "/jobs")["jobs"])

    def change(self) -> float:
        """Add or remove an endpoint, and return the seconds until all tasks see the change."""
        self._backends = BACKENDS + (self._backends == BACKENDS)
        return self._timed(self._scale)

    def floor(self) -> float:
        """Time the baseline, in which this process writes the files and signals the tasks."""

        def write_and_signal() -> None:
            for pid in self._pids:
                (path := Path(f"/proc/{pid}/cwd/lb.cfg")).chmod(0o600)
                with path.open("r+b") as file:
                    os.pwrite(file.fileno(), file.read(), 0)
                os.kill(pid, signal.SIGHUP)

        return self._timed(write_and_signal)

    def _scale(self) -> None:
        shape = {"type": "service", "ports": [{"name": "http"}], "drain": "0s"}
        apply(
            self._client,
            name="backend",
            command="exec sleep 100000",
            instances=self._backends,
            **shape,
        )

    def _timed(self, action: Callable[[], None]) -> float:
        self._counts.write_text("")
        expected, began_s = f"{self._backends}\n" * len(self._pids), time.perf_counter()
        action()
        wait("the tasks", lambda: self._counts.read_text() == expected, 0.01)
        return time.perf_counter() - began_s


def run(quick: bool) -> Result:
    agents, tasks, changes, samples = (1, 4, 2, 3) if quick else (10, 1000, 10, 200)
    result = Result("templates", "Templates", [], _AIM, "", met=True)
    result.parameters |= {"agents": agents, "tasks": tasks}
    worst_s = delay_ms = 0.0
    for jobs in (1,) if quick else (1, tasks):
        with processes() as running:
            readers = Readers(running, agents, tasks, jobs)
            if not quick:
                wait("the updates", readers.is_settled, 1.0)
            actions = {"changes": readers.change, "the floor": readers.floor}
            times = {name: [each() for _ in range(changes)] for name, each in actions.items()}
            offers = {
                name: _offers_ms(running, readers.address, samples, each)
                for name, each in {"rest": lambda: time.sleep(0.1), **actions}.items()
            }
            pinned = ["taskset", "-c", str(readers.give_master_a_core())]
            offers["changes, with a core for the master"] = _offers_ms(
                running, readers.address, samples, readers.change, pinned
            )
        label = f"{jobs} x {tasks // jobs} tasks"
        for name, each in times.items():
            result.rows.append(
                Row(f"{label}: {name}", Spread.of(each), "s", name != "changes", digits=2)
            )
        for name, each in offers.items():
            note = f"99th percentile {percentile(each, 99):.0f} ms"
            row = f"{label}: an offer during {name}"
            result.rows.append(
                Row(row, Spread.of(each), "ms", "changes" not in name, note=note, digits=0)
            )
        worst_s = max(worst_s, *times["changes"])
        delay_ms = max(delay_ms, median(offers["changes"]) - median(offers["rest"]))
    result.reached = f"within {worst_s:.2f} s, with the median offer {delay_ms:.0f} ms later"
    result.met = worst_s < MAX_DELAY_S and delay_ms < MAX_OFFER_DELAY_MS
    return result


@step
def _offers_ms(
    running: Processes,
    master: str,
    samples: int,
    action: Callable[[], object],
    prefix: Sequence[str] = (),
) -> list[float]:
    """Measure offer latency while `action` runs in a loop."""
    argv = [*prefix, sys.executable, "-m", offer_probe.__name__, master, str(samples)]
    with ThreadPoolExecutor(1) as pool:
        probe = pool.submit(running.run, "probe", argv, TIMEOUT_S)
        while not probe.done():
            action()
        return list(probe.result())
