"""Scheduler state: executors, jobs, stages and running task attempts."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from frameworks.common.delay import Delay
from frameworks.common.exclusion import ExclusionList
from frameworks.common.fairness import JobQueue
from frameworks.rdd.compute.lineage import ShuffleDependency
from frameworks.rdd.core.cache_locations import CacheLocations
from frameworks.rdd.core.effects import DropExecutor, Effect, Failure, Send
from frameworks.rdd.core.options import DEFAULT_POOL_OPTIONS, SchedulerOptions
from frameworks.rdd.core.outputs import MapOutputTracker
from frameworks.rdd.core.pending import PendingTasks
from frameworks.rdd.core.stages import Plan
from frameworks.rdd.core.views import JobView, StageView
from frameworks.rdd.protocol.messages import BlockId, FromDriver, Raised
from mesos_py.scheduler.avoidance import (
    Avoidance,
)

# Number of finished jobs and stages retained for display.
MAX_HISTORY: Final = 200

# Serializes a stage from (plan, output shuffle, action function).
StageSerializer = Callable[[Plan, ShuffleDependency | None, Any], bytes]


@dataclass(slots=True, eq=False)
class Executor:
    """A registered executor.

    Attributes:
        running: Ids of the tasks that hold slots, including cancelled ones until they exit.
        defined_stages: Stage key -> the map output epoch when the definition was sent.
        idle_since_s: None while any task is running.
    """

    id: str
    host: str
    agent_id: str
    address: str
    slots: int
    idle_since_s: float | None
    running: set[int] = field(default_factory=set)
    defined_stages: dict[str, int] = field(default_factory=dict)
    leaving: bool = False
    dropped: bool = False
    memory_bytes: int = 0
    disk_bytes: int = 0

    @property
    def free(self) -> int:
        return 0 if self.leaving or self.dropped else self.slots - len(self.running)


@dataclass(slots=True, eq=False)
class TaskHistory:
    """The attempt history of one partition.

    Attributes:
        raised: The first failure.
        others: One line for each later failure that differed.
        unfetched: The number of times that the driver could not fetch the result.
    """

    attempts: int = 0
    failures: int = 0
    failed_on: set[str] = field(default_factory=set)
    raised: Raised | None = None
    where: str = ""
    others: list[str] = field(default_factory=list)
    counted: bool = False
    unfetched: int = 0


@dataclass(slots=True, eq=False)
class Attempt:
    """A running task attempt.

    Attributes:
        epoch: The map output epoch of the shuffle locations that it reads.
        elements: The last reported number of records read.
        progressed_s: When that number last increased.
    """

    task_id: int
    stage: Stage
    index: int
    number: int
    executor: Executor
    stage_attempt: int
    epoch: int
    began_s: float
    progressed_s: float
    elements: int = 0
    cancelled: str = ""


@dataclass(slots=True, eq=False)
class Stage:
    """A shuffle map stage, or the result stage of a job.

    Attributes:
        splits: The partition of each task index.
        jobs: The jobs that need the stage, oldest first.
        unfinished: Task indexes without a result.
        speculatable: Task indexes that need a speculative attempt.
        avoids: Task index -> until when the task avoids the executors on which it failed.
        avoided_agents: Task index -> the agents that the retry of a failed task avoids.
        awaited_shuffles: Shuffles that must complete first.
        attempts: How often the stage was started; part of `key`.
        blamed: Executor id -> the stage attempts that could not fetch its outputs.
        ignore_cache: Require parent shuffles even behind cached RDDs; set after a cache miss.
        all_payloads: Send every payload; set after a task needed an omitted one.
        pool: The unit of fair sharing: a named pool or the stage's first job.
    """

    id: int
    plan: Plan
    splits: Sequence[int]
    shuffle: ShuffleDependency | None = None
    function: Any = None
    blob: bytes | None = None
    name: str = ""
    jobs: list[int] = field(default_factory=list)
    unfinished: set[int] = field(default_factory=set)
    pending: PendingTasks = field(default_factory=PendingTasks)
    running: dict[int, list[Attempt]] = field(default_factory=dict)
    parts: dict[int, TaskHistory] = field(default_factory=dict)
    speculatable: dict[int, None] = field(default_factory=dict)
    avoids: dict[int, float] = field(default_factory=dict)
    avoidance: Avoidance = field(default_factory=Avoidance)
    avoided_agents: dict[int, frozenset[str]] = field(default_factory=dict)
    fetching: set[int] = field(default_factory=set)
    awaited_shuffles: set[int] = field(default_factory=set)
    delay: Delay | None = None
    active: bool = False
    attempts: int = 0
    losses: int = 0
    fetch_failures: int = 0
    blamed: dict[str, set[int]] = field(default_factory=dict)
    ignore_cache: bool = False
    all_payloads: bool = False
    failed_tasks: int = 0
    began_s: float | None = None
    ended_s: float | None = None
    durations: list[tuple[str, float]] = field(default_factory=list)
    records: list[int] = field(default_factory=list)
    properties: dict[str, str] = field(default_factory=dict)
    queue_key: int = 0
    pool: str = ""
    read_bytes: int = 0
    written_bytes: int = 0
    spilled_bytes: int = 0

    @property
    def key(self) -> str:
        return f"{self.id}.{self.attempts}"

    def part(self, index: int) -> TaskHistory:
        found = self.parts.get(index)
        if found is None:
            found = self.parts[index] = TaskHistory()
        return found


@dataclass(frozen=True, slots=True)
class PendingResult:
    """A large task result that the driver has yet to fetch from an executor."""

    stage: Stage
    index: int
    executor_id: str
    address: str
    block: BlockId
    size_bytes: int


@dataclass(slots=True, eq=False)
class JobState:
    """A running job, its stages so far, and the size of its delivered and pending results."""

    number: int
    final: Stage
    action: str
    place: str
    group: str
    description: str
    properties: dict[str, str]
    began_s: float
    stages: dict[int, Stage] = field(default_factory=dict)
    result_bytes: int = 0


class State:
    """All scheduler state and its bookkeeping. Makes no scheduling decisions."""

    def __init__(self, rules: SchedulerOptions, pack: StageSerializer) -> None:
        self.rules = rules
        self.pack = pack
        self.executors: dict[str, Executor] = {}
        # Executors with a free slot, least recently used first.
        self.free: dict[str, Executor] = {}
        # Executors that the master has revoked and that have not been stopped yet.
        self.leaving: dict[str, Executor] = {}
        self.slots = 0
        self.hosts: dict[str, int] = {}
        self.outputs = MapOutputTracker()
        self.cached = CacheLocations()
        self.jobs: dict[int, JobState] = {}
        self.stages: dict[int, Stage] = {}
        self.by_shuffle: dict[int, Stage] = {}
        self.tasks: dict[int, Attempt] = {}
        # Queued and in-flight result fetches by task id.
        self.fetching: dict[int, PendingResult] = {}
        self.unfetched: deque[int] = deque()
        # Includes the fetches of jobs that have since ended.
        self.in_flight: set[int] = set()
        self.stage_order = JobQueue("fair" if rules.fair else "fifo")
        self.queued_stages: dict[int, Stage] = {}
        self.held: dict[str, int] = {}
        self._pools = {pool_key(name): pool for name, pool in rules.pools.items()}
        self.blame = ExclusionList(rules.exclude_failures, rules.exclude_s)
        # The agents that are large enough for an executor, or None if they are unknown.
        self.suitable: frozenset[str] | None = None
        self.effects: list[Effect] = []
        self.ended_jobs: deque[JobView] = deque(maxlen=MAX_HISTORY)
        self.ended_stages: deque[StageView] = deque(maxlen=MAX_HISTORY)
        self.refused: Failure | None = None
        self.last_stage = 0
        self.last_task = 0

    def send(self, executor_id: str, message: FromDriver) -> None:
        self.effects.append(Send(executor_id, message))

    # --- Executor slots --------------------------------------------------------------------------

    def join(self, executor: Executor) -> None:
        self.executors[executor.id] = executor
        self.slots += executor.slots
        self.hosts[executor.host] = self.hosts.get(executor.host, 0) + 1
        self.refresh(executor)

    def remove_executor(self, executor: Executor) -> None:
        del self.executors[executor.id]
        self.free.pop(executor.id, None)
        self.leaving.pop(executor.id, None)
        self.slots -= executor.slots
        self.hosts[executor.host] -= 1
        if not self.hosts[executor.host]:
            del self.hosts[executor.host]

    def set_leaving(self, executor: Executor, leaving: bool) -> None:
        executor.leaving = leaving
        if leaving and not executor.dropped:
            self.leaving[executor.id] = executor
        else:
            self.leaving.pop(executor.id, None)
        self.refresh(executor)

    def drop(self, executor: Executor, reason: str) -> None:
        """Ask the backend to stop an idle executor."""
        executor.dropped = True
        self.leaving.pop(executor.id, None)
        self.refresh(executor)
        self.effects.append(DropExecutor(executor.id, reason))

    def refresh(self, executor: Executor) -> None:
        """Update the free list after an executor's available slots changed."""
        if executor.free > 0:
            self.free.setdefault(executor.id, executor)
        else:
            self.free.pop(executor.id, None)

    def begin(self, attempt: Attempt) -> None:
        """Record a launched attempt and occupy its slot."""
        executor = attempt.executor
        self.tasks[attempt.task_id] = attempt
        attempt.stage.running.setdefault(attempt.index, []).append(attempt)
        executor.running.add(attempt.task_id)
        executor.idle_since_s = None
        # Move the executor to the back to spread tasks.
        self.free.pop(executor.id, None)
        self.refresh(executor)
        self.hold(attempt.stage, 1)

    def end(self, task_id: int, now_s: float) -> Attempt | None:
        """Free a task's slot and return its attempt, or None if the task is unknown."""
        attempt = self.tasks.pop(task_id, None)
        if attempt is None:
            return None
        executor = attempt.executor
        executor.running.discard(task_id)
        if not executor.running:
            executor.idle_since_s = now_s
        if executor.id in self.executors:
            self.refresh(executor)
        running = attempt.stage.running
        running[attempt.index].remove(attempt)
        if not running[attempt.index]:
            del running[attempt.index]
        self.hold(attempt.stage, -1)
        return attempt

    # --- Stage queue -----------------------------------------------------------------------------

    def queue(self, stage: Stage) -> None:
        """Queue a stage for task placement. Idempotent."""
        if stage.queue_key:
            return
        stage.queue_key = stage.jobs[0] << 32 | stage.id
        self.queued_stages[stage.queue_key] = stage
        self._rank_stage(stage)

    def unqueue(self, stage: Stage) -> None:
        if stage.queue_key:
            self.stage_order.remove(stage.queue_key)
            del self.queued_stages[stage.queue_key]
            stage.queue_key = 0

    def reprioritize(self, stage: Stage) -> None:
        """Reposition a queued stage after its jobs changed; the oldest job sets its priority."""
        if stage.queue_key:
            self.unqueue(stage)
            self.queue(stage)

    def hold(self, stage: Stage, change: int) -> None:
        """Add `change` to the slots held by the stage's pool and re-rank the pool's stages."""
        if not self.rules.fair:
            return
        pool = stage.pool
        self.held[pool] = self.held.get(pool, 0) + change
        if not self.held[pool]:
            del self.held[pool]
        for each in self.queued_stages.values():
            if each.pool == pool:
                self.stage_order.remove(each.queue_key)
                self._rank_stage(each)

    def _rank_stage(self, stage: Stage) -> None:
        pool = self._pools.get(stage.pool, DEFAULT_POOL_OPTIONS)
        within = sum(map(len, stage.running.values())) if pool.fair else 0
        self.stage_order.add(
            stage.queue_key, "normal", pool.sort_key(self.held.get(stage.pool, 0)), within
        )


def pool_key(name: str) -> str:
    """Return the `Stage.pool` value of a named pool, which cannot clash with per-job pools."""
    return f"pool {name}"
