"""Plan and launch tasks on one agent, for ACCEPT calls and transactions."""

from __future__ import annotations

from typing import Final

from master.core.offers import operation_status, resource_operations
from master.core.state import encoded_events
from master.core.state.cluster import Cluster
from master.core.state.ledger import Holder
from master.core.state.records import (
    Agent,
    Executor,
    Framework,
    Task,
    cost_of,
    extras_of,
    time_limit_s,
)
from master.core.tasks import account_work
from master.core.validation import group_checks, volume_checks
from master.core.validation.task_checks import check_chargeable, check_task, executor_resources
from mesos_py.base.clock import Now
from mesos_py.base.enums import name_of
from mesos_py.errors import (
    Forbidden,
    InsufficientResources,
    InvalidValue,
    MesosPyError,
    TooLarge,
)
from mesos_py.model.precedence import set_precedence
from mesos_py.model.task_features import check_features
from mesos_py.model.task_units import unit_labels
from mesos_py.model.time_limits import limits_in, obeys_limits
from mesos_py.resources import Resources
from mesos_py.resources.conversions import Conversion
from mesos_py.security.authorization.actions import Action
from mesos_py.security.authorization.launches import authorize_task
from mesos_py.security.redaction import redacted
from mesos_py.v1 import types_pb2 as pb

Operation = pb.Offer.Operation
type Reason = pb.TaskStatus.Reason.ValueType

_MAX_TASK_USERS: Final = 100
_REGISTER: Final = Action.REGISTER_FRAMEWORKS


class AgentCommand:
    """One message to the agent: either tasks to launch or a resource operation."""

    def __init__(self, group: bool = False, operation: pb.Offer.Operation | None = None) -> None:
        # Whether the tasks form a task group.
        self.group = group
        # Set instead of tasks for a resource operation.
        self.operation = operation
        self.infos: list[pb.TaskInfo] = []
        self.new_executors: list[str] = []
        # The wall-clock launch time of all tasks and executors in this `LaunchPlan`.
        self.launched_s = 0.0


class ValidTask:
    """A validated task, the executor that it starts, if any, and the resources of both."""

    def __init__(
        self, info: pb.TaskInfo, task: Task, executor: Executor | None, needed: Resources
    ) -> None:
        self.info = info
        self.task = task
        self.executor = executor
        self.needed = needed
        # The volume operations that a transaction applies before this task. If there are any,
        # `needed` includes the disk from which the volume is created.
        self.operations: tuple[pb.Offer.Operation, ...] = ()

    @property
    def starts_executor(self) -> bool:
        """Whether `needed` includes the resources of a new executor."""
        return self.executor is not None and bool(self.executor.resources)


