"""Execution of one task in a worker."""

from __future__ import annotations

import os
import pickle
from typing import Final

from frameworks.rdd import accumulators
from frameworks.rdd.errors import FetchFailed
from frameworks.rdd.executor import failures, packets, pickling
from frameworks.rdd.executor.environment import TaskEnvironment
from frameworks.rdd.executor.interrupts import Cancelled, ParentExited
from frameworks.rdd.executor.shuffle import writer
from frameworks.rdd.executor.state import WorkerState
from frameworks.rdd.executor.worker_messages import Define
from frameworks.rdd.protocol.messages import Outcome, RunTask, StageWork, Succeeded
from frameworks.rdd.taskcontext import TaskContext

# Larger results are stored as blocks for the driver to fetch.
DIRECT_BYTES: Final = 1 << 20


def run(task: RunTask, stage: Define, state: WorkerState) -> tuple[Outcome, int]:
    """Run a task; return its outcome and the descriptor of a large result, or -1."""
    try:
        # Unpickle per task, so that closure state does not leak between tasks.
        work: StageWork = pickle.loads(stage.blob)
        payloads = pickle.loads(task.payloads) if task.payloads else {}
    except Exception as error:
        return failures.exception_outcome(error, fatal=True), -1
    env = TaskEnvironment(task, payloads, stage.outputs, state)
    context = TaskContext(
        task.stage_id, task.split, task.attempt, task.task_id, dict(task.properties)
    )
    accumulators.begin_task()
    TaskContext.enter(context)
    try:
        outcome = _compute(work, env)
    except Cancelled, ParentExited:
        raise
    except BaseException as error:
        lost = _fetch_failure(env, error)
        if lost is not None:
            return failures.fetch_failure_outcome(lost), -1
        return failures.exception_outcome(error), -1
    finally:
        TaskContext.leave()
    lost = _fetch_failure(env, None)
    return outcome if lost is None else (failures.fetch_failure_outcome(lost), -1)


def _fetch_failure(env: TaskEnvironment, error: BaseException | None) -> FetchFailed | None:
    """Return the task's fetch failure, if any, even if user code caught or wrapped it."""
    if env.lost:
        return env.lost[0]
    return error if isinstance(error, FetchFailed) else None


def _compute(work: StageWork, env: TaskEnvironment) -> tuple[Outcome, int]:
    split = env.task.split
    elements = env.iterate(work.node, split)
    if work.shuffle is not None:
        output = writer.write(env, work.shuffle, elements)
        return Succeeded(output=output, accumulators=_accumulator_updates()), -1
    value = work.function(split, elements)
    data = pickling.dumps(value)
    added = _accumulator_updates()
    if len(data) <= DIRECT_BYTES:
        return Succeeded(result=data, accumulators=added), -1
    fd = packets.memory_file("result")
    try:
        packets.write_all(fd, data, 0)
    except BaseException:
        os.close(fd)
        raise
    block = ("result", env.task.task_id, 0)
    return Succeeded(result_block=block, result_bytes=len(data), accumulators=added), fd


def _accumulator_updates() -> bytes:
    """Pickle the task's accumulator updates here, as the parent may lack the user's classes."""
    added = accumulators.task_updates()
    return pickling.dumps(added) if added else b""
