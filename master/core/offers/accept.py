"""Handle ACCEPT: validate the whole call, claim its resources, then instruct the agent."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final, TypeAlias

from master.core.offers import offer_lifecycle, offer_metrics, operation_status, resource_operations
from master.core.state.cluster import Cluster
from master.core.state.ledger import Holder
from master.core.state.records import Agent, Executor, Framework, Offer, Task, cost_of, extras_of
from master.core.tasks import master_updates
from master.core.validation import group_checks, volume_checks
from master.core.validation.task_checks import executor_resources, require_role, task_resources
from mesos_py.base.clock import Now
from mesos_py.base.enums import name_of
from mesos_py.errors import (
    InsufficientResources,
    InvalidValue,
    MesosPyError,
    TooLarge,
    shortened,
    shown,
)
from mesos_py.model.task_states import TASK_DROPPED, TASK_ERROR
from mesos_py.resources import Resources
from mesos_py.resources.conversions import Conversion
from mesos_py.resources.vector import EMPTY, total
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb

Operation = pb.Offer.Operation
LAUNCHES: Final = frozenset({Operation.LAUNCH, Operation.LAUNCH_GROUP})
_INVALID: Final = {
    Operation.LAUNCH: pb.TaskStatus.REASON_TASK_INVALID,
    Operation.LAUNCH_GROUP: pb.TaskStatus.REASON_TASK_GROUP_INVALID,
}
Reason: TypeAlias = pb.TaskStatus.Reason.ValueType

# Maximum non-launch operations per call; each becomes a separate event for the agent.
MAX_OPERATIONS: Final = 1000
# Maximum length of the error message stored with a rejected task.
_MAX_MESSAGE_CHARS: Final = 2_000


@dataclass(slots=True)
class AgentCommand:
    """One message to the agent: either tasks to launch or a resource operation."""

    # Whether the tasks form a task group.
    group: bool = False
    # Set instead of tasks for a resource operation.
    operation: pb.Offer.Operation | None = None
    infos: list[pb.TaskInfo] = field(default_factory=list)
    new_executors: list[str] = field(default_factory=list)


class Acceptance:
    """The plan for one ACCEPT call: its claims, agent commands, errors and unused resources."""

    def __init__(self, framework: Framework, agent: Agent, offers: list[Offer]) -> None:
        self.framework = framework
        self.agent = agent
        self.offers = offers
        self.role = offers[0].role
        # For short-task offers, the smallest duration limit applies to all tasks.
        limits = [offer.max_task_s for offer in offers if offer.max_task_s is not None]
        self.max_task_s = min(limits, default=None)
        self.offered: Resources = total(offer.resources for offer in offers)
        self.remaining = self.offered
        # The agent's total after the planned conversions.
        self.total: Resources = agent.total
        self.conversions: list[Conversion] = []
        self.claims: list[tuple[Holder, Resources]] = []
        self.tasks: dict[str, Task] = {}
        self.commands: list[AgentCommand] = []
        self.executors: dict[str, Executor] = {}
        self.errors: list[tuple[pb.TaskInfo, Reason, MesosPyError]] = []
        # Size of all task groups in the call, including rejected ones.
        self._group_bytes = 0
        # Resources named by all operations, including rejected ones.
        self._resource_count = 0
        # Usage against per-agent limits, including this plan; computed lazily.
        self._waiting: operation_status.Unacknowledged | None = None
        self._reservation_size: resource_operations.ReservationSize | None = None
        self._multi_role = framework.multi_role

    def add_task(self, c: Cluster, info: pb.TaskInfo, now: Now) -> None:
        """Add a task to the plan, or raise MesosPyError if it is invalid."""
        last = self.commands[-1] if self.commands else None
        if last is None or last.group or last.operation is not None:
            self.commands.append(AgentCommand())
        self._plan_task(c, info, self.commands[-1], now)

    def add_group(self, c: Cluster, group: pb.Offer.Operation.LaunchGroup, now: Now) -> None:
        """Add a task group atomically, or raise MesosPyError if any part is invalid."""
        self._group_bytes += group_checks.sent_bytes(group)
        if self._group_bytes > group_checks.MAX_BYTES:
            text = f"the call's task groups and executors are {self._group_bytes} bytes"
            raise TooLarge(f"{text}; the limit is {group_checks.MAX_BYTES}", field="task_group")
        infos = group_checks.validate_group(group, self.framework)
        command = AgentCommand(group=True)
        before = (self.remaining, len(self.claims), len(self.tasks), len(self.executors))
        for info in infos:
            try:
                self._plan_task(c, info, command, now)
            except MesosPyError as error:
                self._roll_back(*before)
                raise InvalidValue("task_group", info.task_id.value, error.message) from error
        self.commands.append(command)

    def add_operation(self, operation: pb.Offer.Operation) -> None:
        """Add a reservation or volume operation, or raise MesosPyError if it is invalid."""
        self._resource_count += resource_operations.check_resource_count(operation)
        if self._resource_count > resource_operations.MAX_RESOURCES_PER_CALL:
            text = f"the call's operations name {self._resource_count} resources"
            text = f"resources: {text}; the limit is {resource_operations.MAX_RESOURCES_PER_CALL}"
            raise TooLarge(text, field="resources")
        operation_status.set_allocation_role(operation, self.role)
        waiting = self._waiting
        if operation.HasField("id"):
            self._waiting = waiting or operation_status.count_unacknowledged(
                self.agent, self.framework
            )
            waiting = self._waiting.with_operation(self.agent, operation)
        if self.max_task_s is not None:
            # Reserved resources would never return to the short-task share.
            name = name_of(Operation.Type, operation.type)
            raise InvalidValue("operations.type", name, "is not allowed on offers for short tasks")
        conversion = resource_operations.validate_for_framework(
            self.framework, self.agent, self.role, operation, self.total, self.remaining
        )
        left, after = conversion.apply(self.remaining), conversion.apply(self.total)
        self._reservation_size = self._reservation_size or resource_operations.reservation_size(
            self.total
        )
        self._reservation_size = resource_operations.require_bounds(
            self._reservation_size, conversion, self.total, after
        )
        self._waiting, self.remaining, self.total = waiting, left, after
        self.conversions.append(conversion)
        self.commands.append(AgentCommand(operation=operation))

    def _roll_back(self, left: Resources, claims: int, tasks: int, executors: int) -> None:
        """Roll the plan back to the given numbers of claims, tasks and executors."""
        self.remaining = left
        del self.claims[claims:]
        while len(self.tasks) > tasks:
            self.tasks.popitem()
        while len(self.executors) > executors:
            self.executors.popitem()

    def _plan_task(self, c: Cluster, info: pb.TaskInfo, command: AgentCommand, now: Now) -> None:
        framework, agent_id = self.framework, self.agent.agent_id
        resources = task_resources(
            framework, info, agent_id, c.options.max_task_bytes, in_group=command.group
        )
        require_role(info, self.role)
        resources = volume_checks.resolve_task_volumes(info, resources, self.total)
        task_id = info.task_id.value
        if task_id in self.tasks:
            raise InvalidValue("task_id", task_id, "is in this call twice")
        if c.lingers(agent_id, framework.framework_id, "task", task_id):
            raise InvalidValue(
                "task_id", task_id, "an older task with this id is still terminating"
            )
        executor: Executor | None = None
        executor_id: str | None = None
        if info.HasField("executor"):
            executor_id = info.executor.executor_id.value
            executor = self._new_executor(c, info, in_group=command.group)
        needed = resources
        if executor is not None:
            volume_checks.require_disjoint(resources, executor.resources)
            needed = resources + executor.resources
        self.remaining = self._remaining_after(needed)
        task = Task(
            framework_id=framework.framework_id,
            task_id=task_id,
            agent_id=agent_id,
            name=info.name,
            role=self.role,
            resources=resources,
            executor_id=executor_id,
            launched_wall_s=now.wall_s,
            launched_s=now.monotonic_s,
            short=self.max_task_s is not None,
            revocation_cost=cost_of(info),
            extras=extras_of(info, info.command.user),
        )
        if executor is not None:
            self.executors[executor.executor_id] = executor
            command.new_executors.append(executor.executor_id)
            if executor.resources:
                self.claims.append((executor.holder, executor.resources))
        self.claims.append((task.holder, resources))
        self._limit_time(info)
        self.tasks[task_id] = task
        if self._multi_role:
            for resource in info.resources:
                resource.allocation_info.role = self.role
        command.infos.append(info)

    def _remaining_after(self, needed: Resources) -> Resources:
        """Return the offered resources that remain after `needed`, or raise if they are short."""
        if not self.remaining.contains(needed):
            name, wanted, available = self.remaining.shortfalls(needed)[0]
            volume_checks.require_offered(name, self.remaining)
            raise InsufficientResources(
                f"resources.{name}: {wanted} wanted, the offers have {available} left",
                field=f"resources.{name}",
                value=wanted,
            )
        return self.remaining - needed

    def _limit_time(self, info: pb.TaskInfo) -> None:
        """Cap the task's `max_completion_time` if it uses the short-task share."""
        if self.max_task_s is None:
            info.ClearField("short")
            return
        info.short = True
        max_ns = int(self.max_task_s * 1e9)
        if info.HasField("max_completion_time"):
            max_ns = min(max_ns, info.max_completion_time.nanoseconds)
        info.max_completion_time.nanoseconds = max_ns

    def _new_executor(self, c: Cluster, info: pb.TaskInfo, *, in_group: bool) -> Executor | None:
        """Validate the task's executor, and return it unless it is already running or planned."""
        framework, agent_id = self.framework, self.agent.agent_id
        executor_id = info.executor.executor_id.value
        running = framework.executors.get((agent_id, executor_id))
        running = running or self.executors.get(executor_id)
        resources = executor_resources(framework, info.executor, running, in_group=in_group)
        info.executor.framework_id.value = framework.framework_id
        if self._multi_role:
            role = self.role if running is None else running.role
            for resource in info.executor.resources:
                resource.allocation_info.role = role
        if running is not None:
            return None
        if c.lingers(agent_id, framework.framework_id, "executor", executor_id):
            raise InvalidValue(
                "executor.executor_id",
                executor_id,
                "an older executor with this id is still terminating",
            )
        if resources and self.max_task_s is not None:
            # Executors have no time limit, so one would occupy the short-task share indefinitely.
            # Short tasks may use an executor that runs on other resources.
            raise InvalidValue(
                "executor.resources",
                str(resources),
                "an executor cannot be started on offers for tasks of at most "
                f"{self.max_task_s:g} s",
            )
        resources = volume_checks.resolve_executor_volumes(info.executor, resources, self.total)
        copy = pb.ExecutorInfo()
        copy.CopyFrom(info.executor)
        return Executor(framework.framework_id, agent_id, executor_id, self.role, copy, resources)


