"""Decide which frameworks, tasks and roles a caller sees in listings and event streams.

As in Mesos, a task or executor is visible only if its framework is, and listings omit what is not
visible without an error.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, MutableSequence
from typing import Final

from master.core.state.cluster import Cluster
from master.core.state.disclosure import Disclosure
from master.core.state.records import Executor, Framework, Task
from mesos_py.resources import Resources
from mesos_py.security.authorization.actions import Action
from mesos_py.security.authorization.launches import effective_user
from mesos_py.security.caller import UNRESTRICTED, Caller
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import types_pb2 as pb

# The permissions that affect a response's content. A caller that has all of them without
# restriction sees everything.
_ACTIONS: Final = (
    Action.VIEW_FRAMEWORKS,
    Action.VIEW_TASKS,
    Action.VIEW_EXECUTORS,
    Action.VIEW_ROLES,
    Action.VIEW_FLAGS,
    Action.GET_QUOTAS,
)


class Visibility:
    """A caller's view of the cluster under the ACLs at the time of creation."""

    def __init__(self, caller: Caller = UNRESTRICTED) -> None:
        self.caller = caller
        self.everything = caller.may_all(*_ACTIONS)
        # Callers with equal keys see the same, so they can share cached responses.
        self.key: Hashable = None
        if not self.everything:
            self.key = (caller.principal, caller.policy.authorizer)

    def framework(self, info: pb.FrameworkInfo) -> bool:
        return self.everything or self.caller.may(Action.VIEW_FRAMEWORKS, effective_user(info.user))

    def framework_id(self, c: Cluster, framework_id: str) -> bool:
        """Return whether a framework is visible to the caller.

        An unknown framework is visible only to a caller that may view all frameworks.
        """
        return self.everything or Disclosure(c, self.caller).framework(framework_id)

    def task(self, framework: Framework, task: Task) -> bool:
        if self.everything:
            return True
        user = framework.user_of(task)
        return self.framework(framework.info) and self.caller.may(Action.VIEW_TASKS, user)

    def role(self, name: str) -> bool:
        return self.everything or self.caller.may(Action.VIEW_ROLES, name)

    def roles(self, c: Cluster, roles: Iterable[pb.Role]) -> list[pb.Role]:
        """Return the roles that the caller may view, removing hidden frameworks from each."""
        found = [each for each in roles if self.role(each.name)]
        for role in () if self.everything else found:
            members = [each for each in role.frameworks if self.framework_id(c, each.value)]
            del role.frameworks[:]
            role.frameworks.extend(members)
        return found

    def frameworks(self, frameworks: Iterable[Framework]) -> list[Framework]:
        return [each for each in frameworks if self.framework(each.info)]

    def tasks(self, framework: Framework, tasks: Iterable[Task]) -> list[Task]:
        if self.everything:
            return list(tasks)
        return [each for each in tasks if self.task(framework, each)]

    def executors(self, framework: Framework) -> list[Executor]:
        """Return the visible executors of a visible framework."""
        return [
            each
            for each in framework.executors.values()
            if self.everything or self.caller.may(Action.VIEW_EXECUTORS, framework.user_of(each))
        ]

    def resource(self, resource: pb.Resource) -> bool:
        """Return whether all roles that a resource is reserved for or allocated to are visible."""
        return all(map(self.role, roles_of(resource)))

    def filter_agent(self, agent: op.Response.GetAgents.Agent) -> None:
        """Remove the resources of invisible roles in place."""
        if not self.everything:
            agent.allocated_to_others.extend(self._held_by_others(agent.allocated_resources))
            agent.offered_to_others.extend(self._held_by_others(agent.offered_resources))
            self._filter(agent.agent_info.resources)
            self._filter(agent.total_resources)
            self._filter(agent.allocated_resources)
            self._filter(agent.offered_resources)

    def _held_by_others(self, resources: Iterable[pb.Resource]) -> Iterable[pb.Resource]:
        """Sum the unreserved resources of the roles hidden from the caller, without role names."""
        found = [
            each
            for each in resources
            if each.type == pb.Value.SCALAR and not each.reservations and not self.resource(each)
        ]
        return Resources.from_proto("resources", found).to_proto()

    def _filter(self, resources: MutableSequence[pb.Resource]) -> None:
        for index in reversed(range(len(resources))):
            if not self.resource(resources[index]):
                del resources[index]


EVERYTHING: Final = Visibility()


def roles_of(resource: pb.Resource) -> list[str]:
    """Return the roles that a resource is reserved for or allocated to."""
    roles = [each.role for each in resource.reservations]
    roles += [resource.role, resource.allocation_info.role]
    return [role for role in roles if role not in ("", "*")]
