"""Submit a trace's jobs to the real job scheduler, and record what happens to their tasks."""

from __future__ import annotations

import gc
import math
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final, NamedTuple

from master.simulator.events import EventLoop
from master.simulator.replay.job_cluster import JobCluster, Launch, job_service
from master.simulator.replay.outcome import Kill, Outcome, Pause, Start
from master.simulator.replay.scenario import Scenario
from master.simulator.replay.trace import MAX_LIMIT_S, RACK, TraceJob
from master.simulator.task_clock import TaskClock
from mesos_py.base.clock import ManualClock
from mesos_py.base.gc_tuning import THRESHOLDS
from mesos_py.model.loans import BORROWER_SLOWDOWN, Loans, ceded_cpus
from mesos_py.model.task_units import is_short
from mesos_py.resources.vector import MILLI
from mesos_py.v1.types_pb2 import TaskInfo

# A task whose duration equals its time limit must finish despite rounding.
_TOLERANCE_S: Final = 0.001
# The replay gives up after no task has run for this long. The period exceeds every delay in the
# master and the job scheduler.
_IDLE_S: Final = 900.0
# The schedule of a resource plan repeats within a week.
_WEEK_S: Final = 7 * 86_400.0
# The replay gives up if tasks keep being killed and none finishes for about this many times the
# longest job's duration.
_MAX_RESTARTS: Final = 20
_STANDARD: Final = ("cpus", "mem", "disk", "gpus")


@dataclass(eq=False, slots=True)
class _Submission:
    """A job that the replay has submitted to the job scheduler.

    Attributes:
        rows: The trace's row for each instance. The rows differ only in their durations.
        left: The number of instances that have not finished.
        is_intact: False from the kill of a gang member until a member starts again.
        lenders: The number of tasks that are lending their CPUs.
        uptimes: The first start and the total running time of a service's instances, by index.
    """

    name: str
    rows: list[TraceJob] = field(default_factory=list)
    left: int = 0
    is_intact: bool = True
    is_deleted: bool = False
    lenders: int = 0
    uptimes: dict[int, tuple[float, float]] = field(default_factory=dict)


class _Running(NamedTuple):
    submission: _Submission
    instance: int
    link: int
    clock: TaskClock
    cpus: int
    loans: Loans

    @property
    def row(self) -> TraceJob:
        return self.submission.rows[self.instance]


def _groups(jobs: Sequence[TraceJob]) -> Iterator[list[TraceJob]]:
    """Yield the trace's rows in groups, each of which can be submitted as one job."""
    groups: dict[object, list[TraceJob]] = {}
    for number, job in enumerate(jobs):
        shared = job.name, job.user, job.role, job.submit_s, job.each, job.limit_s, job.pausable
        is_array = job.name and not (job.gang or job.service or job.interactive)
        groups.setdefault(shared if is_array else number, []).append(job)
    yield from groups.values()


def oversized(jobs: Sequence[TraceJob]) -> str:
    """Describe the first job that has too many tasks for the job scheduler, or return ""."""
    service = job_service(ManualClock())
    for rows in _groups(jobs):
        most = service.max_instances(gang=rows[0].gang, service=rows[0].service)
        if (count := sum(row.count for row in rows)) > most:
            return f"{rows[0].where} has {count} tasks, and the job scheduler allows {most}"
    return ""