def accept(c: Cluster, framework: Framework, call: sched.Call.Accept, now: Now) -> None:
    try:
        _check_operation_count(call)
        offers = usable_offers(c, framework, call)
    except InvalidValue as unusable:
        refuse_all(c, framework, call, unusable, now)
        return
    plan = Acceptance(framework, c.agents[offers[0].agent_id], offers)
    for operation in call.operations:
        apply(c, plan, operation, now)
    ids = [offer.offer_id for offer in offers]
    c.ledger.claim(plan.agent.agent_id, plan.claims, ids, conversions=plan.conversions)
    for offer in offers:
        offer_metrics.record_outcome(c, offer, "accepted", now)
        offer_lifecycle.record_response(c, offer, now)
        offer_lifecycle.forget(c, offer, "already accepted")
    c.counters["offers_accepted"] += len(offers)
    launch(c, plan)
    if plan.conversions:
        resource_operations.publish_total(c, plan.agent, now)
    if plan.tasks and plan.agent.unavailability is not None:
        c.inverse.agents.add(plan.agent.agent_id)
        c.request_allocation(now)
    filters = call.filters if call.HasField("filters") else None
    if plan.remaining:
        seconds = offer_lifecycle.refuse_seconds(c, filters)
        refused = plan.remaining
        if plan.conversions:
            refused = resource_operations.originally_offered(refused, plan.offered)
        if refused:
            offer_lifecycle.record_refusal(c, offers[0], refused, seconds, now)
        c.freed(plan.agent.agent_id, now)
    for info, reason, error in plan.errors:
        fail(c, plan, info, reason, error, now)


