"""Conversion of agent state to operator API messages."""

from __future__ import annotations

from typing import Final

from agent.core.state.agent_state import AgentState
from agent.core.state.records import Executor, Framework, Task, role_of, task_message
from mesos_py.resources import Resources
from mesos_py.security.redaction import redact, redacted
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.agent_operator_pb2 import Response

Container = Response.GetContainers.Container


class View:
    """A filter for listings. This one shows everything."""

    def framework(self, framework: Framework) -> bool:
        return True

    def executor(self, executor: Executor) -> bool:
        return True

    def task(self, task: Task) -> bool:
        return True

    def resource(self, resource: pb.Resource) -> bool:
        return True


_ALL: Final = View()


def containers(s: AgentState) -> list[Container]:
    """List the active containers, without usage statistics."""
    return [_container(executor) for executor in s.containers.values()]


def _container(executor: Executor) -> Container:
    container_id = pb.ContainerID(value=executor.container_id)
    message = Container(
        framework_id=pb.FrameworkID(value=executor.key[0]),
        executor_id=pb.ExecutorID(value=executor.key[1]),
        container_id=container_id,
        container_status=pb.ContainerStatus(container_id=container_id, executor_pid=executor.pid),
        custom_executor=executor.custom,
        task_ids=[task.info.task_id for task in executor.tasks.values()],
    )
    if executor.info is not None:
        message.executor_name = executor.info.name
        message.resources.extend(executor.resources.to_proto())
    else:
        for task in executor.tasks.values():
            message.executor_name = task.info.name
            message.resources.extend(task.info.resources)
    return message


# ---- Frameworks, executors, tasks ---------------------------------------------------


def active_frameworks(s: AgentState) -> list[Framework]:
    """Return the frameworks that have an executor or task on this agent."""
    return list({each.key[0]: each.framework for each in s.executors.values()}.values())


def completed_frameworks(s: AgentState) -> list[Framework]:
    """Return the frameworks that only have completed executors in the history."""
    active = {key[0] for key in s.executors}
    return list(
        {
            each.key[0]: each.framework
            for each in s.completed_executors
            if each.key[0] not in active
        }.values()
    )


def frameworks(s: AgentState, visible: View = _ALL) -> Response.GetFrameworks:
    def view(each: Framework) -> Response.GetFrameworks.Framework:
        return Response.GetFrameworks.Framework(framework_info=each.info)

    return Response.GetFrameworks(
        frameworks=map(view, filter(visible.framework, active_frameworks(s))),
        completed_frameworks=map(view, filter(visible.framework, completed_frameworks(s))),
    )


def executors(s: AgentState, visible: View = _ALL) -> Response.GetExecutors:
    def view(each: Executor) -> Response.GetExecutors.Executor:
        return Response.GetExecutors.Executor(executor_info=executor_info(each))

    return Response.GetExecutors(
        executors=map(view, filter(visible.executor, s.executors.values())),
        completed_executors=map(view, filter(visible.executor, s.completed_executors)),
    )


def tasks(s: AgentState, visible: View = _ALL) -> Response.GetTasks:
    found = Response.GetTasks()
    for executor in s.executors.values():
        for task in filter(visible.task, executor.tasks.values()):
            queued = is_queued(task)
            to = found.queued_tasks if queued else found.launched_tasks
            to.append(task_view(s, task))
    for executor in (*s.executors.values(), *s.completed_executors):
        for task in filter(visible.task, executor.completed):
            unacknowledged = s.tasks.get(task.key) is task
            to = found.terminated_tasks if unacknowledged else found.completed_tasks
            to.append(task_view(s, task))
    return found


def agent(s: AgentState, visible: View = _ALL) -> Response.GetAgent:
    found = Response.GetAgent(drain_config=s.drain)
    found.agent_info.CopyFrom(s.info)
    del found.agent_info.resources[:]
    found.agent_info.resources.extend(filter(visible.resource, s.info.resources))
    if s.info.HasField("http_port"):
        # Mesos clients expect `port` to be the HTTP port.
        found.agent_info.port = s.info.http_port
    return found


def is_queued(task: Task) -> bool:
    """Return whether the task is waiting to be delivered to its executor."""
    return task.executor.custom and not task.delivered


def task_view(s: AgentState, task: Task) -> pb.Task:
    message = task_message(task, s.agent_id, s.updates.head(task.key))
    del message.statuses[:]
    message.statuses.extend(task.statuses)
    if task.statuses and not message.HasField("status_update_state"):
        # All updates are acknowledged.
        message.status_update_state = task.statuses[-1].state
        message.status_update_uuid = task.statuses[-1].uuid
    message.user = message.user or task.executor.framework.info.user
    return message


def executor_info(executor: Executor) -> pb.ExecutorInfo:
    """Return the ExecutorInfo without data and secrets, or synthesize one for a command task."""
    if executor.info is not None:
        stripped = redacted(executor.info)
        stripped.ClearField("data")
        return stripped
    found = pb.ExecutorInfo(
        executor_id=pb.ExecutorID(value=executor.key[1]),
        framework_id=pb.FrameworkID(value=executor.key[0]),
        source=executor.key[1],
    )
    for task in tasks_of(executor):
        info = task.info
        found.name = info.name
        found.command.CopyFrom(info.command)
        # These may contain secrets, and Mesos does not expose them either.
        found.command.ClearField("environment")
        found.command.ClearField("uris")
        for name in ("container", "discovery", "labels"):
            if info.HasField(name):
                getattr(found, name).CopyFrom(getattr(info, name))
    redact(found)
    return found


def tasks_of(executor: Executor) -> list[Task]:
    return [*executor.completed, *executor.tasks.values()]


def role(executor: Executor) -> str:
    """Return the role that the executor's resources are allocated to."""
    for resource in executor.info.resources if executor.info is not None else ():
        if resource.allocation_info.role:
            return resource.allocation_info.role
    for task in tasks_of(executor):
        return task.role or role_of(task.info, executor.framework)
    return role_of(pb.TaskInfo(), executor.framework)


def held_resources(executor: Executor) -> list[Resources]:
    """Return the resources held by the executor and by each of its tasks."""
    found = [
        Resources.from_proto("resources", task.info.resources) for task in executor.tasks.values()
    ]
    if executor.info is not None:
        own = Resources.from_proto("executor.resources", executor.info.resources)
        found.append(own)
    return found