class LaunchPlan:
    """The claims, agent commands, errors and unused resources of one call on one agent."""

    _role_authorized = False
    # Size of all task groups in the call, including rejected ones.
    _group_bytes = 0
    # Whether the tasks use the short-task share.
    short = False
    # In a transaction, the longest time limit with which a task uses the short-task share.
    short_max_s = 0.0
    # Resources named by all operations, including rejected ones.
    _resource_count = 0
    # Usage against per-agent limits, including this plan; computed lazily.
    _waiting: operation_status.Unacknowledged | None = None
    _reservation_size: resource_operations.ReservationSize | None = None

    def __init__(
        self,
        framework: Framework,
        agent: Agent,
        role: str,
        available: Resources,
        max_task_s: float | None = None,
        precedence: int = 0,
    ) -> None:
        self.framework = framework
        self.agent = agent
        self.role = role
        self.max_task_s = max_task_s
        self.precedence = precedence
        self.remaining = available
        # The agent's total after the planned conversions.
        self.total: Resources = agent.total
        self.conversions: list[Conversion] = []
        self.claims: list[tuple[Holder, Resources]] = []
        self.tasks: dict[str, Task] = {}
        self.commands: list[AgentCommand] = []
        self.executors: dict[str, Executor] = {}
        self.errors: list[tuple[pb.TaskInfo, Reason, MesosPyError]] = []

    def add_task(self, c: Cluster, info: pb.TaskInfo, now: Now) -> None:
        """Add a task to the plan, or raise MesosPyError if it is invalid."""
        self.include(self.validate(c, info, now))

    def include(self, valid: ValidTask) -> None:
        """Add a validated task. Raises InsufficientResources if it does not fit."""
        last = self.commands[-1] if self.commands else None
        if last is None or last.group or last.operation is not None:
            self.commands.append(last := AgentCommand())
        self._include(valid, last)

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
                self._include(self.validate(c, info, now, in_group=True), command)
            except MesosPyError as error:
                self._roll_back(*before)
                if isinstance(error, Forbidden):
                    raise
                raise InvalidValue("task_group", info.task_id.value, error.message) from error
        self.commands.append(command)

    def add_operation(
        self, c: Cluster, operation: pb.Offer.Operation, *, authorized: bool = False
    ) -> None:
        """Add a reservation or volume operation, or raise MesosPyError if it is invalid."""
        self._resource_count += resource_operations.check_resource_count(operation)
        if self._resource_count > resource_operations.MAX_RESOURCES_PER_CALL:
            text = f"the call's operations name {self._resource_count} resources"
            text = f"resources: {text}; the limit is {resource_operations.MAX_RESOURCES_PER_CALL}"
            raise TooLarge(text, field="resources")
        self._authorize_role()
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
            self.framework,
            self.agent,
            self.role,
            operation,
            self.total,
            self.remaining,
            authorized=authorized,
        )
        c.ledger.require_convertible(self.agent.agent_id, conversion)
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

    def _authorize_role(self) -> None:
        if not self._role_authorized:
            self.framework.caller.require(_REGISTER, self.role)
            self._role_authorized = True

    def _roll_back(self, left: Resources, claims: int, tasks: int, executors: int) -> None:
        """Roll the plan back to the given numbers of claims, tasks and executors."""
        self.remaining = left
        del self.claims[claims:]
        while len(self.tasks) > tasks:
            self.tasks.popitem()
        while len(self.executors) > executors:
            self.executors.popitem()

    def validate(
        self, c: Cluster, info: pb.TaskInfo, now: Now, *, in_group: bool = False
    ) -> ValidTask:
        """Authorize and validate a task without changing the plan. Raises MesosPyError."""
        framework, agent_id = self.framework, self.agent.agent_id
        self._authorize_role()
        authorize_task(framework.caller, info, framework.info.user)
        checked = check_task(
            framework, info, agent_id, self.role, c.options.max_task_bytes, in_group=in_group
        )
        task_id, resources, user, basic = checked
        if not basic:
            check_features(info)
        resources = volume_checks.resolve_task_volumes(info, resources, self.total)
        if task_id in self.tasks:
            raise InvalidValue("task_id", task_id, "is in this call twice")
        if c.lingering and c.lingers(agent_id, framework.framework_id, "task", task_id):
            raise InvalidValue(
                "task_id", task_id, "an older task with this id is still terminating"
            )
        executor: Executor | None = None
        executor_id: str | None = None
        if not basic and info.HasField("executor"):
            user = user or info.executor.command.user
            executor_id = info.executor.executor_id.value
            executor = self._new_executor(c, info, in_group=in_group)
        needed = resources
        if executor is not None:
            volume_checks.require_disjoint(resources, executor.resources)
            needed = resources + executor.resources
        if c.policies and (executor is not None or executor_id is None):
            check_chargeable(needed, self.role, c.policies)
        # Positional arguments, because keywords cost a microsecond here.
        task = Task(
            framework.framework_id, task_id, agent_id, info.name, self.role, resources, executor_id
        )
        task.launched_s, task.launched_wall_s = now
        limits = limits_in(c.policies, self.role) if c.policies else None
        if limits is not None and _obeys_limits(info, resources):
            limits.impose(info)
            basic = False
        if self.max_task_s is not None:
            task.short, basic = self.short, False
            self._limit_time(info, self.max_task_s)
        elif self.short_max_s and not (executor and executor.resources):
            task.short = time_limit_s(info) <= self.short_max_s
        if user or self.precedence or not basic:
            set_precedence(info, self.precedence)
            task.revocation_cost, task.extras = cost_of(info), extras_of(info, user)
        return ValidTask(info, task, executor, needed)

    def _include(self, valid: ValidTask, command: AgentCommand) -> None:
        info, task, executor = valid.info, valid.task, valid.executor
        self.remaining = self._remaining_after(valid.needed)
        task.launched_wall_s = command.launched_s = (
            command.launched_s or task.launched_wall_s or 0.0
        )
        if executor is not None:
            executor.launched_wall_s = command.launched_s
            self.executors[executor.executor_id] = executor
            command.new_executors.append(executor.executor_id)
            if executor.resources:
                self.claims.append((executor.holder, executor.resources))
        self.claims.append((task.holder, task.resources))
        if task.short:
            info.short = True
        else:
            info.ClearField("short")
        self.tasks[task.task_id] = task
        if self.framework.multi_role:
            for resource in info.resources[:]:
                resource.allocation_info.role = self.role
        command.infos.append(info)

    def _remaining_after(self, needed: Resources) -> Resources:
        """Return the resources that remain after `needed`, or raise if they are short."""
        try:
            return self.remaining - needed
        except InsufficientResources:
            name, wanted, available = self.remaining.shortfalls(needed)[0]
        volume_checks.require_offered(name, self.remaining)
        raise InsufficientResources(
            f"resources.{name}: {wanted} wanted, the offers have {available} left",
            field=f"resources.{name}",
            value=wanted,
        )

    def _limit_time(self, info: pb.TaskInfo, max_task_s: float) -> None:
        """Cap the task's `max_completion_time` at the offer's duration limit."""
        max_ns = int(max_task_s * 1e9)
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
        if self.framework.multi_role:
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
        copy = redacted(info.executor)
        return Executor(framework.framework_id, agent_id, executor_id, self.role, copy, resources)