def _check_operation_count(call: sched.Call.Accept) -> None:
    """Raise InvalidValue if the call has more than MAX_OPERATIONS non-launch operations."""
    number = sum(operation.type not in LAUNCHES for operation in call.operations)
    if number > MAX_OPERATIONS:
        reason = f"must be at most {MAX_OPERATIONS}, excluding launches"
        raise InvalidValue("operations", number, reason)


def usable_offers(c: Cluster, framework: Framework, call: sched.Call.Accept) -> list[Offer]:
    """Validate and return the call's offers.

    Raises InvalidValue unless the list is non-empty and its offers are distinct, outstanding, owned
    by the framework, and for one role and one agent (checked in that order, as in Mesos).
    Short-task offers cannot be mixed with others.
    """
    if not call.offer_ids:
        raise InvalidValue("offer_ids", "[]", "must name at least one offer")
    ids: set[str] = set()
    for item in call.offer_ids:
        if item.value in ids:
            raise InvalidValue("offer_ids", item.value, "is in the call twice")
        ids.add(item.value)
    found: list[Offer] = []
    for offer_id in (item.value for item in call.offer_ids):
        offer = c.offers.get(offer_id)
        if offer is None:
            why = c.ended_offers.get(offer_id, "unknown")
            raise InvalidValue("offer_ids", offer_id, f"offer gone: {why}")
        if offer.framework_id != framework.framework_id:
            raise InvalidValue("offer_ids", offer_id, "is another framework's offer")
        found.append(offer)
    _require_compatible(found)
    return found


