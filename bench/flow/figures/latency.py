"""Figures 14 and 16 to 18: rounds run back to back, and each takes its measured time."""

from __future__ import annotations

import heapq
import itertools
import statistics
from collections import deque
from collections.abc import Sequence
from dataclasses import replace
from typing import Any, Final

from bench.flow.driver import Driver, Timing
from bench.flow.figures.scale import Scale
from bench.flow.workload import SLOTS, Workload
from bench.report import step
from bench.stats import percentile
from frameworks.flow.core.jobs import JobSpec
from frameworks.flow.core.network import Solve
from frameworks.flow.core.policies.spread import Spread

# Raises the demand from 97% to 105% of the slots.
BURST: Final = 0.08
SHORT_LOAD: Final = 0.8
SHORT_JOB_TASKS: Final = 10
# The task durations to test. 3.5 s and 0.27 s are slightly shorter than the paper's results, so
# they show whether this scheduler beats those results or only matches them.
DURATIONS_S: Final = (40, 20, 10, 5, 3.5, 2, 1, 0.5, 0.375, 0.27, 0.2, 0.1, 0.05, 0.02, 0.005)
# A response time up to this multiple of the task duration counts as ideal.
IDEAL: Final = 1.1


class Stream:
    """Jobs that arrive at random times from now on. Those that arrive during a round wait.

    Attributes:
        latencies_s: For each job ID, the time from its arrival to the commit of each task.
    """

    def __init__(self, driver: Driver, jobs: Sequence[JobSpec], seconds: float) -> None:
        self._driver = driver
        times_s = sorted(driver.now_s + driver.workload.rng.uniform(0, seconds) for _ in jobs)
        self._future = deque(zip(times_s, jobs, strict=True))
        self._waiting: dict[str, tuple[str, float]] = {}
        self.latencies_s: dict[str, list[float]] = {}

    @property
    def done(self) -> bool:
        """Whether all tasks have been launched."""
        return not self._future and not self._waiting

    def due_tasks(self) -> int:
        """Count the tasks that the next round will receive."""
        due = itertools.takewhile(lambda each: each[0] <= self._driver.now_s, self._future)
        return sum(job.instances for _, job in due)

    def round(self) -> Timing:
        """Run a round with the jobs that have arrived, and advance the time by its duration."""
        driver, due = self._driver, []
        while self._future and self._future[0][0] <= driver.now_s:
            due.append(self._future.popleft())
        timing = driver.round(job for _, job in due)
        driver.now_s += timing.total_s
        newest = reversed(driver.cell.queue.jobs.values())
        for (arrival_s, _), job in zip(reversed(due), newest, strict=False):
            self._waiting.update((task.name, (job.id, arrival_s)) for task in job.tasks)
        for task_id in timing.launched:
            if (entry := self._waiting.pop(task_id, None)) is not None:
                self.latencies_s.setdefault(entry[0], []).append(driver.now_s - entry[1])
        return timing


def quantiles(values: Sequence[float]) -> list[float]:
    """Return the percentiles from 0 to 100."""
    ordered = sorted(values)
    return [percentile(ordered, percent) for percent in range(101)]


def finish_random(driver: Driver, tasks: int) -> None:
    """End random running tasks."""
    running = driver.cell.running
    if tasks:
        for task_id in driver.workload.rng.sample(list(running), min(tasks, len(running))):
            driver.cell.end(task_id)


def placement_latency(driver: Driver, rate: float, seconds: float) -> list[float]:
    """Return the latency percentiles at `rate` tasks/s. One task ends for each that arrives."""
    stream = Stream(driver, driver.workload.jobs(round(rate * seconds)), seconds)
    while not stream.done:
        finish_random(driver, stream.due_tasks())
        stream.round()
    return quantiles(list(itertools.chain.from_iterable(stream.latencies_s.values())))