class _Player:
    def __init__(
        self, jobs: Sequence[TraceJob], scenario: Scenario, progress: Callable[[int], None]
    ) -> None:
        self.outcome = Outcome()
        self._loop, self._progress = EventLoop(), progress
        self._cluster = JobCluster(self._loop, scenario, self)
        self._submissions: dict[str, _Submission] = {}
        self._unfinished: set[_Submission] = set()
        self._running: dict[str, _Running] = {}
        # The running tasks of each agent by task ID, oldest first.
        self._agents: defaultdict[int, dict[str, _Running]] = defaultdict(dict)
        self._slowed_agents: set[int] = set()
        self._agent_cpus = scenario.each.scalars.get("cpus", 0)
        # Substitutes for the trace's user names, which may not be valid Unix user names.
        self._users: dict[str, str] = {}
        for number, rows in enumerate(_groups(jobs)):
            self._loop.at(rows[0].submit_s, self._submit, (f"job-{number:07}", rows))
        self._last_submit_s = max(job.submit_s for job in jobs)
        windows = *scenario.reservations, *scenario.maintenance
        self._progress_s = max([self._last_submit_s, *(window.end_s for window in windows)])
        self._idle_s = _IDLE_S + (_WEEK_S if scenario.plan is not None else 0.0)
        longest_s = max(job.duration_s for job in jobs) + (scenario.flags.fair_share_wait_s or 0.0)
        self._futile_s = self._idle_s + _MAX_RESTARTS * longest_s
        self._ended_s = 0.0

    def run(self) -> None:
        """Run until every job has finished, or until the remaining jobs stop making progress."""
        loop = self._loop
        loop.run(self._last_submit_s)
        while self._unfinished and loop.next_s() <= self._give_up_s():
            loop.run(loop.next_s())

    def _give_up_s(self) -> float:
        if self._running:
            return self._progress_s + self._futile_s
        return max(self._progress_s, self._ended_s) + self._idle_s

    def _submit(self, given: tuple[str, list[TraceJob]]) -> None:
        name, rows = given
        submission = self._submissions[name] = _Submission(name)
        self._unfinished.add(submission)
        submission.rows = [row for row in rows for _ in range(row.count)]
        submission.left = len(submission.rows)
        self._cluster.submit(self._job_file(submission))

    def _job_file(self, submission: _Submission) -> dict[str, object]:
        job = submission.rows[0]
        amounts = {name: milli / MILLI for name, milli in job.each.scalars.items()}
        document: dict[str, object] = {
            "name": submission.name,
            "type": "service" if job.service else "batch",
            "command": "true",
            "role": job.role,
            "user": self._users.setdefault(job.owner, f"user{len(self._users)}"),
            "instances": len(submission.rows),
            **{name: amounts.pop(name, 0) for name in _STANDARD},
            "resources": amounts,
        }
        if job.gang:
            document["gang"] = {"same": RACK} if job.same_rack else True
        if job.interactive:
            document["interactive"] = True
        if job.pausable is not None:
            document["pausable"] = job.pausable
        if job.limit_s <= MAX_LIMIT_S and not job.service:
            document["timeout"] = max(job.limit_s, _TOLERANCE_S)
        return document

    def _delete(self, submission: _Submission) -> None:
        submission.is_deleted = True
        self._cluster.delete(submission.name)

    def launched(self, launch: Launch, task: TaskInfo) -> float:
        """Start counting down a new task's run time. Return the time to add to its limit."""
        submission, now_s = self._submissions[task.name], self._loop.now_s
        instance = 0 if submission.rows[0].gang else _instance_of(task)
        row = submission.rows[instance]
        clock = TaskClock(
            self._loop,
            math.inf if row.service else row.duration_s,
            partial(self._finish, launch),
        )
        cpus = row.each.scalars.get("cpus", 0)
        running = _Running(submission, instance, launch.link, clock, cpus, Loans())
        self._running[launch.task_id] = self._agents[launch.link][launch.task_id] = running
        if row.service:
            if not submission.uptimes:
                self._loop.after(row.duration_s, self._end_service, submission)
            submission.uptimes.setdefault(instance, (now_s, 0.0))
        else:
            submission.is_intact = True
        is_borrower = launch.task_id in self._share_cpus(launch.link)
        return row.limit_s * (BORROWER_SLOWDOWN - 1) if is_borrower else 0.0

    def lend(self, task_id: str, seconds: float) -> None:
        """Begin a task's CPU loan, or end the loan if `seconds` is 0."""
        if (running := self._running.get(task_id)) is None:
            return
        if seconds:
            running.submission.lenders += not running.loans.is_active
            running.loans.begin(self._loop.now_s, self._loop.now_s + seconds)
            self._slowed_agents.add(running.link)
        else:
            self._end_loan(running)
        self._share_cpus(running.link)

    def _end_loan(self, running: _Running) -> None:
        if running.loans.is_active:
            running.submission.lenders -= 1
            if not (running.row.gang and running.submission.lenders):
                length_s = running.loans.current_s(self._loop.now_s)
                self.outcome.pauses.append(Pause(running.row, length_s))
            running.loans.end(self._loop.now_s)

    def _share_cpus(self, link: int) -> dict[str, int]:
        """Set the speeds of an agent's tasks, which all use their CPUs fully. See `ceded_cpus`."""
        if link not in self._slowed_agents:
            return {}
        tasks = self._agents[link]
        lenders = {key: each.cpus for key, each in tasks.items() if each.loans.is_active}
        others = ((key, each) for key, each in reversed(tasks.items()) if key not in lenders)
        short = {key: each.cpus for key, each in others if is_short(each.row.limit_s)}
        debt = sum(each.cpus for each in tasks.values()) - self._agent_cpus
        ceded = ceded_cpus(debt, lenders, short)
        for key, each in tasks.items():
            each.clock.set_speed(1 - ceded.get(key, 0) / max(1, each.cpus))
        if not lenders:
            self._slowed_agents.remove(link)
        return ceded

    def _remove(self, task_id: str) -> _Running:
        running = self._running.pop(task_id)
        del self._agents[running.link][task_id]
        running.clock.set_speed(0.0)
        self._end_loan(running)
        self._share_cpus(running.link)
        return running

    def lose(self, link: int) -> None:
        """Stop the tasks of an agent."""
        for task_id in list(self._agents[link]):
            self._stop(task_id)

    def kill(self, task_id: str) -> bool:
        """Stop a task, and record the work that is lost with it."""
        if (running := self._running.get(task_id)) is None:
            return False
        if not running.row.service and running.clock.ran_s >= running.row.duration_s - _TOLERANCE_S:
            return False
        self._stop(task_id)
        return True

    def _stop(self, task_id: str) -> None:
        running = self._remove(task_id)
        submission, row, ran_s = running.submission, running.row, running.clock.ran_s
        self._ended_s = self._loop.now_s
        if row.service:
            first_s, uptime_s = submission.uptimes[running.instance]
            submission.uptimes[running.instance] = first_s, uptime_s + ran_s
        if submission.is_deleted:
            self._record_service(submission)
        elif not row.gang or submission.is_intact:
            submission.is_intact = False
            lost_s = 0.0 if row.service else ran_s
            count = row.count if row.gang else 1
            self.outcome.kills.append(Kill(row, count, lost_s, self._loop.now_s))

    def _finish(self, launch: Launch) -> None:
        running = self._remove(launch.task_id)
        submission, row, clock = running.submission, running.row, running.clock
        self._cluster.finish(launch)
        submission.left -= 1
        if not (row.gang and submission.left):
            count = row.count if row.gang else 1
            self._record(Start(row, count, clock.started_s - row.submit_s, clock.delay_s))
        if not submission.left:
            self._unfinished.remove(submission)
            # Delay the deletion until the job scheduler has seen the task finish. Otherwise the
            # scheduler would try to kill the task.
            self._loop.after(_TOLERANCE_S, self._delete, submission)

    def _end_service(self, submission: _Submission) -> None:
        self._delete(submission)
        self._record_service(submission)

    def _record_service(self, submission: _Submission) -> None:
        """Record the results of a deleted service, once its last instance has stopped."""
        is_running = any(each.submission is submission for each in self._running.values())
        if is_running or submission not in self._unfinished:
            return
        row = submission.rows[0]
        for first_s, uptime_s in submission.uptimes.values():
            self._record(Start(replace(row, duration_s=uptime_s), 1, first_s - row.submit_s))
        self._unfinished.remove(submission)

    def _record(self, start: Start) -> None:
        self.outcome.starts.append(start)
        self._progress_s = max(self._progress_s, self._loop.now_s)
        self._progress(start.count)


def _instance_of(task: TaskInfo) -> int:
    variables = task.command.environment.variables
    return int(next(each.value for each in variables if each.name == "MESOS_PY_INSTANCE"))


def play(
    jobs: Sequence[TraceJob], scenario: Scenario, progress: Callable[[int], None] = lambda _: None
) -> Outcome:
    """Replay jobs until nothing more can run. `progress` receives counts of finished tasks."""
    player = _Player(jobs, scenario, progress)
    # Collect garbage less often, because each full collection traverses the whole trace and its
    # results.
    thresholds = gc.get_threshold()
    gc.set_threshold(*THRESHOLDS)
    try:
        player.run()
    finally:
        gc.set_threshold(*thresholds)
    return player.outcome