def _require_compatible(offers: list[Offer]) -> None:
    first = offers[0]
    for offer in offers:
        if offer.role != first.role:
            raise InvalidValue("offer_ids", offer.offer_id, "the offers belong to several roles")
    for offer in offers:
        if offer.agent_id != first.agent_id:
            raise InvalidValue("offer_ids", offer.offer_id, "the offers belong to several agents")
    for offer in offers:
        if (offer.max_task_s is None) != (first.max_task_s is None):
            reason = "offers for short tasks cannot be combined with other offers"
            raise InvalidValue("offer_ids", offer.offer_id, reason)


def tasks_of(operation: pb.Offer.Operation) -> Iterable[pb.TaskInfo]:
    if operation.type == Operation.LAUNCH:
        return operation.launch.task_infos
    if operation.type == Operation.LAUNCH_GROUP:
        return operation.launch_group.task_group.tasks
    return ()


def refuse_all(
    c: Cluster, framework: Framework, call: sched.Call.Accept, error: MesosPyError, now: Now
) -> None:
    """Reject the whole call: withdraw its offers and report its tasks as dropped."""
    for item in call.offer_ids:
        offer = c.offers.get(item.value)
        if offer is not None and offer.framework_id == framework.framework_id:
            offer_lifecycle.withdraw(c, offer, "used in a call that was refused", now)
    c.refuse_call(framework, sched.Call.ACCEPT, error, now)
    for operation in call.operations:
        if operation.type not in LAUNCHES:
            operation_status.refuse(c, framework, operation, error)
        for info in tasks_of(operation):
            if info.task_id.value in framework.tasks:
                # A duplicate call must not report the original task as dropped.
                c.drop("refused-task-lives", task=info.task_id.value)
                continue
            status = master_updates.master_status(
                info.task_id.value,
                info.agent_id.value,
                master_updates.for_framework(framework, TASK_DROPPED),
                pb.TaskStatus.REASON_INVALID_OFFERS,
                error.message,
                now,
            )
            master_updates.send(c, framework, status)


