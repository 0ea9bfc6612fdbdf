"""A model of executors for the RDD core. Tasks take no time and end when the test says so.

Values are checksums of their inputs. Each source partition has a distinct value, and a narrow node
adds its ID. Partition r of a shuffle is the sum of all maps times r + 1.
"""

from __future__ import annotations

import pickle
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from frameworks.rdd.compute.lineage import (
    Coalesced,
    Mapped,
    Node,
    Shuffled,
    ShuffleDependency,
    Slices,
    Union,
)
from frameworks.rdd.core.effects import (
    DeliverResult,
    DropExecutor,
    Failure,
    FetchResult,
    JobEnded,
    RequestSlots,
    Send,
    UpdateAccumulators,
)
from frameworks.rdd.core.options import SchedulerOptions
from frameworks.rdd.core.runner import Job
from frameworks.rdd.core.scheduler import Core
from frameworks.rdd.core.stages import Plan
from frameworks.rdd.core.task_results import MAX_FETCHES
from frameworks.rdd.protocol.messages import (
    PAYLOAD,
    CacheUpdate,
    CancelTask,
    DefineStage,
    FetchLost,
    Forget,
    Hello,
    Killed,
    MapOutput,
    OmittedPayload,
    Outcome,
    Raised,
    RunTask,
    StageWork,
    Succeeded,
    TaskEnded,
)
from frameworks.rdd.storage import NONE, StorageLevel

# Large enough that tasks omit the payloads of cached partitions.
LARGE = 4100


@dataclass(frozen=True)
class Modulo:
    partitions: int

    def __call__(self, key: Any) -> int:
        return int(key) % self.partitions

    def places(self, keys: Sequence[Any]) -> list[int]:
        return [self(key) for key in keys]


@dataclass
class ModelExecutor:
    """The state of one executor."""

    name: str
    host: str
    slots: int
    stages: dict[str, DefineStage] = field(default_factory=dict)
    running: dict[int, RunTask] = field(default_factory=dict)
    cancelled: dict[int, str] = field(default_factory=dict)
    cache: dict[tuple[int, int], int] = field(default_factory=dict)
    results: set[int] = field(default_factory=set)
    forgotten: set[str] = field(default_factory=set)


class Gone(Exception):
    """A missing input, with the outcome that the task reports."""

    def __init__(self, lost: FetchLost) -> None:
        super().__init__(lost.message)
        self.lost = lost


def _function(split: int, elements: Any) -> Any:
    return split, elements


