"""Handling of task results, task failures and fetch failures."""

from __future__ import annotations

from collections.abc import Iterable

from frameworks.rdd.core.effects import DeliverResult, Failure, FetchResult, UpdateAccumulators
from frameworks.rdd.core.jobs import DagScheduler
from frameworks.rdd.core.state import (
    Attempt,
    Executor,
    JobState,
    PendingResult,
    Stage,
    State,
    TaskHistory,
)
from frameworks.rdd.protocol.messages import (
    PAYLOAD,
    BlockId,
    Died,
    FetchLost,
    Forget,
    Killed,
    Outcome,
    Raised,
    Succeeded,
)
from mesos_py.errors import shortened
from mesos_py.scheduler.avoidance import (
    NO_AGENTS,
)

# Maximum number of additional failures listed in an error.
MAX_LISTED_FAILURES = 8
# How long a retry avoids the executors on which the task has failed. This timeout applies to
# executors whose agents are not already excluded by `Stage.avoided_agents`.
AVOID_S = 3.0
# More concurrent fetches use driver memory without improving throughput.
MAX_FETCHES = 8


class TaskResultHandler:
    """Applies task outcomes to the state, and completes, retries or fails their stages."""

    def __init__(self, state: State, jobs: DagScheduler) -> None:
        self._state = state
        self._jobs = jobs

    def ended(self, executor_id: str, task_id: int, outcome: Outcome, now_s: float) -> None:
        """Handle a task's outcome. Ignores unknown tasks and reports from the wrong executor."""
        state = self._state
        known = state.tasks.get(task_id)
        if known is None or known.executor.id != executor_id:
            return
        attempt = state.end(task_id, now_s)
        assert attempt is not None
        stage, index = attempt.stage, attempt.index
        if not stage.jobs or index not in stage.unfinished or index in stage.fetching:
            self._discard_result(attempt, outcome)
        elif isinstance(outcome, Succeeded):
            self._succeeded(attempt, outcome, now_s)
        elif isinstance(outcome, FetchLost):
            self._fetch_lost(attempt, outcome, now_s)
        elif isinstance(outcome, Raised):
            self._failed(attempt, outcome, now_s)
        elif isinstance(outcome, Died):
            self._failed(attempt, Raised("WorkerDied", outcome.message, ""), now_s)
        elif attempt.cancelled:
            self._jobs.requeue(stage, index, now_s)
        else:
            self._failed(attempt, _killed(outcome), now_s)

    def fetched(self, task_id: int, result: bytes | None, now_s: float) -> None:
        """Deliver a fetched large result, or rerun its task if `result` is None."""
        state = self._state
        state.in_flight.discard(task_id)
        found = state.fetching.pop(task_id, None)
        if found is None:
            return
        stage, index = found.stage, found.index
        stage.fetching.discard(index)
        state.jobs[stage.jobs[0]].result_bytes -= found.size_bytes
        state.send(found.executor_id, Forget(results=(task_id,)))
        if index not in stage.unfinished:
            return
        if result is None:
            self._not_fetched(stage, index, found.executor_id, now_s)
        else:
            self._result(stage, index, result, now_s)

    def fetch(self) -> None:
        """Start queued result fetches, oldest first, up to the concurrency limit."""
        state = self._state
        while state.unfetched and len(state.in_flight) < MAX_FETCHES:
            task_id = state.unfetched.popleft()
            if (pending := state.fetching.get(task_id)) is not None:
                state.in_flight.add(task_id)
                state.effects.append(FetchResult(task_id, pending.address, pending.block))

    def results_lost(self, executor_id: str, now_s: float) -> None:
        """Fail the queued result fetches of a lost executor."""
        state = self._state
        for task_id, pending in list(state.fetching.items()):
            if pending.executor_id == executor_id and task_id not in state.in_flight:
                self.fetched(task_id, None, now_s)

    def executor_lost(self, attempts: Iterable[Attempt], reason: str, now_s: float) -> None:
        """Count a failure for each attempt that may have caused its executor's loss."""
        for attempt in attempts:
            stage = attempt.stage
            if stage.jobs and attempt.index in stage.unfinished and not attempt.cancelled:
                self._failed(attempt, Raised("ExecutorLost", reason, ""), now_s)

    def outputs_lost(self, shuffles: Iterable[int], now_s: float) -> None:
        """Reschedule the lost map outputs of `shuffles` that a stage still needs."""
        state = self._state
        changed = set(shuffles)
        for shuffle_id in changed:
            stage = state.by_shuffle.get(shuffle_id)
            # A completed map stage is reopened only when a child stage needs it.
            if stage is not None and stage.unfinished:
                for index in state.outputs.missing(shuffle_id):
                    if index not in stage.unfinished:
                        stage.unfinished.add(index)
                        self._jobs.requeue(stage, index, now_s)
        for stage in list(state.stages.values()):
            if stage.active and stage.pending and not changed.isdisjoint(stage.plan.shuffles):
                self._jobs.schedule(stage, now_s)

    # --- Outcomes --------------------------------------------------------------------------------

    def _discard_result(self, attempt: Attempt, outcome: Outcome) -> None:
        if isinstance(outcome, Succeeded) and outcome.result_block is not None:
            self._state.send(attempt.executor.id, Forget(results=(attempt.task_id,)))

    def _succeeded(self, attempt: Attempt, outcome: Succeeded, now_s: float) -> None:
        state = self._state
        stage, index = attempt.stage, attempt.index
        self._record_executor_failures(stage.parts[index], attempt.executor.id, now_s)
        stage.avoidance.succeeded(index, attempt.executor.agent_id)
        stage.durations.append((attempt.executor.id, now_s - attempt.began_s))
        stage.records.append(outcome.metrics.records)
        stage.read_bytes += outcome.metrics.read_bytes
        stage.written_bytes += outcome.metrics.written_bytes
        stage.spilled_bytes += outcome.metrics.spilled_bytes
        if stage.shuffle is not None:
            output = outcome.output
            if output is None or output.shuffle_id != stage.shuffle.shuffle_id:
                detail = Raised("InternalError", "the task produced no shuffle output", "")
                self._failed(attempt, detail, now_s)
                return
            self._emit_accumulators(stage, index, outcome)
            state.outputs.put(output, attempt.executor.agent_id)
            self._jobs.partition_done(stage, index, now_s)
        elif outcome.result_block is not None:
            self._emit_accumulators(stage, index, outcome)
            self._big_result(attempt, outcome.result_block, outcome.result_bytes, now_s)
        else:
            self._emit_accumulators(stage, index, outcome)
            self._result(stage, index, outcome.result or b"", now_s)

    def _record_executor_failures(self, part: TaskHistory, here: str, now_s: float) -> None:
        """Count a task's earlier failures against their executors, since it succeeded elsewhere."""
        state = self._state
        for executor_id in part.failed_on - {here}:
            if state.rules.exclude_failures and executor_id in state.executors:
                state.blame.failed(executor_id, now_s)
        part.failed_on.clear()

    def _emit_accumulators(self, stage: Stage, index: int, outcome: Succeeded) -> None:
        """Emit a task's accumulator updates, at most once per partition."""
        part = stage.part(index)
        if outcome.accumulators and not part.counted:
            part.counted = True
            self._state.effects.append(UpdateAccumulators(stage.jobs[0], outcome.accumulators))

    def _big_result(self, attempt: Attempt, block: BlockId, size_bytes: int, now_s: float) -> None:
        """Queue a large result for fetching, or discard it if it exceeds the job's limit."""
        state = self._state
        stage, executor = attempt.stage, attempt.executor
        if not self._charge_result(stage, size_bytes, now_s):
            state.send(executor.id, Forget(results=(attempt.task_id,)))
            return
        stage.fetching.add(attempt.index)
        state.fetching[attempt.task_id] = PendingResult(
            stage, attempt.index, executor.id, executor.address, block, size_bytes
        )
        state.unfetched.append(attempt.task_id)

    def _result(self, stage: Stage, index: int, result: bytes, now_s: float) -> None:
        if self._charge_result(stage, len(result), now_s):
            self._state.effects.append(DeliverResult(stage.jobs[0], index, result))
            self._jobs.partition_done(stage, index, now_s)

    def _charge_result(self, stage: Stage, size_bytes: int, now_s: float) -> bool:
        """Add a result to its job's total. Over the limit, fail the job and return False."""
        job = self._state.jobs[stage.jobs[0]]
        job.result_bytes += size_bytes
        limit = self._state.rules.max_result_bytes
        if not limit or job.result_bytes <= limit:
            return True
        # Includes this result.
        ended = len(stage.splits) - len(stage.unfinished) + len(stage.fetching) + 1
        text = (
            f"{job_title(job)} failed: "
            f"the results of {ended} of its {len(stage.splits)} partitions "
            f"have {job.result_bytes} bytes, more than spark.driver.maxResultSize ({limit} bytes)"
        )
        self._jobs.end(job, Failure(text), now_s)
        return False

    def _not_fetched(self, stage: Stage, index: int, executor_id: str, now_s: float) -> None:
        """Rerun a task whose result could not be fetched, preferably on another executor.

        Retries are limited while the executor is alive: a driver that cannot reach its executors
        would otherwise loop forever.
        """
        state = self._state
        part = stage.part(index)
        executor = state.executors.get(executor_id)
        if executor is not None:
            part.unfetched += 1
            part.failed_on.add(executor_id)
            _avoid(stage, index, executor, now_s)
            if part.unfetched >= state.rules.stage_attempts:
                failure = _unfetched_failure(state, stage, index, executor)
                self._jobs.fail_stage(stage, failure, now_s)
                return
        self._jobs.requeue(stage, index, now_s)

    def _failed(self, attempt: Attempt, raised: Raised, now_s: float) -> None:
        state = self._state
        stage, index = attempt.stage, attempt.index
        if attempt.cancelled:
            self._jobs.requeue(stage, index, now_s)
            return
        executor = attempt.executor
        stage.failed_tasks += 1
        part = stage.part(index)
        part.failures += 1
        part.failed_on.add(executor.id)
        if part.raised is None:
            part.raised = raised
            part.where = f"executor {executor.id} on {executor.host}"
        elif len(part.others) < MAX_LISTED_FAILURES and not _same_error(raised, part.raised):
            detail = shortened(" ".join(f"{raised.kind}: {raised.message}".split()), 200)
            part.others.append(f"attempt {attempt.number} on {executor.host}: {detail}")
        if raised.fatal or part.failures >= state.rules.max_failures:
            failure = task_failure(state, stage, index, part)
            self._jobs.fail_stage(stage, failure, now_s)
        else:
            _avoid(stage, index, executor, now_s)
            self._jobs.requeue(stage, index, now_s)

    def _fetch_lost(self, attempt: Attempt, lost: FetchLost, now_s: float) -> None:
        """Handle a shuffle fetch failure by recomputing map outputs.

        Repeated failures against one executor escalate from one map, to the executor's outputs, to
        its whole host.
        """
        state = self._state
        stage, index = attempt.stage, attempt.index
        if lost.shuffle_id == PAYLOAD:
            stage.all_payloads = True
            self._jobs.requeue(stage, index, now_s)
            return
        outputs = state.outputs
        current = stage.active and attempt.stage_attempt == stage.attempts
        if not lost.executor_id or not outputs.known(lost.shuffle_id):
            # The shuffle was skipped because of a cached partition that has since been lost.
            stage.ignore_cache = True
            changed = {lost.shuffle_id}
        else:
            changed = self._invalidate(attempt, lost)
        if current:
            stage.fetch_failures += 1
            if stage.fetch_failures >= state.rules.stage_attempts:
                self._jobs.fail_stage(stage, _fetch_failure(state, stage, lost), now_s)
                return
            # Start a new stage attempt in any case: executors have stale output locations.
            stage.active = False
            state.unqueue(stage)
        self.outputs_lost(changed, now_s)
        if stage.active:
            self._jobs.requeue(stage, index, now_s)
        else:
            self._jobs.schedule(stage, now_s)

    def _invalidate(self, attempt: Attempt, lost: FetchLost) -> set[int]:
        outputs = self._state.outputs
        stage = attempt.stage
        source_id = lost.executor_id
        tries = stage.blamed.setdefault(source_id, set())
        times = len(tries - {attempt.stage_attempt})
        tries.add(attempt.stage_attempt)
        host = outputs.host(source_id)
        if times >= 2 and host:
            return outputs.remove_host_outputs(host, attempt.epoch)
        if times == 1 or lost.map_index < 0:
            return outputs.remove_executor_outputs(source_id, attempt.epoch)
        if outputs.lost(lost.shuffle_id, lost.map_index, source_id, attempt.epoch):
            return {lost.shuffle_id}
        return set()