def apply(c: Cluster, plan: Acceptance, operation: pb.Offer.Operation, now: Now) -> None:
    """Add one operation to the plan; an invalid one does not affect the others."""
    if operation.type in LAUNCHES and operation.HasField("id"):
        error = InvalidValue("operations.id", operation.id.value, "is not allowed for launches")
        plan.errors.extend((info, _INVALID[operation.type], error) for info in tasks_of(operation))
    elif operation.type == Operation.LAUNCH:
        for info in operation.launch.task_infos:
            try:
                plan.add_task(c, info, now)
            except MesosPyError as error:
                plan.errors.append((info, pb.TaskStatus.REASON_TASK_INVALID, error))
    elif operation.type == Operation.LAUNCH_GROUP:
        _apply_group(c, plan, operation.launch_group, now)
    else:
        try:
            plan.add_operation(operation)
        except MesosPyError as error:
            operation_status.fail(c, plan.framework, operation, error, now)


def _apply_group(
    c: Cluster, plan: Acceptance, group: pb.Offer.Operation.LaunchGroup, now: Now
) -> None:
    try:
        plan.add_group(c, group, now)
    except MesosPyError as error:
        if not group.task_group.tasks:
            # An empty group has no task to report the error on.
            c.refuse_call(plan.framework, sched.Call.ACCEPT, error, now)
        reason = pb.TaskStatus.REASON_TASK_GROUP_INVALID
        plan.errors.extend((info, reason, error) for info in group.task_group.tasks)


def launch(c: Cluster, plan: Acceptance) -> None:
    """Record the plan's tasks and send its commands, once its resources are claimed."""
    if plan.tasks:
        _record_tasks(c, plan)
    described = False
    for command in plan.commands:
        if command.operation is not None:
            operation_status.send_to_agent(
                c, plan.agent, plan.framework, command.operation, describe=not described
            )
            # Send the potentially large FrameworkInfo only once per call.
            described = described or command.operation.HasField("id")
        elif command.infos:
            c.to_agent(plan.agent, _run_tasks(plan.framework, command))


def _record_tasks(c: Cluster, plan: Acceptance) -> None:
    framework, agent = plan.framework, plan.agent
    for executor_id, executor in plan.executors.items():
        framework.executors[agent.agent_id, executor_id] = executor
        agent.executors.add((framework.framework_id, executor_id))
    framework.tasks.update(plan.tasks)
    if c.observer is not None:
        for task in plan.tasks.values():
            c.observer.task_added(task)
    if framework.early_kills:
        for task_id in plan.tasks:
            # The pending kill was meant for an older task with the same ID.
            framework.early_kills.pop(task_id, None)
    agent.tasks.update((framework.framework_id, task_id) for task_id in plan.tasks)
    c.counters["tasks_launched"] += len(plan.tasks)


def _run_tasks(framework: Framework, command: AgentCommand) -> agent_pb2.Event:
    event = agent_pb2.Event(type=agent_pb2.Event.RUN_TASKS)
    run = event.run_tasks
    run.framework_info.MergeFrom(framework.info)
    run.tasks.extend(command.infos)
    run.group = command.group
    for executor_id in command.new_executors:
        run.new_executors.add(value=executor_id)
    return event


def fail(
    c: Cluster,
    plan: Acceptance,
    info: pb.TaskInfo,
    reason: Reason,
    error: MesosPyError,
    now: Now,
) -> None:
    """Report a rejected task as TASK_ERROR and add it to the task history."""
    framework = plan.framework
    # The message is stored and may quote arbitrarily long input.
    why = shortened(error.message, _MAX_MESSAGE_CHARS)
    c.counters["tasks_invalid"] += 1
    c.tally(framework, error.code, f"task {shown(info.task_id.value)}: {error.message}", now)
    status = master_updates.master_status(
        info.task_id.value, plan.agent.agent_id, TASK_ERROR, reason, why, now
    )
    task_id = info.task_id.value
    if task_id and task_id not in framework.tasks and task_id not in framework.unreachable_tasks:
        task = Task(
            framework_id=framework.framework_id,
            task_id=task_id,
            agent_id=plan.agent.agent_id,
            name=info.name,
            role=plan.role,
            resources=EMPTY,
            state=TASK_ERROR,
        )
        # As in Mesos, operator events cover only tasks that were launched.
        task.statuses.keep(status)
        task.ended_wall_s = status.timestamp
        c.complete(framework, task, now)
    master_updates.send(c, framework, status)
