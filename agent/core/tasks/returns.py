"""Hand tasks that the agent did not start back to their schedulers, to be placed again."""

from __future__ import annotations

from typing import Final

from agent.core.state.agent_state import AgentState
from agent.core.state.effects import Effect, LaunchContainer, LinkVolumes, SendExecutor
from agent.core.state.records import Task
from agent.core.tasks import container_events, executors
from mesos_py.base.clock import Now
from mesos_py.v1 import types_pb2 as pb

RESTARTED: Final = "the agent restarted before the container was started"


def return_container(s: AgentState, container_id: str, why: str, now: Now) -> None:
    """Return a container's tasks to their scheduler, because a host fault prevented the launch."""
    return_unstarted(s, container_id, _describe_fault(why), now)


def _describe_fault(why: str) -> str:
    return why if why == RESTARTED else f"the agent is unhealthy: {why}"


def return_unstarted(s: AgentState, container_id: str, why: str, now: Now) -> None:
    """Tell the scheduler that a container's tasks never started and can be placed again."""
    executor = s.containers.get(container_id)
    if executor is not None and not executor.killed:
        for task in list(executor.tasks.values()):
            _report(s, task, why, now)
    container_events.failed(s, container_id, why, now)


def return_without_outputs(
    s: AgentState, container_id: str, missing: pb.MissingOutputs, now: Now
) -> None:
    """Return a container's task, so that its scheduler decides whether it can do without outputs.

    The container is forgotten when its launch fails.
    """
    executor = s.containers.get(container_id)
    if executor is not None and not executor.killed:
        executor.missing_outputs = missing
        why = f"cannot fetch the outputs of task {missing.task_id}: {missing.reason}"
        for task in list(executor.tasks.values()):
            _report(s, task, why, now)


def withdraw(s: AgentState, effect: Effect, why: str, now: Now) -> bool:
    """If `effect` launches tasks, report them as never started and return True."""
    if isinstance(effect, LaunchContainer):
        return_container(s, effect.spec.container_id, why, now)
        return True
    if not isinstance(effect, SendExecutor | LinkVolumes):
        return False
    event = effect.event
    infos = [event.launch.task] if event.HasField("launch") else event.launch_group.task_group.tasks
    for info in infos:
        if (task := executors.take_back(s, effect.key, info.task_id.value)) is not None:
            _report(s, task, _describe_fault(why), now)
    return bool(infos)


def _report(s: AgentState, task: Task, why: str, now: Now) -> None:
    s.report(
        task,
        task.executor.framework.lost_or(pb.TASK_DROPPED),
        now,
        source=pb.TaskStatus.SOURCE_AGENT,
        reason=pb.TaskStatus.REASON_CONTAINER_LAUNCH_FAILED,
        message=why,
        returned=True,
    )
