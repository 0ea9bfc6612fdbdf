"""Decide what a caller sees in listings.

As in Mesos, a task or executor is visible only if its framework is, and listings omit what is not
visible without an error.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Iterator
from typing import Final

from google.protobuf.message import Message

from agent.core.operator_views import Container, View
from agent.core.state.agent_state import AgentState
from agent.core.state.records import Executor, Framework, Task
from mesos_py.base.descriptors import is_repeated
from mesos_py.security.authorization.actions import Action
from mesos_py.security.authorization.launches import effective_user
from mesos_py.security.caller import UNRESTRICTED, Caller
from mesos_py.v1 import types_pb2 as pb

_ACTIONS: Final = (
    Action.VIEW_FRAMEWORKS,
    Action.VIEW_EXECUTORS,
    Action.VIEW_TASKS,
    Action.VIEW_CONTAINERS,
    Action.VIEW_ROLES,
    Action.VIEW_FLAGS,
)


class Visibility(View):
    """A caller's view of the agent."""

    def __init__(self, caller: Caller = UNRESTRICTED) -> None:
        self._caller = caller
        self._everything = caller.may_all(*_ACTIONS)
        # Callers with equal keys see the same, so they can share cached responses.
        self.key: Hashable = None
        if not self._everything:
            self.key = (caller.principal, caller.policy.authorizer)

    def _may(self, action: Action, target: str | None = None) -> bool:
        return self._everything or self._caller.may(action, target)

    @property
    def flags(self) -> bool:
        return self._may(Action.VIEW_FLAGS)

    def framework(self, framework: Framework) -> bool:
        return self._may(Action.VIEW_FRAMEWORKS, effective_user(framework.info.user))

    def executor(self, executor: Executor) -> bool:
        return self._everything or (
            self.framework(executor.framework) and self._may(Action.VIEW_EXECUTORS, executor.user)
        )

    def task(self, task: Task) -> bool:
        return self._everything or (
            self.framework(task.executor.framework) and self._may(Action.VIEW_TASKS, task.user)
        )

    def role(self, name: str) -> bool:
        return name in ("", "*") or self._may(Action.VIEW_ROLES, name)

    def resource(self, resource: pb.Resource) -> bool:
        roles = [each.role for each in resource.reservations]
        return all(map(self.role, [*roles, resource.role, resource.allocation_info.role]))

    def operation(self, s: AgentState, operation: pb.Operation) -> bool:
        if self._everything:
            return True
        owner = operation.framework_id.value
        if owner and not self._caller.may_all(Action.VIEW_FRAMEWORKS):
            framework = s.frameworks.get(owner)
            if framework is None or not self.framework(framework):
                return False
        return all(map(self.resource, _resources_in(operation.info)))

    def container(self, user: str | None) -> bool:
        """Return whether a container of `user` is visible. None means that it has exited."""
        return self._may(Action.VIEW_CONTAINERS, user)

    def containers(self, s: AgentState, containers: Iterable[Container]) -> list[Container]:
        """Return the visible ones of some top-level containers."""

        def is_visible(each: Container) -> bool:
            executor = s.containers.get(each.container_id.value)
            return executor is not None and self.container(executor.user)

        return list(containers if self._everything else filter(is_visible, containers))


EVERYTHING: Final = Visibility()


def _resources_in(message: Message) -> Iterator[pb.Resource]:
    if isinstance(message, pb.Resource):
        yield message
        return
    for field, value in message.ListFields():
        for each in value if is_repeated(field) else [value]:
            if isinstance(each, Message):
                yield from _resources_in(each)
