"""Build a transaction against a copy of the cell state."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, Literal

from mesos_py.base.ids import check_id
from mesos_py.cell.view import CellAgent, CellView
from mesos_py.errors import InsufficientResources, InvalidValue, NotFound
from mesos_py.model.precedence import MIN_PRECEDENCE
from mesos_py.resources import Resources
from mesos_py.resources.overlap import without
from mesos_py.resources.reservation_keys import is_for
from mesos_py.resources.usable import take_any
from mesos_py.resources.vector import EMPTY, total
from mesos_py.v1.cell_pb2 import Commit, Rejection
from mesos_py.v1.types_pb2 import TaskInfo

type ConflictCheck = Literal["resources", "version"]

# Rejections caused by changes that the scheduler had not seen.
CONFLICTS: Final = frozenset(
    {Rejection.VERSION, Rejection.RESOURCES, Rejection.AGENT_GONE, Rejection.AGENT_INACTIVE}
)


def with_resources(task: TaskInfo, resources: Resources) -> TaskInfo:
    """Return a copy of a task with other resources."""
    changed = TaskInfo()
    changed.CopyFrom(task)
    del changed.resources[:]
    changed.resources.extend(resources.to_proto())
    return changed


class Transaction:
    """A set of tasks to launch, chosen against one `CellView` and sent with `driver.commit`.

    The transaction deducts its own tasks from what it reports as available. It does not change the
    view.
    """

    def __init__(
        self,
        view: CellView,
        *,
        gang: bool = False,
        check: ConflictCheck = "resources",
        precedence: int = 0,
        preempt: bool = False,
        role: str = "",
        job: str = "",
        transaction_id: str = "",
    ) -> None:
        """Start an empty transaction.

        Args:
            view: The cell state on which the placement is based.
            gang: Launch all tasks or none. By default, only conflicting tasks are rejected.
            check: "resources" rejects a task only if it no longer fits. "version" rejects it after
                any other claim on its agent, for placements that depend on what else runs there.
            precedence: The importance of the tasks. Tasks launched from offers have 0.
            preempt: Revoke tasks of lower precedence where free resources do not suffice. Requires
                `watch_cell(tasks=True)`.
            role: The role to charge. Required only if the framework has several.
            job: The name under which the master counts the tasks against its limit on jobs.
            transaction_id: An ID unique within the framework. By default, the driver assigns one.

        Raises:
            InvalidValue: An argument is invalid or exceeds the framework's limits.
        """
        roles = view.max_precedence
        self.role = role or (next(iter(roles)) if len(roles) == 1 else "")
        if self.role not in roles:
            reason = f"must be one of the framework's roles: {', '.join(sorted(roles))}"
            raise InvalidValue("role", role, reason)
        if check not in ("resources", "version"):
            raise InvalidValue("check", check, "must be resources or version")
        if not MIN_PRECEDENCE <= precedence <= roles[self.role]:
            reason = f"must be from {MIN_PRECEDENCE} to {roles[self.role]} in role {self.role!r}"
            reason += " (--max-precedence and the use_precedence ACL)"
            raise InvalidValue("precedence", precedence, reason)
        if preempt and not view.has_tasks:
            raise InvalidValue("preempt", preempt, "requires watch_cell(tasks=True)")
        self.view = view
        self._versioned = check == "version"
        self._used: dict[str, Resources] = {}
        self._task_ids: set[str] = set()
        self.message = Commit(
            transaction_id=transaction_id and check_id("transaction_id", transaction_id),
            epoch=view.epoch,
            gang=gang,
            role=self.role,
            precedence=precedence,
            preempt=preempt,
            job=job,
        )

    def __len__(self) -> int:
        """Return the number of tasks."""
        return len(self._task_ids)

    def __contains__(self, task_id: str) -> bool:
        """Return whether the transaction has a task with this ID."""
        return task_id in self._task_ids

    def agents(self) -> Iterator[CellAgent]:
        """Yield the active agents that the transaction's role may use."""
        role = self.role
        return (agent for agent in self.view if not agent.inactive and role in agent.roles)

    def free(self, agent: CellAgent) -> Resources:
        """Return the agent's free resources that the role may use, less this transaction's."""
        used = self._used.get(agent.id)
        free = self._usable(agent.free)
        return free if used is None else without(free, used)

    def available(self, agent: CellAgent) -> Resources:
        """Return `free`, plus the scalar resources of the tasks that `preempt` could revoke."""
        if not agent.tasks or not self.message.preempt:
            return self.free(agent)
        precedence = self.message.precedence
        lower = (task.resources for task in agent.tasks if task.precedence < precedence)
        everything = self._usable(agent.free) + Resources(total(lower).scalars)
        return without(everything, self._used.get(agent.id, EMPTY))

    def fit(self, task: TaskInfo, agent: CellAgent) -> TaskInfo | None:
        """Return the task as it can be launched on an agent, or None if it does not fit.

        A task that asks for unreserved resources uses the role's reservations first. The result is
        then a copy of the task that names the reserved resources.
        """
        wanted, available = Resources.from_proto("resources", task.resources), self.available(agent)
        if wanted.has_reserved or not available.has_reserved:
            return task if available.contains(wanted) else None
        exact = take_any(available, wanted)
        return None if exact is None else with_resources(task, exact)

    def launch(self, task: TaskInfo, agent: CellAgent | None = None) -> None:
        """Add a copy of a task, to run on `agent` or on the agent that the task names.

        The resources of a new executor are not deducted here; the master checks them.

        Raises:
            InvalidValue: The task's ID or resources are invalid, or the transaction is full.
            NotFound: The agent is not in the view.
            InsufficientResources: The task does not fit into what is `available`.
        """
        task_id = check_id("task_id", task.task_id.value)
        if task_id in self._task_ids:
            raise InvalidValue("task_id", task_id, "is in this transaction twice")
        if len(self) >= self.view.max_claims:
            reason = f"must have at most {self.view.max_claims} entries (--max-commit-claims)"
            raise InvalidValue("claims", len(self) + 1, reason)
        if agent is None and (agent := self.view.agents.get(task.agent_id.value)) is None:
            raise NotFound("agent", task.agent_id.value)
        resources = Resources.from_proto("resources", task.resources)
        available = self.available(agent)
        if not available.contains(resources):
            name, wanted, left = available.shortfalls(resources)[0]
            text = f"task {task_id!r} needs {wanted} {name}, and {agent.hostname} has {left}"
            raise InsufficientResources(text, name=name, wanted=wanted, available=left)
        claim = self.message.claims.add(task=task)
        claim.task.agent_id.value = agent.id
        if self._versioned:
            claim.agent_version = agent.version
        self._used[agent.id] = self._used.get(agent.id, EMPTY) + resources
        self._task_ids.add(task_id)

    def _usable(self, resources: Resources) -> Resources:
        if not resources.has_reserved:
            return resources
        return resources.only(lambda key: is_for(key, self.role))
