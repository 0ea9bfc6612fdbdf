"""The facade of the scheduler core: timestamped events in, effects out.

The owner calls one method per event, then calls `settle` and performs the effects in order. Late
and duplicate events, and those from unknown executors, are ignored.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from frameworks.rdd.compute.lineage import ShuffleDependency
from frameworks.rdd.core.block_locations import BlockLocations
from frameworks.rdd.core.effects import Effect, Failure, RequestSlots
from frameworks.rdd.core.hand_back import hand_back
from frameworks.rdd.core.jobs import DagScheduler
from frameworks.rdd.core.options import SchedulerOptions
from frameworks.rdd.core.placement import TaskPlacer
from frameworks.rdd.core.runner import TAGS, Job
from frameworks.rdd.core.speculation import Speculator
from frameworks.rdd.core.stages import Plan, missing_shuffles
from frameworks.rdd.core.state import Executor, JobState, Stage, StageSerializer, State
from frameworks.rdd.core.task_results import TaskResultHandler, job_title
from frameworks.rdd.core.view_builders import active_stages, view
from frameworks.rdd.core.views import StageView, View
from frameworks.rdd.protocol.messages import (
    AddFiles,
    CacheUpdate,
    Forget,
    FromExecutor,
    Heartbeat,
    Hello,
    LocateBlocks,
    Locations,
    TaskEnded,
)


class Core:
    """The RDD scheduler's state machine.

    Args:
        pack: Serializes stages that were not serialized at submission.
        elastic: Whether to request executors on demand and release idle ones.
    """

    def __init__(
        self, rules: SchedulerOptions, pack: StageSerializer, *, elastic: bool = False
    ) -> None:
        self.state = State(rules, pack)
        self.where = BlockLocations(self.state.cached, self.state.executors)
        self._elastic = elastic
        self._jobs = DagScheduler(self.state)
        self._results = TaskResultHandler(self.state, self._jobs)
        if not elastic:
            self.state.suitable = frozenset()
        self._placer = TaskPlacer(self.state, self._jobs)
        self._speculator = Speculator(self.state)
        self._files: list[AddFiles] = []
        self._wanted = 0

    # --- Driver requests -------------------------------------------------------------------------

    def missing_shuffles(self, plan: Plan) -> list[tuple[ShuffleDependency, Plan]]:
        """Return the shuffles that `plan` needs and that are neither complete nor running.

        The caller can serialize their map stages for `submit`.
        """
        state = self.state
        return list(
            missing_shuffles(
                plan,
                state.cached,
                lambda each: state.outputs.complete(each) or each in state.by_shuffle,
            )
        )

    def submit(
        self,
        number: int,
        job: Job,
        plan: Plan,
        blob: bytes,
        packed: dict[int, bytes],
        now_s: float,
    ) -> None:
        """Submit a job. Job numbers must increase.

        `plan` and `blob` describe the final stage. `packed` has the serialized map stages by
        shuffle id.
        """
        state = self.state
        state.last_stage += 1
        final = Stage(state.last_stage, plan, tuple(job.splits), function=job.function, blob=blob)
        final.name = " at ".join(each for each in (job.action, job.place) if each)
        new = JobState(
            number=number,
            final=final,
            action=job.action,
            place=job.place,
            group=job.group,
            description=job.description,
            properties=dict(job.properties),
            began_s=now_s,
        )
        self._jobs.submit(new, packed, now_s)

    def cancel(self, number: int, reason: str, now_s: float) -> None:
        """Cancel a job if it is still running."""
        job = self.state.jobs.get(number)
        if job is not None:
            text = f"{job_title(job)} was cancelled: {reason}"
            self._jobs.end(job, Failure(text, cancelled=True), now_s)

    def cancel_group(self, group: str | None, reason: str, now_s: float) -> None:
        """Cancel the jobs of `group`, or all jobs if it is None."""
        for job in list(self.state.jobs.values()):
            if group is None or job.group == group:
                self.cancel(job.number, reason, now_s)

    def cancel_tag(self, tag: str, reason: str, now_s: float) -> None:
        """Cancel the jobs that have `tag`."""
        for job in list(self.state.jobs.values()):
            if tag in job.properties.get(TAGS, "").split(","):
                self.cancel(job.number, reason, now_s)

    def unpersist(self, rdd_id: int) -> None:
        """Remove an RDD's cached partitions, including any that running tasks report later."""
        for executor_id in self.state.cached.unpersist(rdd_id):
            self.state.send(executor_id, Forget(rdds=(rdd_id,)))

    def forget_shuffle(self, shuffle_id: int) -> None:
        """Delete the outputs of an unreferenced shuffle, unless a job still uses its map stage."""
        state = self.state
        if shuffle_id not in state.by_shuffle and state.outputs.forget(shuffle_id):
            for executor_id in state.executors:
                state.send(executor_id, Forget(shuffles=(shuffle_id,)))

    def add_files(self, files: AddFiles) -> None:
        """Send files to all current and future executors."""
        self._files.append(files)
        for blocks in files.files.values():
            for kind, number, _ in blocks:
                self.where.add(kind, number)
        for executor_id in self.state.executors:
            self.state.send(executor_id, files)

    def add_broadcast(self, number: int) -> None:
        self.where.add("broadcast", number)

    def destroy_broadcast(self, number: int) -> None:
        """Remove a broadcast from all executors. Unknown ids are ignored."""
        if self.where.known("broadcast", number):
            self.where.remove("broadcast", number)
            for executor_id in self.state.executors:
                self.state.send(executor_id, Forget(broadcasts=(number,)))

    # --- Backend events --------------------------------------------------------------------------

    def executor_joined(self, hello: Hello, now_s: float) -> None:
        """Register an executor and send it the added files. Idempotent."""
        state = self.state
        if hello.executor_id in state.executors or hello.slots < 1:
            return
        state.join(
            Executor(
                id=hello.executor_id,
                host=hello.host,
                agent_id=hello.agent_id,
                address=hello.block_address,
                slots=hello.slots,
                idle_since_s=now_s,
            )
        )
        for files in self._files:
            state.send(hello.executor_id, files)

    def on_message(self, executor_id: str, message: FromExecutor, now_s: float) -> None:
        state = self.state
        executor = state.executors.get(executor_id)
        if executor is None:
            return
        if isinstance(message, TaskEnded):
            self._results.ended(executor_id, message.task_id, message.outcome, now_s)
        elif isinstance(message, CacheUpdate):
            if unwanted := state.cached.update(executor_id, message.blocks):
                state.send(executor_id, Forget(rdds=tuple(sorted(unwanted))))
        elif isinstance(message, Heartbeat):
            self._on_heartbeat(executor, message, now_s)
        elif isinstance(message, LocateBlocks):
            self.where.has(executor_id, message.has)
            answer = self.where.locate(executor_id, message.wanted)
            state.send(executor_id, Locations(message.number, answer))

    def fetched(self, task_id: int, result: bytes | None, now_s: float) -> None:
        """Handle a completed result fetch. `result` is None if the fetch failed."""
        self._results.fetched(task_id, result, now_s)

    def executor_lost(
        self, executor_id: str, reason: str, now_s: float, *, outputs_lost: bool, blame: bool
    ) -> None:
        state = self.state
        executor = state.executors.get(executor_id)
        changed = state.outputs.remove_executor_outputs(executor_id) if outputs_lost else set()
        if executor is not None:
            state.remove_executor(executor)
            state.cached.lost(executor_id)
            self.where.lost(executor_id)
            state.blame.forget(executor_id)
            self._results.results_lost(executor_id, now_s)
            ended = [state.end(task_id, now_s) for task_id in sorted(executor.running)]
            attempts = [each for each in ended if each is not None]
            if blame:
                description = f"executor {executor_id} on {executor.host} was lost: {reason}"
                self._results.executor_lost(attempts, description, now_s)
            for attempt in attempts:
                self._jobs.requeue(attempt.stage, attempt.index, now_s)
        if changed:
            self._results.outputs_lost(changed, now_s)

    def agent_lost(self, agent_id: str, now_s: float) -> None:
        """Invalidate the map outputs on a lost agent. Its executors are reported separately."""
        if agent_id and (changed := self.state.outputs.remove_agent_outputs(agent_id)):
            self._results.outputs_lost(changed, now_s)

    def executor_leaving(self, executor_id: str) -> None:
        """Stop assigning tasks to an executor, and release it when its tasks have ended."""
        executor = self.state.executors.get(executor_id)
        if executor is not None:
            self.state.set_leaving(executor, True)

    def set_suitable(self, agent_ids: frozenset[str] | None) -> None:
        """Set the agents that are large enough for an executor, or None if they are unknown."""
        self.state.suitable = agent_ids

    def refuse(self, failure: Failure, now_s: float) -> None:
        """Fail all current and future jobs with `failure`."""
        self.state.refused = failure
        for job in list(self.state.jobs.values()):
            self._jobs.end(job, failure, now_s)

    # --- Effects and views -----------------------------------------------------------------------

    def settle(self, now_s: float) -> tuple[Sequence[Effect], float | None]:
        """Schedule tasks; return the pending effects and the next wake-up time, or None."""
        self._results.fetch()
        if self._elastic:
            hand_back(self.state)
        wakes = [self._placer.place(now_s)]
        if (speculation_s := self._speculator.schedule(now_s)) is not None:
            wakes.append(speculation_s)
            wakes.append(self._placer.place(now_s))
        if self._elastic:
            wakes.append(self._autoscale(now_s))
        effects, self.state.effects = self.state.effects, []
        return effects, min((each for each in wakes if each is not None), default=None)

    def active_stages(self) -> tuple[StageView, ...]:
        """Return views of the stages that have running or runnable tasks."""
        return active_stages(self.state)

    def view(self, now_s: float) -> View:
        return view(self.state, now_s)

    @property
    def slots(self) -> int:
        """The total task slots of all registered executors."""
        return self.state.slots

    def _on_heartbeat(self, executor: Executor, beat: Heartbeat, now_s: float) -> None:
        executor.memory_bytes = beat.memory_bytes
        executor.disk_bytes = beat.disk_bytes
        for task_id, elements in beat.running.items():
            attempt = self.state.tasks.get(task_id)
            if attempt is None or attempt.executor is not executor:
                continue
            if elements > attempt.elements:
                attempt.elements = elements
                attempt.progressed_s = now_s

    def _autoscale(self, now_s: float) -> float | None:
        """Report slot demand and release idle executors; return the next idle deadline."""
        state = self.state
        wanted = len(state.tasks) + sum(len(each.pending) for each in state.queued_stages.values())
        if wanted != self._wanted:
            self._wanted = wanted
            state.effects.append(RequestSlots(wanted))
        wake_s: float | None = None
        for executor in self._idle():
            has_cache = state.cached.any_on(executor.id)
            limit_s = state.rules.cached_idle_s if has_cache else state.rules.idle_s
            assert executor.idle_since_s is not None
            until_s = executor.idle_since_s + limit_s
            if until_s <= now_s:
                state.drop(executor, f"idle for {limit_s:g} s")
            elif until_s != float("inf"):
                wake_s = until_s if wake_s is None else min(wake_s, until_s)
        return wake_s

    def _idle(self) -> Iterable[Executor]:
        # Idle executors have free slots, and that list is short under load.
        return [each for each in self.state.free.values() if each.idle_since_s is not None]