class World:
    """An RDD core in virtual time. `ended` and `delivered` have the outcomes of jobs."""

    def __init__(self, rules: SchedulerOptions | None = None, *, elastic: bool = False) -> None:
        self.works: dict[bytes, StageWork] = {}
        self.core = Core(rules or SchedulerOptions(), self.pack, elastic=elastic)
        self.now_s = 0.0
        self.wake_s: float | None = None
        self.locations: dict[str, ModelExecutor] = {}
        self.nodes: list[Node] = []
        # path -> value of each partition
        self.files: dict[str, list[int]] = {}
        self.jobs: dict[int, Job] = {}
        self.delivered: dict[int, dict[int, int]] = {}
        self.ended: dict[int, Failure | None] = {}
        self.fetches: dict[int, FetchResult] = {}
        self.big: dict[int, bytes] = {}
        self.added: list[bytes] = []
        self.ran: list[tuple[int, int]] = []
        self.sent: list[Send] = []
        self.defined_stages: list[TaskEnded] = []
        self.wants: list[int] = []
        self.drops: list[str] = []
        self.last_job = 0
        self.last_shuffle = 0
        self.big_results = False

    # ---- Data sets -------------------------------------------------------------------------

    def source(self, partitions: int) -> Node:
        slices = [bytes([split]) * LARGE for split in range(partitions)]
        return self._node(Slices(len(self.nodes), partitions, slices=slices))

    def mapped(self, parent: Node) -> Node:
        return self._node(
            Mapped(
                len(self.nodes), parent.partitions, (parent,), function=lambda _, elements: elements
            )
        )

    def union(self, one: Node, other: Node) -> Node:
        count = one.partitions + other.partitions
        return self._node(Union(len(self.nodes), count, (one, other)))

    def coalesced(self, parent: Node) -> Node:
        groups = [range(parent.partitions)]
        return self._node(Coalesced(len(self.nodes), 1, (parent,), groups=groups))

    def shuffled(self, parent: Node, partitions: int) -> Node:
        self.last_shuffle += 1
        dependency = ShuffleDependency(
            self.last_shuffle, parent, Modulo(partitions), maps=parent.partitions
        )
        return self._node(Shuffled(len(self.nodes), partitions, shuffle=dependency))

    def persist(self, node: Node) -> None:
        node.storage = StorageLevel.MEMORY_ONLY

    def unpersist(self, node: Node) -> None:
        node.storage = NONE
        self.core.unpersist(node.id)
        self.settle()

    def _node(self, node: Node) -> Node:
        self.nodes.append(node)
        return node

    def expected(self, node: Node, split: int) -> int:
        """Return the correct value of a partition."""
        if node.shuffle is not None:
            parent = node.shuffle.parent
            assert parent is not None
            values = [self.expected(parent, each) for each in range(parent.partitions)]
            return sum(values) * (split + 1)
        if not node.parents:
            return 1000 * node.id + split
        return node.id + sum(
            self.expected(node.parents[index], each) for index, each in node.splits(split)
        )

    # ---- Inputs ------------------------------------------------------------------------------

    def pack(self, plan: Plan, shuffle: ShuffleDependency | None, function: Any) -> bytes:
        blob = str(len(self.works)).encode()
        self.works[blob] = StageWork(plan.node, shuffle, function)
        return blob

    def submit(
        self,
        node: Node,
        splits: list[int] | None = None,
        group: str = "",
        properties: dict[str, str] | None = None,
    ) -> int:
        number = self.last_job = self.last_job + 1
        wanted = list(range(node.partitions)) if splits is None else splits
        job = Job(node, _function, wanted, action="count", group=group, properties=properties or {})
        plan = Plan(node)
        packed = {
            shuffle.shuffle_id: self.pack(before, shuffle, None)
            for shuffle, before in self.core.missing_shuffles(plan)
        }
        self.jobs[number] = job
        self.delivered[number] = {}
        blob = self.pack(plan, None, _function)
        self.core.submit(number, job, plan, blob, packed, self.now_s)
        self.settle()
        return number

    def join(self, name: str, host: str = "h1", slots: int = 1) -> ModelExecutor:
        executor = self.locations[name] = ModelExecutor(name, host, slots)
        self.core.executor_joined(
            Hello(name, host, slots, f"{name}:1", (3, 11, 0), f"agent of {host}"), self.now_s
        )
        self.settle()
        return executor

    def lose(self, name: str, *, outputs_lost: bool = False, blame: bool = False) -> None:
        del self.locations[name]
        if outputs_lost:
            self.delete(f"{name}/")
        self.core.executor_lost(
            name, "went away", self.now_s, outputs_lost=outputs_lost, blame=blame
        )
        self.settle()

    def lose_agent(self, host: str) -> None:
        for executor in [each for each in self.locations.values() if each.host == host]:
            self.lose(executor.name)
        for path in [path for path in self.files if path.split("/")[1] == host]:
            del self.files[path]
        self.core.agent_lost(f"agent of {host}", self.now_s)
        self.settle()

    def delete(self, prefix: str) -> None:
        """Delete files without notifying the core."""
        for path in [path for path in self.files if path.startswith(prefix)]:
            del self.files[path]

    def cancel(self, number: int) -> None:
        self.core.cancel(number, "test", self.now_s)
        self.settle()

    def pass_time(self, seconds: float) -> None:
        self.now_s += seconds
        self.settle()

    def evict(self, name: str, block: tuple[int, int], *, notify: bool = True) -> None:
        del self.locations[name].cache[block]
        if not notify:
            return
        self.core.on_message(name, CacheUpdate({("rdd", *block): None}), self.now_s)
        self.settle()

    def fetched(self, task_id: int, *, ok: bool = True) -> None:
        del self.fetches[task_id]
        content = self.big.get(task_id)
        self.core.fetched(task_id, content if ok else None, self.now_s)
        self.settle()

    # ---- Tasks -----------------------------------------------------------------------------

    def running(self) -> list[tuple[str, int]]:
        """Return (executor, task ID) of the running tasks, in order of their start."""
        pairs = [
            (executor.name, task)
            for executor in self.locations.values()
            for task in executor.running
        ]
        return sorted(pairs, key=lambda pair: pair[1])

    def maps(self) -> list[tuple[str, int]]:
        """Return the running map tasks."""
        return [
            (name, task_id)
            for name, task_id in self.running()
            if self._work(self.locations[name], task_id).shuffle is not None
        ]

    def _work(self, executor: ModelExecutor, task_id: int) -> StageWork:
        return self.works[executor.stages[executor.running[task_id].stage_key].blob]

    def finish(self, name: str, task_id: int, outcome: Outcome | None = None) -> Outcome:
        """End a task with `outcome`, by default the one that it computes."""
        executor = self.locations[name]
        task = executor.running.pop(task_id)
        reason = executor.cancelled.pop(task_id, None)
        if outcome is None:
            outcome = Killed(reason) if reason is not None else self._outcome(executor, task)
        self._drop_stages(executor)
        ended = TaskEnded(task_id, outcome)
        self.defined_stages.append(ended)
        self.core.on_message(name, ended, self.now_s)
        self.settle()
        return outcome

    def finish_all(self) -> None:
        """Finish tasks and advance time until nothing is left to run."""
        for _ in range(10_000):
            if self.fetches:
                self.fetched(next(iter(self.fetches)))
            elif running := self.running():
                self.finish(*running[0])
            elif self.core.state.jobs and self.wake_s is not None:
                self.pass_time(max(0.0, self.wake_s - self.now_s))
            else:
                return
        raise AssertionError("the jobs never finish")

    def _outcome(self, executor: ModelExecutor, task: RunTask) -> Outcome:
        stage = executor.stages[task.stage_key]
        work = self.works[stage.blob]
        self.ran.append((work.node.id, task.split))
        try:
            value = self._value(executor, stage, task, work.node, task.split)
        except Gone as gone:
            return gone.lost
        if work.shuffle is None:
            result = str(value).encode()
            sums = f"{task.stage_id}/{task.split}".encode()
            if not self.big_results:
                return Succeeded(result, accumulators=sums)
            self.big[task.task_id] = result
            executor.results.add(task.task_id)
            block = ("result", task.task_id, 0)
            return Succeeded(result_block=block, result_bytes=len(result), accumulators=sums)
        shuffle = work.shuffle
        count = shuffle.partitioner.partitions
        path = f"{executor.name}/{executor.host}/{shuffle.shuffle_id}/{task.split}-{task.task_id}"
        self.files[path] = [value * (each + 1) for each in range(count)]
        return Succeeded(
            output=MapOutput(
                shuffle.shuffle_id, task.split, executor.name, executor.host, path, "",
                bytes(8 * (count + 1)),
            )
        )  # fmt: skip

    def _value(
        self,
        executor: ModelExecutor,
        stage: DefineStage,
        task: RunTask,
        node: Node,
        split: int,
    ) -> int:
        if node.storage and (node.id, split) in executor.cache:
            return executor.cache[node.id, split]
        if node.shuffle is not None:
            value = self._read(stage, node.shuffle, split)
        elif not node.parents:
            payload = pickle.loads(task.payloads)[node.id][split]
            if isinstance(payload, OmittedPayload):
                raise Gone(FetchLost(PAYLOAD, -1, "", "left out"))
            assert payload == bytes([split]) * LARGE
            value = 1000 * node.id + split
        else:
            value = node.id + sum(
                self._value(executor, stage, task, node.parents[index], each)
                for index, each in node.splits(split)
            )
        if node.storage:
            executor.cache[node.id, split] = value
            self.core.on_message(
                executor.name, CacheUpdate({("rdd", node.id, split): (8, True)}), self.now_s
            )
        return value

    def _read(self, stage: DefineStage, shuffle: ShuffleDependency, split: int) -> int:
        outputs = stage.outputs[shuffle.shuffle_id]
        if len(outputs) < shuffle.maps:
            raise Gone(FetchLost(shuffle.shuffle_id, -1, "", "not all outputs are known"))
        for output in outputs:
            if output.path not in self.files:
                lost = (output.shuffle_id, output.map_index, output.executor_id)
                raise Gone(FetchLost(*lost, f"{output.path} is gone"))
        return sum(self.files[output.path][split] for output in outputs)

    # ---- Effects -----------------------------------------------------------------------------

    def settle(self) -> None:
        effects, self.wake_s = self.core.settle(self.now_s)
        for effect in effects:
            if isinstance(effect, Send):
                self._receive(effect)
            elif isinstance(effect, DeliverResult):
                results = self.delivered[effect.job]
                assert effect.index not in results, "a result came twice"
                assert effect.job not in self.ended, "a result came after the end"
                results[effect.index] = int(effect.result)
            elif isinstance(effect, JobEnded):
                assert effect.job not in self.ended, "a job ended twice"
                self.ended[effect.job] = effect.failure
            elif isinstance(effect, FetchResult):
                self.fetches[effect.task_id] = effect
                assert len(self.fetches) <= MAX_FETCHES
            elif isinstance(effect, UpdateAccumulators):
                self.added.append(effect.accumulators)
            elif isinstance(effect, RequestSlots):
                self.wants.append(effect.slots)
            elif isinstance(effect, DropExecutor):
                self._drop(effect)

    def _drop(self, effect: DropExecutor) -> None:
        self.drops.append(effect.executor_id)

    def _receive(self, send: Send) -> None:
        self.sent.append(send)
        executor = self.locations.get(send.executor_id)
        message = send.message
        if executor is None:
            return
        if isinstance(message, DefineStage):
            assert message.key not in executor.stages
            executor.stages[message.key] = message
        elif isinstance(message, RunTask):
            assert message.stage_key in executor.stages, "a task of an undefined stage"
            executor.running[message.task_id] = message
            assert len(executor.running) <= executor.slots, "a slot is used twice"
        elif isinstance(message, CancelTask) and message.task_id in executor.running:
            executor.cancelled[message.task_id] = message.reason
        elif isinstance(message, Forget):
            executor.forgotten.update(message.stages)
            self._drop_stages(executor)
            for rdd_id in message.rdds:
                for block in [block for block in executor.cache if block[0] == rdd_id]:
                    del executor.cache[block]
            executor.results.difference_update(message.results)

    def _drop_stages(self, executor: ModelExecutor) -> None:
        """Drop the forgotten stages that no running task uses."""
        held = {task.stage_key for task in executor.running.values()}
        for key in executor.forgotten - held:
            del executor.stages[key]
        executor.forgotten &= held

    # ---- Queries -----------------------------------------------------------------------------

    def results(self, number: int) -> list[int]:
        found = self.delivered[number]
        return [found[index] for index in sorted(found)]

    def check(self, number: int) -> None:
        """Check that a job succeeded with complete and correct results."""
        job = self.jobs[number]
        assert self.ended[number] is None, self.ended[number]
        expected = [self.expected(job.node, split) for split in job.splits]
        assert self.results(number) == expected

    def check_nothing_left(self) -> None:
        """Check that ended jobs leave no state except shuffle outputs and cached blocks."""
        state = self.core.state
        assert not state.jobs
        assert not state.stages
        assert not state.by_shuffle
        assert not state.tasks
        assert not state.fetching
        assert not state.unfetched
        assert not state.in_flight
        assert not state.queued_stages
        assert not state.stage_order
        assert not state.held
        for executor in state.executors.values():
            assert not executor.running
            assert not executor.defined_stages
        for executor_state in self.locations.values():
            assert not executor_state.results


def raised(kind: str = "ValueError", *, fatal: bool = False) -> Raised:
    return Raised(kind, "bad", f"Traceback of {kind}: bad", pickle.dumps(ValueError("bad")), fatal)