def launch(c: Cluster, plan: LaunchPlan) -> None:
    """Record the plan's tasks and send its commands, once its resources are claimed."""
    if plan.tasks:
        _record_tasks(c, plan)
    described = False
    for command in plan.commands:
        if command.operation is not None:
            _audit(plan, name_of(Operation.Type, command.operation.type).lower(), role=plan.role)
            operation_status.send_to_agent(
                c, plan.agent, plan.framework, command.operation, describe=not described
            )
            # Send the potentially large FrameworkInfo only once per call.
            described = described or command.operation.HasField("id")
        elif command.infos and plan.agent.link is not None:
            event = encoded_events.run_tasks(
                plan.framework.encoded_info,
                command.infos,
                command.new_executors,
                command.group,
                command.launched_s,
            )
            c.encoded.encoded_to_agent(plan.agent.link, event)


def _record_tasks(c: Cluster, plan: LaunchPlan) -> None:
    framework, agent = plan.framework, plan.agent
    for executor_id, executor in plan.executors.items():
        framework.executors[agent.agent_id, executor_id] = executor
        agent.executors.add((framework.framework_id, executor_id))
    for task_id, task in plan.tasks.items():
        framework.tasks[task_id] = task
        framework.has_declared_costs |= task.revocation_cost is not None
        agent.tasks.add((framework.framework_id, task_id))
        if task.extras is not None and len(framework.task_users) < _MAX_TASK_USERS:
            framework.task_users.add(framework.user_of(task))
    account_work.add(c, framework, agent.agent_id, list(plan.tasks.values()))
    if framework.caller.policy.audit is not None:
        tasks = {task_id: framework.user_of(task) for task_id, task in plan.tasks.items()}
        _audit(plan, "launch", role=plan.role, tasks=tasks)
    if c.observer is not None:
        for task in plan.tasks.values():
            c.observer.task_added(task)
    if framework.early_kills:
        for task_id in plan.tasks:
            # The pending kill was meant for an older task with the same ID.
            framework.early_kills.pop(task_id, None)
    c.counters["tasks_launched"] += len(plan.tasks)


def _audit(plan: LaunchPlan, action: str, **details: object) -> None:
    framework = plan.framework
    framework.caller.record(
        action, framework=framework.framework_id, agent=plan.agent.agent_id, **details
    )


def _obeys_limits(info: pb.TaskInfo, resources: Resources) -> bool:
    # A task can also use the GPUs of its executor.
    if info.executor.resources:
        resources += Resources.from_proto("executor.resources", info.executor.resources)
    return obeys_limits(resources, is_service=bool(unit_labels(info.labels).service))
