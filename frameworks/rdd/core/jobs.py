"""DAG scheduling: stage dependencies, submission and completion."""

from __future__ import annotations

from collections.abc import Iterable

from frameworks.common.delay import Delay
from frameworks.rdd.compute.lineage import ShuffleDependency
from frameworks.rdd.core.effects import Failure, JobEnded
from frameworks.rdd.core.stages import Inputs, Plan
from frameworks.rdd.core.state import JobState, Stage, State, pool_key
from frameworks.rdd.core.view_builders import job_view, stage_view
from frameworks.rdd.core.views import JobStatus, StageStatus
from frameworks.rdd.protocol.messages import CancelTask, Forget
from mesos_py.errors import MesosPyError, shortened

# Shuffle locality is computed only up to this many (map, reduce) pairs.
MAX_LOCALITY_PAIRS = 100_000
# The job property that selects a pool. Unless the default pool is configured, each job in it gets
# the share of a whole pool.
POOL = "spark.scheduler.pool"
DEFAULT_POOL = "default"
# A host is preferred if it has this fraction of a reduce partition's input.
HOST_SHARE = 0.2


class DagScheduler:
    """Advances jobs through their stages and queues runnable stages for placement."""

    def __init__(self, state: State) -> None:
        self._state = state

    # --- Jobs ------------------------------------------------------------------------------------

    def submit(self, job: JobState, packed: dict[int, bytes], now_s: float) -> None:
        """Start a job. `packed` has its serialized map stages by shuffle id."""
        state = self._state
        final = job.final
        final.jobs = [job.number]
        final.unfinished = set(range(len(final.splits)))
        state.jobs[job.number] = job
        state.stages[final.id] = final
        job.stages[final.id] = final
        self._enter_pool(final, job)
        if state.refused is not None:
            self.end(job, state.refused, now_s)
        elif not final.unfinished:
            self._done(final, now_s)
        else:
            self.schedule(final, now_s, packed)

    def end(self, job: JobState, failure: Failure | None, now_s: float) -> None:
        """Finish a job and remove the stages that no other job needs. Idempotent."""
        state = self._state
        if state.jobs.pop(job.number, None) is None:
            return
        status: JobStatus = "SUCCEEDED" if failure is None else "FAILED"
        state.ended_jobs.append(job_view(job, status, now_s, failure.text if failure else ""))
        reason = "job has ended" if failure is None else shortened(failure.text, 200)
        for stage in list(job.stages.values()):
            if stage.jobs == [job.number]:
                self._remove_stage(stage, reason, now_s)
            stage.jobs.remove(job.number)
            if stage.jobs:
                state.reprioritize(stage)
        state.effects.append(JobEnded(job.number, failure))

    def fail_stage(self, stage: Stage, failure: Failure, now_s: float) -> None:
        """Fail all jobs that depend on `stage`."""
        for number in list(stage.jobs):
            if (job := self._state.jobs.get(number)) is not None:
                self.end(job, failure, now_s)

    # --- Stages ----------------------------------------------------------------------------------

    def schedule(self, stage: Stage, now_s: float, packed: dict[int, bytes] | None = None) -> None:
        """Start `stage`, or its missing ancestors. Call on submission and when its inputs
        change.
        """
        stack = [stage]
        while stack:
            stage = stack.pop()
            if not stage.unfinished or not stage.jobs:
                continue
            before = self._missing_parents(stage, packed or {})
            stage.awaited_shuffles = {each.shuffle.shuffle_id for each in before if each.shuffle}
            if stage.awaited_shuffles:
                stage.active = False
                self._state.unqueue(stage)
                stack.extend(each for each in before if self._join(each, stage, now_s))
            elif not stage.active:
                self._start(stage, now_s)

    def _missing_parents(self, stage: Stage, packed: dict[int, bytes]) -> list[Stage]:
        """Return the parent stages that must finish before `stage` can start."""
        state = self._state
        found = []
        for shuffle in stage.plan.needed(None if stage.ignore_cache else state.cached):
            assert shuffle.parent is not None
            state.outputs.open(shuffle.shuffle_id, shuffle.parent.partitions)
            if not state.outputs.complete(shuffle.shuffle_id):
                found.append(self._map_stage(shuffle, packed))
        return found

    def _map_stage(self, shuffle: ShuffleDependency, packed: dict[int, bytes]) -> Stage:
        state = self._state
        stage = state.by_shuffle.get(shuffle.shuffle_id)
        if stage is None:
            assert shuffle.parent is not None
            plan = Plan(shuffle.parent)
            state.last_stage += 1
            splits = range(shuffle.parent.partitions)
            stage = Stage(state.last_stage, plan, splits, shuffle=shuffle)
            stage.blob = packed.get(shuffle.shuffle_id)
            stage.name = plan.node.name or plan.node.place
            state.by_shuffle[shuffle.shuffle_id] = stage
            state.stages[stage.id] = stage
        return stage

    def _join(self, before: Stage, stage: Stage, now_s: float) -> bool:
        """Add the jobs of `stage` to a parent stage; return whether the parent needs scheduling."""
        state = self._state
        new_jobs = [number for number in stage.jobs if number not in before.jobs]
        for number in new_jobs:
            job = state.jobs[number]
            job.stages[before.id] = before
            self._enter_pool(before, job)
        before.jobs = sorted([*before.jobs, *new_jobs])
        state.reprioritize(before)
        assert before.shuffle is not None
        if not before.unfinished:
            before.unfinished = set(state.outputs.missing(before.shuffle.shuffle_id))
            before.ended_s = None
            before.active = False
            return True
        return bool(new_jobs)

    def _enter_pool(self, stage: Stage, job: JobState) -> None:
        if not stage.pool:
            stage.properties = job.properties
            name = job.properties.get(POOL) or DEFAULT_POOL
            single = name == DEFAULT_POOL and name not in self._state.rules.pools
            stage.pool = f"job {job.number}" if single else pool_key(name)

    def _start(self, stage: Stage, now_s: float) -> None:
        """Start a new attempt of a stage whose inputs are all available."""
        state = self._state
        try:
            if stage.blob is None:
                stage.blob = state.pack(stage.plan, stage.shuffle, stage.function)
            stage.active = True
            stage.attempts += 1
            stage.losses = state.outputs.losses
            stage.began_s = now_s if stage.began_s is None else stage.began_s
            state.cached.persist(stage.plan.persisted_now())
            stage.pending.clear()
            for index in sorted(stage.unfinished):
                if index not in stage.running and index not in stage.fetching:
                    self._add_pending(stage, index)
        except Exception as error:
            # Nodes run user code, and its errors must not affect other jobs.
            detail = "" if isinstance(error, MesosPyError) else f"{type(error).__name__}: "
            self.fail_stage(stage, Failure(f"{detail}{error}"), now_s)
            return
        rules = state.rules
        executors, hosts = stage.pending.has_preferences(state.executors, state.hosts)
        stage.delay = Delay(
            rules.wait_executor_s if executors else 0.0, rules.wait_host_s if hosts else 0.0
        )
        state.queue(stage)

    def requeue(self, stage: Stage, index: int, now_s: float) -> None:
        """Queue a task for another attempt, unless it is finished, running or being fetched."""
        if index not in stage.unfinished or index in stage.running or index in stage.fetching:
            return
        if stage.active and stage.jobs:
            # Retry first, so that a persistent failure ends the job early.
            self._add_pending(stage, index, first=True)
            self._state.queue(stage)
            if stage.losses != self._state.outputs.losses:
                stage.losses = self._state.outputs.losses
                self.schedule(stage, now_s)

    def _add_pending(self, stage: Stage, index: int, first: bool = False) -> None:
        executors: Iterable[str] = ()
        hosts: Iterable[str] = ()
        # Skip the lineage walk when possible: a stage can have 100,000 partitions.
        reads = self._uses_shuffle_locality(stage)
        if reads or stage.plan.has_locality:
            executors, hosts = self._preferred_locations(
                stage.plan.inputs(stage.splits[index]), reads
            )
        stage.pending.add(index, executors, hosts, first=first)

    def _uses_shuffle_locality(self, stage: Stage) -> bool:
        """Return whether shuffle locality is useful and cheap enough to compute for `stage`."""
        state = self._state
        if len(state.hosts) < 2:
            return False
        maps = sum(map(state.outputs.maps, stage.plan.shuffles))
        return 0 < maps * len(stage.splits) <= MAX_LOCALITY_PAIRS

    def _preferred_locations(
        self, inputs: Inputs, reads: bool
    ) -> tuple[Iterable[str], Iterable[str]]:
        """Return a task's preferred (executors, hosts), by cached data, then files, then
        shuffles.
        """
        state = self._state
        by_executor: dict[str, int] = {}
        for rdd_id, split in inputs.cached:
            for executor_id, (size, _) in state.cached.locations(rdd_id, split).items():
                if executor_id in state.executors:
                    by_executor[executor_id] = by_executor.get(executor_id, 0) + size + 1
        if by_executor:
            limit = max(by_executor.values())
            executors = [each for each, size in by_executor.items() if size == limit]
            return executors, {state.executors[each].host for each in executors}
        hosts = dict.fromkeys(inputs.hosts)
        if reads and not hosts:
            for shuffle_id, split in inputs.reads:
                hosts.update(dict.fromkeys(state.outputs.hosts(shuffle_id, split, HOST_SHARE)))
        return (), hosts

    # --- Completion ------------------------------------------------------------------------------

    def partition_done(self, stage: Stage, index: int, now_s: float) -> None:
        """Mark a partition as finished and cancel its other attempts."""
        stage.unfinished.discard(index)
        stage.pending.remove(index)
        stage.speculatable.pop(index, None)
        self._cancel(stage, "another attempt finished first", index)
        if not stage.unfinished:
            self._done(stage, now_s)

    def _done(self, stage: Stage, now_s: float) -> None:
        state = self._state
        stage.ended_s = now_s
        stage.fetch_failures = 0
        stage.blamed.clear()
        stage.active = False
        self._clear(stage)
        if stage.shuffle is None:
            for number in list(stage.jobs):
                self.end(state.jobs[number], None, now_s)
            return
        shuffle_id = stage.shuffle.shuffle_id
        for other in list(state.stages.values()):
            if shuffle_id in other.awaited_shuffles:
                other.awaited_shuffles.discard(shuffle_id)
                if not other.awaited_shuffles:
                    self.schedule(other, now_s)

    def _remove_stage(self, stage: Stage, reason: str, now_s: float) -> None:
        """Remove a stage that no job needs and cancel its tasks."""
        state = self._state
        del state.stages[stage.id]
        if stage.shuffle is not None:
            del state.by_shuffle[stage.shuffle.shuffle_id]
        for index in list(stage.running):
            self._cancel(stage, reason, index)
        for task_id in [each for each, of in state.fetching.items() if of.stage is stage]:
            pending = state.fetching.pop(task_id)
            state.send(pending.executor_id, Forget(results=(task_id,)))
        self._clear(stage)
        ended: StageStatus = "COMPLETE" if stage.ended_s is not None else "FAILED"
        if stage.attempts:
            state.ended_stages.append(stage_view(stage, ended, now_s))
        stage.unfinished.clear()

    def _clear(self, stage: Stage) -> None:
        """Drop a stage's queued tasks and tell executors to forget its definition."""
        state = self._state
        state.unqueue(stage)
        stage.pending.clear()
        stage.speculatable.clear()
        stage.avoids.clear()
        prefix = f"{stage.id}."
        for executor in state.executors.values():
            keys = tuple(key for key in executor.defined_stages if key.startswith(prefix))
            if keys:
                for key in keys:
                    del executor.defined_stages[key]
                state.send(executor.id, Forget(stages=keys))

    def _cancel(self, stage: Stage, reason: str, index: int) -> None:
        for attempt in stage.running.get(index, ()):
            if not attempt.cancelled:
                attempt.cancelled = reason
                self._state.send(attempt.executor.id, CancelTask(attempt.task_id, reason))