# --- Error messages ------------------------------------------------------------------------------


def _same_error(one: Raised, other: Raised) -> bool:
    return (one.kind, one.message) == (other.kind, other.message)


def job_title(job: JobState) -> str:
    what = f" ({job.action}{f' at {job.place}' if job.place else ''})" if job.action else ""
    return f"job {job.number}{what}"


def task_failure(state: State, stage: Stage, index: int, part: TaskHistory) -> Failure:
    """Build a job failure from a task's first traceback, its location and any later errors."""
    raised = part.raised
    assert raised is not None
    detail = raised.traceback.rstrip() or f"{raised.kind}: {raised.message}"
    times = "once" if part.failures == 1 else f"{part.failures} times"
    fatal = " and cannot be retried" if raised.fatal else ""
    jobs = [state.jobs[number] for number in stage.jobs if number in state.jobs]
    name = job_title(jobs[0]) if jobs else "job"
    lines = [
        detail,
        "",
        f"{name} failed: partition {stage.splits[index]} of stage {stage.id}"
        f"{f' ({stage.name})' if stage.name else ''} failed {times}{fatal}; "
        f"the first time in {part.where}",
        *part.others,
    ]
    return Failure("\n".join(lines), raised.exception)


def _fetch_failure(state: State, stage: Stage, lost: FetchLost) -> Failure:
    name = job_title(state.jobs[stage.jobs[0]])
    return Failure(
        f"{name} failed: stage {stage.id} could not fetch map outputs {stage.fetch_failures} "
        f"times; last failure: map {lost.map_index} of shuffle {lost.shuffle_id}, on "
        f"{lost.executor_id or 'no executor'}: {lost.message}"
    )


def _unfetched_failure(state: State, stage: Stage, index: int, executor: Executor) -> Failure:
    return Failure(
        f"{job_title(state.jobs[stage.jobs[0]])} failed: the result of partition "
        f"{stage.splits[index]} of stage {stage.id} could not be fetched in "
        f"{stage.parts[index].unfetched} attempts, most recently from {executor.id} at "
        f"{executor.address} (see the driver's log)"
    )


def _killed(killed: Killed) -> Raised:
    return Raised("TaskKilled", f"killed by its executor: {killed.reason}", "")


def _avoid(stage: Stage, index: int, executor: Executor, now_s: float) -> None:
    stage.avoids[index] = now_s + AVOID_S
    # Local executors have no agent.
    if executor.agent_id:
        stage.avoidance.failed(index, executor.agent_id, now_s)
        stage.avoided_agents[index] = NO_AGENTS
