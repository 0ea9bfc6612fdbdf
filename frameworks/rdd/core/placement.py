"""Task placement with delay scheduling."""

from __future__ import annotations

import functools
from typing import Final

from frameworks.common.delay import Level
from frameworks.rdd.core.effects import Failure, RequestElsewhere
from frameworks.rdd.core.jobs import DagScheduler
from frameworks.rdd.core.pending import Locality
from frameworks.rdd.core.retries import review_retries
from frameworks.rdd.core.stages import Inputs
from frameworks.rdd.core.state import Attempt, Executor, Stage, State
from frameworks.rdd.protocol.messages import DefineStage, RunTask
from mesos_py.scheduler.avoidance import (
    NO_AGENTS,
    REVIEW_S,
)

# The shared delay scheduler uses MapReduce's names for the three levels.
_LOCALITY: Final[dict[Level, Locality]] = {"host": "executor", "rack": "host", "any": "any"}
_LEVEL: Final = {near: level for level, near in _LOCALITY.items()}
_STEPS: Final[tuple[Locality, ...]] = ("executor", "host", "any")


class TaskPlacer:
    """Assigns the tasks of queued stages to free executor slots."""

    def __init__(self, state: State, jobs: DagScheduler) -> None:
        self._state = state
        self._jobs = jobs
        self._elsewhere = NO_AGENTS

    def place(self, now_s: float) -> float | None:
        """Launch as many tasks as possible; return when the next wait expires, or None."""
        state = self._state
        self._expire_exclusions(now_s)
        wake_s = self._exclusion_ends_s() if state.queued_stages else None
        if (elsewhere := review_retries(state, now_s)) != self._elsewhere:
            self._elsewhere = elsewhere
            state.effects.append(RequestElsewhere(elsewhere))
        passed: set[int] = set()
        while state.free:
            turn = next((each for each in state.stage_order if each not in passed), None)
            if turn is None:
                break
            stage = state.queued_stages[turn]
            if not stage.pending and not stage.speculatable:
                state.unqueue(stage)
            elif not self._launch_one(stage, now_s):
                passed.add(turn)
                for until_s in (self._locality_deadline(stage, now_s), *stage.avoids.values()):
                    if until_s is not None and until_s > now_s:
                        wake_s = until_s if wake_s is None else min(wake_s, until_s)
        if any(any(each.avoided_agents.values()) for each in state.queued_stages.values()):
            wake_s = now_s + REVIEW_S if wake_s is None else min(wake_s, now_s + REVIEW_S)
        return wake_s

    def _launch_one(self, stage: Stage, now_s: float) -> bool:
        """Launch one task of `stage`; return False if none can be placed."""
        state = self._state
        assert stage.delay is not None
        executors = [each for each in state.free.values() if self._usable(each, now_s)]
        within = self._allowed_locality(stage, now_s)
        for step in _STEPS:
            for executor in executors:
                found = stage.pending.take(
                    executor.id,
                    executor.host,
                    step,
                    functools.partial(self._avoids, stage, executor, now_s),
                )
                if found is not None:
                    index, near = found
                    stage.delay.launched(_LEVEL[near])
                    self._start(stage, index, executor, now_s)
                    return True
            if step == within:
                break
        return self._launch_speculative(stage, executors, now_s)

    def _allowed_locality(self, stage: Stage, now_s: float) -> Locality:
        assert stage.delay is not None
        within = _LOCALITY[stage.delay.allowed(now_s)]
        if within == "any":
            return within
        # Do not wait for executors that are gone or unusable.
        usable = {
            each.id: each.host
            for each in self._state.executors.values()
            if not each.leaving and not each.dropped and self._usable(each, now_s)
        }
        on_executors, on_hosts = stage.pending.has_preferences(usable, set(usable.values()))
        if on_executors:
            return within
        return "host" if on_hosts else "any"

    def _locality_deadline(self, stage: Stage, now_s: float) -> float | None:
        assert stage.delay is not None
        if not stage.pending or self._allowed_locality(stage, now_s) == "any":
            return None
        wait_s = stage.delay.skipped(now_s)
        return now_s + wait_s if wait_s > 0 else None

    def _launch_speculative(self, stage: Stage, executors: list[Executor], now_s: float) -> bool:
        for index in list(stage.speculatable):
            running = stage.running.get(index)
            if index not in stage.unfinished or not running or len(running) > 1:
                del stage.speculatable[index]
                continue
            elsewhere = [each for each in executors if each.host != running[0].executor.host] or [
                each for each in executors if each is not running[0].executor
            ]
            if elsewhere:
                del stage.speculatable[index]
                self._start(stage, index, elsewhere[0], now_s)
                return True
        return False

    def _start(self, stage: Stage, index: int, executor: Executor, now_s: float) -> None:
        state = self._state
        part = stage.part(index)
        number = part.attempts
        part.attempts += 1
        split = stage.splits[index]
        try:
            inputs = stage.plan.inputs(split)
            payloads = inputs.packed(
                whole=stage.all_payloads or not self._caches_inputs(executor, inputs)
            )
        except Exception as error:
            detail = f"{type(error).__name__}: {error}"
            text = f"stage {stage.id}: the input of partition {split} cannot be sent: {detail}"
            self._jobs.fail_stage(stage, Failure(text), now_s)
            return
        stage.avoids.pop(index, None)
        key = stage.key
        if key not in executor.defined_stages:
            executor.defined_stages[key] = state.outputs.epoch
            outputs = {each: state.outputs.available(each) for each in stage.plan.shuffles}
            state.send(executor.id, DefineStage(key, stage.blob or b"", outputs))
        state.last_task += 1
        task_id = state.last_task
        epoch = executor.defined_stages[key]
        state.begin(
            Attempt(task_id, stage, index, number, executor, stage.attempts, epoch, now_s, now_s)
        )
        state.send(
            executor.id,
            RunTask(task_id, key, stage.id, split, number, payloads, stage.properties),
        )

    def _caches_inputs(self, executor: Executor, inputs: Inputs) -> bool:
        """Return whether `executor` caches all of a task's persisted inputs."""
        cached = self._state.cached
        return all(
            executor.id in cached.locations(rdd_id, split) for rdd_id, split in inputs.cached
        )

    def _usable(self, executor: Executor, now_s: float) -> bool:
        return not self._state.blame or not self._state.blame.excluded(executor.id, now_s)

    def _expire_exclusions(self, now_s: float) -> None:
        """Expire exclusions, and lift them all if every executor is excluded."""
        blame = self._state.blame
        if not blame:
            return
        blame.expire(now_s)
        usable = [
            each.id
            for each in self._state.executors.values()
            if not each.leaving and not each.dropped
        ]
        if usable and all(blame.excluded(each, now_s) for each in usable):
            blame.lift(usable)

    def _exclusion_ends_s(self) -> float | None:
        blame = self._state.blame
        if not blame:
            return None
        ends = (blame.until_s(each) for each in self._state.executors)
        return min((until_s for until_s in ends if until_s > 0), default=None)

    def _avoids(self, stage: Stage, executor: Executor, now_s: float, index: int) -> bool:
        """Return whether a retry skips `executor` because of a failure on it or on its agent."""
        avoided = stage.avoided_agents.get(index, NO_AGENTS)
        if executor.agent_id in avoided:
            return True
        if stage.avoids.get(index, now_s) <= now_s:
            return False
        part = stage.parts[index]
        if executor.id not in part.failed_on:
            return False
        state = self._state
        return any(
            each.id not in part.failed_on
            and each.agent_id not in avoided
            and not each.leaving
            and not each.dropped
            and self._usable(each, now_s)
            for each in state.executors.values()
        )
