"""An executor model that checks the RDD core's state and effects against its own."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass

from frameworks.rdd.compute.lineage import Node
from frameworks.rdd.core.effects import DropExecutor, Send
from frameworks.rdd.core.options import SchedulerOptions
from frameworks.rdd.core.state import Attempt, Stage
from frameworks.rdd.protocol.messages import (
    PAYLOAD,
    Died,
    FetchLost,
    Locations,
    MapOutput,
    Outcome,
    Raised,
    RunTask,
    Succeeded,
    TaskEnded,
)
from tests.kit.rdd.world import World


@dataclass(frozen=True)
class _Before:
    """The state before a task ends. `newer` has the outputs created since its inputs were sent."""

    attempt: Attempt
    wanted: bool
    current: bool
    fetch_failures: int
    newer: frozenset[str]


class CheckedWorld(World):
    """A World with invariant checks. Call `compare` after each step."""

    def __init__(self, rules: SchedulerOptions) -> None:
        super().__init__(rules, elastic=True)
        # Losses that the core was not notified of.
        self.secretly_deleted: set[str] = set()
        self.evicted: set[tuple[str, int, int]] = set()
        self.leaving: set[str] = set()
        # By stage and index.
        self.failures: Counter[tuple[int, int]] = Counter()
        self.unfetched: Counter[tuple[int, int]] = Counter()
        # The final stage of each job.
        self.finals: dict[int, int] = {}

    # ---- Steps and their postconditions -----------------------------------------------------

    def submit(
        self,
        node: Node,
        splits: list[int] | None = None,
        group: str = "",
        properties: dict[str, str] | None = None,
    ) -> int:
        number = super().submit(node, splits, group, properties)
        if (job := self.core.state.jobs.get(number)) is not None:
            self.finals[number] = job.final.id
        return number

    def leave(self, name: str) -> None:
        self.leaving.add(name)
        self.core.executor_leaving(name)
        self.settle()

    def delete(self, prefix: str) -> None:
        before = set(self.files)
        super().delete(prefix)
        self.secretly_deleted |= before - set(self.files)

    def evict(self, name: str, block: tuple[int, int], *, notify: bool = True) -> None:
        if not notify:
            self.evicted.add((name, *block))
        super().evict(name, block, notify=notify)

    def lose(self, name: str, *, outputs_lost: bool = False, blame: bool = False) -> None:
        before = self._complete()
        super().lose(name, outputs_lost=outputs_lost, blame=blame)
        self.check_readers(before)

    def lose_agent(self, host: str) -> None:
        before = self._complete()
        super().lose_agent(host)
        self.check_readers(before)
        assert not [each for each in self.outputs() if each.host == host]

    def pretend(self, name: str, task_id: int) -> None:
        """Report a task's end from an executor that does not run it."""
        self.core.on_message(name, TaskEnded(task_id, Succeeded(b"666")), self.now_s)
        self.settle()
        assert task_id in self.core.state.tasks

    def finish(self, name: str, task_id: int, outcome: Outcome | None = None) -> Outcome:
        before = self._missing_parents(task_id)
        outcome = super().finish(name, task_id, outcome)
        if before.wanted:
            self._check_outcome(before, outcome)
        return outcome

    def fetched(self, task_id: int, *, ok: bool = True) -> None:
        coming = self.core.state.fetching.get(task_id)
        wanted = coming is not None and coming.index in coming.stage.unfinished
        super().fetched(task_id, ok=ok)
        if coming is None or ok or not wanted or coming.executor_id not in self.locations:
            return
        key = (coming.stage.id, coming.index)
        self.unfetched[key] += 1
        if self.unfetched[key] >= self.core.state.rules.stage_attempts:
            assert self._is_gone(coming.stage)

    def _check_outcome(self, before: _Before, outcome: Outcome) -> None:
        stage = before.attempt.stage
        rules = self.core.state.rules
        if isinstance(outcome, Raised | Died) and not before.attempt.cancelled:
            key = (stage.id, before.attempt.index)
            self.failures[key] += 1
            fatal = isinstance(outcome, Raised) and outcome.fatal
            assert self._is_gone(stage) or not (
                fatal or self.failures[key] >= rules.max_failures
            ), "a task was retried after its final failure"
        elif isinstance(outcome, FetchLost) and outcome.shuffle_id != PAYLOAD:
            assert self._is_gone(stage) or outcome.executor_id or stage.ignore_cache
            counted = before.fetch_failures + before.current
            assert self._is_gone(stage) or stage.fetch_failures == counted
            assert before.newer <= {each.path for each in self.outputs()}

    def _missing_parents(self, task_id: int) -> _Before:
        state = self.core.state
        attempt = state.tasks[task_id]
        stage = attempt.stage
        newer = {
            made.output.path
            for maps in state.outputs._shuffles.values()
            for made in maps
            if made is not None and made.epoch > attempt.epoch
        }
        return _Before(
            attempt,
            bool(stage.jobs) and attempt.index in stage.unfinished - stage.fetching,
            stage.active and attempt.stage_attempt == stage.attempts,
            stage.fetch_failures,
            frozenset(newer),
        )

    def _is_gone(self, stage: Stage) -> bool:
        return stage.id not in self.core.state.stages

    def _drop(self, effect: DropExecutor) -> None:
        """Let one leaving executor stay if another one on its agent leaves in its place."""
        super()._drop(effect)
        executors = self.core.state.executors
        dropped = executors[effect.executor_id]
        if dropped.leaving or "asked back" not in effect.reason:
            return
        stays = [
            name
            for name in sorted(self.leaving & executors.keys())
            if not executors[name].leaving and executors[name].agent_id == dropped.agent_id
        ]
        assert stays, "dropped, but no executor on its agent is leaving"
        self.leaving.remove(stays[0])

    def _receive(self, send: Send) -> None:
        message, state = send.message, self.core.state
        if isinstance(message, RunTask):
            assert send.executor_id not in self.leaving, "task sent to a leaving executor"
            assert send.executor_id not in self.drops, "task sent to a dropped executor"
            assert not state.blame.excluded(send.executor_id, self.now_s), "executor is excluded"
            beside = [
                executor_state.name
                for executor_state in self.locations.values()
                for task_id, task in executor_state.running.items()
                if (task.stage_id, task.split) == (message.stage_id, message.split)
                and task_id not in executor_state.cancelled
            ]
            assert len(beside) <= state.rules.speculation, "the task is already running"
            assert send.executor_id not in beside, "speculative attempt on the same executor"
        elif isinstance(message, Locations):
            live = {f"{name}:1" for name in self.locations if name != send.executor_id}
            assert {each for found in message.addresses.values() for each in found} <= live
        super()._receive(send)

    # ---- Invariants --------------------------------------------------------------------------

    def compare(self) -> None:
        self._check_attempts()
        self._check_executors()
        self._check_kept()
        self._check_turns()
        self._check_pending()
        self._check_results()
        paths = {each.path for each in self.outputs()}
        assert paths <= self.files.keys() | self.secretly_deleted
        assert len(self.added) == len(set(self.added)), "an accumulator update was applied twice"

    def check_readers(self, before: set[int]) -> None:
        """Check that no task starts with lost input. `before` has the once complete shuffles."""
        outputs, kept = self.core.state.outputs, self.core.state.cached
        lost = before - self._complete()
        for stage in self.core.state.stages.values():
            if stage.active and stage.pending and lost & set(stage.plan.shuffles):
                needed = stage.plan.needed(None if stage.ignore_cache else kept)
                assert all(outputs.complete(each.shuffle_id) for each in needed)

    def check_sums(self, number: int) -> None:
        """Check that the accumulator updates of all the job's result tasks have arrived."""
        if number in self.finals:
            final = self.finals[number]
            found = {each for each in self.added if each.startswith(b"%d/" % final)}
            assert found == {b"%d/%d" % (final, split) for split in self.jobs[number].splits}

    def _check_attempts(self) -> None:
        state = self.core.state
        for attempt in state.tasks.values():
            executor_state = self.locations[attempt.executor.id]
            assert bool(attempt.cancelled) == (attempt.task_id in executor_state.cancelled)
            wanted = attempt.stage.jobs and attempt.index in attempt.stage.unfinished
            assert wanted or attempt.cancelled, "no job needs this running attempt"
            key = f"{attempt.stage.id}.{attempt.stage_attempt}"
            assert attempt.epoch == attempt.executor.defined_stages.get(key, attempt.epoch)

    def _check_executors(self) -> None:
        state = self.core.state
        for name, executor_state in self.locations.items():
            executor = state.executors[name]
            held = {task.stage_key for task in executor_state.running.values()}
            assert set(executor_state.stages) == set(executor.defined_stages) | held
            assert (executor.idle_since_s is None) == bool(executor_state.running)
            assert not (name in self.drops and executor_state.running), (
                "a busy executor was dropped"
            )
        running = sum(len(executor_state.running) for executor_state in self.locations.values())
        waiting = sum(len(each.pending) for each in state.queued_stages.values())
        assert (self.wants or [0])[-1] == running + waiting

    def _check_kept(self) -> None:
        kept = self.core.state.cached
        believed = {
            (name, rdd_id, split)
            for rdd_id, places in kept._locations.items()
            for split, by_name in places.items()
            for name in by_name
        }
        there = {
            (executor_state.name, *block)
            for executor_state in self.locations.values()
            for block in executor_state.cache
        }
        self.evicted -= there
        assert there <= believed <= there | self.evicted

    def _check_turns(self) -> None:
        state = self.core.state
        held = Counter(each.stage.pool for each in state.tasks.values())
        if state.rules.fair:
            assert state.held == held
        shares = held if state.rules.fair else Counter()
        order = sorted(
            state.queued_stages, key=lambda turn: (shares[state.queued_stages[turn].pool], turn)
        )
        assert list(state.stage_order) == order
        for turn, stage in state.queued_stages.items():
            assert turn == stage.queue_key == stage.jobs[0] << 32 | stage.id

    def _check_pending(self) -> None:
        for stage in self.core.state.stages.values():
            waiting = {index for index in range(len(stage.splits)) if index in stage.pending}
            assert waiting <= stage.unfinished - set(stage.running) - stage.fetching

    def _check_results(self) -> None:
        for job in self.core.state.jobs.values():
            delivered = sum(len(str(each)) for each in self.delivered[job.number].values())
            coming = sum(
                each.size_bytes
                for each in self.core.state.fetching.values()
                if each.stage is job.final
            )
            assert job.result_bytes == delivered + coming

    def _complete(self) -> set[int]:
        outputs = self.core.state.outputs
        return {each for each in outputs._shuffles if outputs.complete(each)}

    def outputs(self) -> list[MapOutput]:
        """Return all map outputs that the core considers available."""
        found = self.core.state.outputs
        return [output for shuffle_id in found._shuffles for output in found.available(shuffle_id)]


__all__ = ["CheckedWorld"]