def overload(driver: Driver, rate: float, seconds: float) -> dict[str, Any]:
    """Run three phases of equal length. The second has more tasks than slots."""
    burst = round(BURST * SLOTS * driver.workload.machines)
    queue, start_s = driver.cell.queue, driver.now_s
    rounds: list[dict[str, float]] = []
    due = lost_cpu_s = used_cpu_s = 0.0
    for phase, (extra_new, extra_ended) in enumerate(((0, 0), (burst, 0), (0, burst))):
        end_s = driver.now_s + seconds
        for number in itertools.count():
            if driver.now_s >= end_s and number >= 5:
                break
            tasks, due = int(due), due % 1
            finish_random(driver, tasks + (0 if number else extra_ended))
            timing = driver.round(driver.workload.jobs(tasks + (0 if number else extra_new)))
            waiting = sum(job.unfinished for job in queue.jobs.values()) - len(driver.cell.running)
            at_s, total_s = driver.now_s - start_s, timing.total_s
            rounds.append({"phase": phase, "at_s": at_s, "total_s": total_s, "waiting": waiting})
            driver.now_s += total_s
            due += rate * total_s
            lost_cpu_s += timing.lost_cpu_s
            used_cpu_s += len(driver.cell.running) * total_s
    return {
        "rounds": rounds,
        "recovery_rounds": recovery_rounds(rounds),
        "lost_work": lost_cpu_s / used_cpu_s,
    }


def recovery_rounds(rounds: Sequence[dict[str, float]]) -> int:
    """Count the rounds after the overload until one is as fast and complete as those before it."""
    before, _, after = ([each for each in rounds if each["phase"] == n] for n in range(3))
    limit_s = 2 * statistics.median(each["total_s"] for each in before)
    backlog = max(each["waiting"] for each in before)
    normal = [each["total_s"] <= limit_s and each["waiting"] <= backlog for each in after]
    return [*normal, True].index(True)


@step
def short_tasks(scale: Scale, solve: Solve) -> list[dict[str, Any]]:
    """Shorten the tasks in each cell until jobs take twice as long as their tasks."""
    cells = []
    for machines in scale.short_sizes:
        driver = Driver(Spread(), Workload(machines), solve)
        job = replace(driver.workload.job(SHORT_JOB_TASKS, service=True), priority=0)
        tasks = SHORT_LOAD * SLOTS * machines
        jobs = [job] * round(tasks / SHORT_JOB_TASKS)
        while driver.round(jobs).launched:
            jobs = []
        points = []
        # Start at about 1,000 tasks/s, or with the longest tasks.
        for duration_s in (each for each in DURATIONS_S if each <= machines / 100):
            seconds = min(scale.short_s, 20 * duration_s)
            jobs = [job] * round(tasks / duration_s * seconds / SHORT_JOB_TASKS)
            response_s = _job_response(driver, Stream(driver, jobs, seconds), duration_s)
            points.append((duration_s, response_s))
            if response_s > 2 * duration_s:
                break
        cells.append({"machines": machines, "points": points, "ideal_s": shortest_ideal(points)})
    return cells


def shortest_ideal(points: Sequence[tuple[float, float]]) -> float | None:
    """Return the last duration before the response time leaves the ideal, if there is one."""
    ideal = list(itertools.takewhile(lambda point: point[1] <= IDEAL * point[0], points))
    return ideal[-1][0] if ideal else None


def _job_response(driver: Driver, stream: Stream, duration_s: float) -> float:
    """Return the mean time from a job's arrival to the end of its last task."""
    cell, rng = driver.cell, driver.workload.rng
    # Random remaining times start the cell in its steady state.
    ends = sorted((driver.now_s + rng.uniform(0, duration_s), each) for each in cell.running)
    while not stream.done:
        while ends and ends[0][0] <= driver.now_s:
            cell.end(heapq.heappop(ends)[1])
        for task_id in stream.round().launched:
            heapq.heappush(ends, (driver.now_s + duration_s, task_id))
    driver.round()
    return duration_s + statistics.fmean(map(max, stream.latencies_s.values()))
