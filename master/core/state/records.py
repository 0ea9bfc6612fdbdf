"""Plain records for the master's tasks, offers, frameworks and agents.

Maps are keyed by ID string. A `link` is the number of a scheduler's or agent's current stream. Link
numbers are never reused.

Records that are created for every task are not dataclasses, because mypyc cannot compile a
generated constructor.
"""

from __future__ import annotations

import math
from collections import OrderedDict, deque
from collections.abc import Sequence
from dataclasses import InitVar, dataclass, field
from typing import Final, NamedTuple

from master.core.state import encoded_events
from master.core.state.ledger import Holder
from master.core.state.offer_timeout import OfferTimeout
from master.core.state.status_history import StatusHistory
from mesos_py.allocation import Grant, Need, Tenant
from mesos_py.base.clock import Now
from mesos_py.constraints import Constraint, Host
from mesos_py.model.loans import Loans
from mesos_py.model.precedence import precedence_of
from mesos_py.model.stopping import grace_of
from mesos_py.model.task_devices import has_devices
from mesos_py.model.task_states import TASK_RUNNING, TASK_STAGING, TaskState, is_terminal
from mesos_py.model.task_units import UnitLabels, unit_labels
from mesos_py.model.whole_cores import has_whole_cores
from mesos_py.resources import Resources
from mesos_py.resources.gpus import device_model
from mesos_py.security.authorization.launches import effective_user
from mesos_py.security.caller import UNRESTRICTED, Caller
from mesos_py.security.redaction import redact
from mesos_py.v1 import agent_pb2, security_pb2
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.maintenance_pb2 import InverseOfferStatus

_EXTRA_FIELDS: Final = (
    *("labels", "discovery", "container", "health_check", "kill_policy"),
    "max_completion_time",
)
type ExecutorKey = tuple[str, str]  # (agent_id, executor_id)


class KillCause(NamedTuple):
    """The reason and message to report if a kill by the master terminates the task."""

    reason: pb.TaskStatus.Reason.ValueType
    message: str


class Task:
    """A launched task, tracked until its terminal update is acknowledged.

    `state` is the latest state that the agent reported. `update_state` and `update_uuid` describe
    the update last forwarded to the framework.
    """

    update_state: TaskState.ValueType | None = None
    update_uuid: bytes = b""
    launched_wall_s: float | None = None
    ended_wall_s: float | None = None
    # Whether the task runs on the short-task share.
    short: bool = False
    # The cost of revoking the task, if the framework declared one.
    revocation_cost: float | None = None
    # Labels, discovery, container and so on, where the task has any.
    extras: pb.Task | None = None
    # A pending kill is resent whenever the agent re-registers.
    kill_pending: bool = False
    pending_kill: pb.KillPolicy | None = None
    kill_cause: KillCause | None = None
    # Whether the pending kill has a longer grace period than a preemption would give.
    has_long_grace: bool = False
    # When the task ended or became unreachable. Unlike `ended_wall_s`, this time is on the master's
    # clock.
    released_wall_s: float | None = None
    # None if the task has never lent its CPUs.
    loans: Loans | None = None
    # The time limit after the latest extension that the agent has confirmed, or 0.
    extended_s: float = 0.0
    idle: Idleness | None = None
    # The warning that a process outside the cluster uses one of the task's GPUs, or "".
    gpu_intrusion: str = ""
    # The cached value of `unit`, which the allocator reads for every preemption candidate.
    _unit: UnitLabels | None = None
    # The cached description of this task for the allocator.
    tenant: Tenant | None = None

    def __init__(
        self,
        framework_id: str,
        task_id: str,
        agent_id: str,
        name: str,
        role: str,
        resources: Resources,
        executor_id: str | None = None,
        *,
        state: TaskState.ValueType = TASK_STAGING,
    ) -> None:
        self.framework_id = framework_id
        self.task_id = task_id
        self.agent_id = agent_id
        self.name = name
        self.role = role
        self.resources = resources
        self.executor_id = executor_id
        self.state = state
        self.statuses = StatusHistory()
        # Monotonic time; -inf if the agent did not report it.
        self.launched_s = -math.inf

    @property
    def holder(self) -> Holder:
        # This skips the Python-level constructor, which would double the cost.
        return tuple.__new__(
            Holder, (self.framework_id, self.role, "task", self.task_id, self.short)
        )

    @property
    def precedence(self) -> int:
        return 0 if self.extras is None else precedence_of(self.extras.labels)

    @property
    def unit(self) -> UnitLabels:
        """The task's gang, service and priority, parsed from its labels."""
        if self._unit is None:
            self._unit = UnitLabels() if self.extras is None else _unit_of(self.extras)
        return self._unit

    @property
    def kill_grace_s(self) -> float:
        """The grace period of the pending kill or of the task's policy; 0 if unset."""
        if (grace_s := grace_of(self.pending_kill)) is None and self.extras is not None:
            grace_s = grace_of(self.extras.kill_policy)
        return grace_s or 0.0

    @property
    def is_terminating(self) -> bool:
        """Whether the task has ended, or is being killed with a short grace period."""
        return is_terminal(self.state) or (self.kill_pending and not self.has_long_grace)

    @property
    def until_s(self) -> float:
        """The monotonic time at which the task reaches its time limit, or infinity.

        Loans that have ended postpone the limit. The current loan does not count yet.
        """
        if self.extras is None or self.launched_s == -math.inf:
            return math.inf
        lent_s = 0.0 if self.loans is None else self.loans.ended_s
        return self.launched_s + lent_s + time_limit_s(self.extras)

    @property
    def is_lending(self) -> bool:
        return self.loans is not None and self.loans.since_s is not None

    def can_lend_on(self, agent: Agent) -> bool:
        """Return whether the task may lend its CPUs, and its agent can slow it now."""
        return (
            self.unit.pausable
            and not self.unit.service
            and self.state == TASK_RUNNING
            and self.executor_id is None
            and not self.kill_pending
            and not has_devices(self.resources)
            and agent.can_lend
            and not agent.is_preempting
            and agent.link is not None
            and not agent.leaving
        )

    @property
    def reported_state(self) -> TaskState.ValueType:
        """The state to report out of band: the last one forwarded, otherwise the latest.

        This keeps reconciliation from overtaking updates that are still queued.
        """
        return self.update_state if self.update_state is not None else self.state


def _unit_of(extras: pb.Task) -> UnitLabels:
    unit = unit_labels(extras.labels)
    if unit.pausable and has_whole_cores(extras.labels):
        # A loan would be useless, because no other task could use this task's exclusive cores.
        unit = unit._replace(pausable=False)
    return unit


def time_limit_s(info: pb.TaskInfo | pb.Task) -> float:
    """Return the task's `max_completion_time`, or infinity."""
    if not info.HasField("max_completion_time"):
        return math.inf
    return info.max_completion_time.nanoseconds / 1e9


def cost_of(info: pb.TaskInfo | pb.Task) -> float | None:
    """Return the task's declared revocation cost, or None if it is unset or invalid."""
    cost = info.revocation_cost
    return cost if info.HasField("revocation_cost") and cost >= 0 else None


def extras_of(info: pb.TaskInfo | pb.Task, user: str) -> pb.Task | None:
    """Extract rarely set task fields, such as labels, without secrets. Return None if empty."""
    given = [name for name in _EXTRA_FIELDS if info.HasField(name)]
    is_member = (
        info.default_executor
        if isinstance(info, pb.Task)
        else info.executor.type == pb.ExecutorInfo.DEFAULT
    )
    if not given and not user and not info.limits and not is_member:
        return None
    extras = pb.Task()
    for name in given:
        getattr(extras, name).CopyFrom(getattr(info, name))
    redact(extras)
    if user:
        extras.user = user
    if is_member:
        extras.default_executor = True
    for name, limit in info.limits.items():
        extras.limits[name].CopyFrom(limit)
    return extras if extras.ByteSize() else None


class AccountTask:
    """A task that a leader has launched for a Unix account; see `tasks.account_work`."""

    def __init__(
        self, account: str, grace_s: float = math.inf, until_wall_s: float = math.inf
    ) -> None:
        self.account = account
        # Both are infinite until the task is killed: its grace period, and the resulting deadline.
        self.grace_s = grace_s
        self.until_wall_s = until_wall_s


@dataclass(slots=True)
class Executor:
    """A custom executor; its own resources are charged once."""

    framework_id: str
    agent_id: str
    executor_id: str
    role: str
    info: pb.ExecutorInfo
    resources: Resources
    # The framework's user at the executor's launch, if that differs from the current user.
    user: str = ""
    launched_wall_s: float = 0.0

    @property
    def holder(self) -> Holder:
        return Holder(self.framework_id, self.role, "executor", self.executor_id)


@dataclass(slots=True)
class Operation:
    """An offer operation with an ID whose final status has not been acknowledged.

    `message` is the version last sent to or received from the agent.
    """

    framework_id: str
    agent_id: str
    message: pb.Operation

    @property
    def operation_id(self) -> str:
        return self.message.info.id.value

    @property
    def uuid(self) -> bytes:
        return self.message.uuid.value

    @property
    def pending(self) -> bool:
        return self.message.latest_status.state == pb.OPERATION_PENDING


class StreamAttempt(NamedTuple):
    """A peer's process instance and attempt number, used to order its streams."""

    instance: str = ""
    attempt: int = 0

    def is_superseded_by(self, last: StreamAttempt) -> bool:
        """Return whether `last` is the same or a newer attempt by the same process."""
        return bool(self.instance) and self.instance == last.instance and self <= last


NO_ATTEMPT: Final = StreamAttempt()


class Offer:
    """An outstanding offer, made from one of the allocator's `Grant` decisions."""

    def __init__(self, offer_id: str, grant: Grant, made_s: float) -> None:
        self.offer_id = offer_id
        self.framework_id = grant.framework_id
        self.role = grant.role
        self.agent_id = grant.agent_id
        self.resources = grant.resources
        # Maximum task duration, for offers of the short-task share and for backfill.
        self.max_task_s = grant.max_task_s
        self.backfill = grant.backfill
        # Monotonic creation time, and the timeout (0 means none).
        self.made_s = made_s
        self.timeout_s = 0.0


@dataclass(slots=True)
class InverseOffer:
    """An outstanding request that a framework vacate its resources on an agent."""

    offer_id: str
    framework_id: str
    agent_id: str
    resources: Resources
    # The stream on which the inverse offer was sent.
    link: int
    # Set if the inverse offer announces a drain instead of scheduled maintenance.
    drain_deadline_ns: int | None = None


class InverseFilter(NamedTuple):
    """A filter that suppresses inverse offers on one stream until `until_s`."""

    link: int
    until_s: float


type InverseKey = tuple[str, str]  # (agent_id, framework_id)


@dataclass(slots=True)
class InverseOfferState:
    """The state of maintenance inverse offers. `agents` are rechecked in the next cycle."""

    offers: dict[str, InverseOffer] = field(default_factory=dict)
    filters: dict[InverseKey, InverseFilter] = field(default_factory=dict)
    statuses: dict[InverseKey, InverseOfferStatus] = field(default_factory=dict)
    agents: set[str] = field(default_factory=set)
    # Indexes of `offers`.
    by_agent: dict[str, dict[str, InverseOffer]] = field(default_factory=dict)
    by_framework: dict[str, dict[str, InverseOffer]] = field(default_factory=dict)
    # By agent: the frameworks with an entry in `statuses`, and so perhaps in `filters`.
    asked: dict[str, set[str]] = field(default_factory=dict)


@dataclass(slots=True)
class Tally:
    """A count of refusals of one kind, with the latest time and message."""

    code: str
    message: str
    count: int = 0
    last_wall_s: float = 0.0
    agent_id: str = ""


@dataclass(slots=True)
class OfferStats:
    """Offer counts by outcome; expired offers also count as rescinded.

    `answer_s` is the total response time of accepted and declined offers.
    """

    sent: int = 0
    accepted: int = 0
    declined: int = 0
    expired: int = 0
    rescinded: int = 0
    answer_s: float = 0.0


@dataclass(slots=True)
class Needs:
    """A framework's declared needs and the part accepted under its need limits.

    `rows` holds the accepted needs in allocator form; `reductions` describes each reduction.
    """

    declared: list[pb.Request] = field(default_factory=list)
    accepted: list[pb.Request] = field(default_factory=list)
    rows: tuple[Need, ...] = ()
    reductions: list[str] = field(default_factory=list)
    # Whether the needs came with an example task, which the framework may launch.
    has_example: bool = False


@dataclass(slots=True)
class NeedsState:
    """Bookkeeping for NEEDS events.

    `unanswered` frameworks are due an event; `waiting` ones were last reported as not admitted.
    """

    unanswered: set[str] = field(default_factory=set)
    waiting: dict[str, str] = field(default_factory=dict)


@dataclass(slots=True)
class GuaranteeThrottle:
    """Rate-limit state for guarantees: the last broadcast time and the lookups since."""

    pushed_s: float = -math.inf
    looked_up: int = 0
    # Disables guarantee updates. Simulations set this if their frameworks ignore the updates.
    muted: bool = False


@dataclass(slots=True)
class Framework:
    framework_id: str
    info: pb.FrameworkInfo
    roles: tuple[str, ...]
    registered: Now
    link: int | None = None
    # The scheduler that subscribed last.
    caller: Caller = UNRESTRICTED
    # The roles that the ACLs no longer allow. The framework keeps its tasks in these roles, but
    # gets no new resources.
    withdrawn_roles: frozenset[str] = frozenset()
    # Some of the users, other than `info.user`, that its tasks were launched as.
    task_users: set[str] = field(default_factory=set)
    # None before its first offer.
    offer_timeout: OfferTimeout | None = None
    reregistered: Now | None = None
    unregistered: Now | None = None
    stream_attempt: StreamAttempt = NO_ATTEMPT
    # Known only from what agents reported; it has not subscribed to this master.
    recovered: bool = False
    # Whether the last stream ended through a fault of this master, such as a crashed front end.
    interrupted: bool = False
    # The ID predates this term, so the framework may have tasks on agents that have not
    # re-registered. Kills of such tasks wait in `early_kills`.
    predates_term: bool = False
    # Whether any task has had a `revocation_cost`. If not, no task can be preemptible.
    has_declared_costs: bool = False
    # Whether its user has been told of keeping another user waiting, for as long as that lasts.
    warned_as_holder: bool = False
    early_kills: dict[str, pb.KillPolicy | None] = field(default_factory=dict)
    partition_aware: bool = False
    suppressed: frozenset[str] = frozenset()
    constraints_proto: sched.OfferConstraints | None = None
    constraints: dict[str, Constraint] = field(default_factory=dict)
    min_free: dict[str, Sequence[Resources]] = field(default_factory=dict)
    offers: set[str] = field(default_factory=set)
    tasks: dict[str, Task] = field(default_factory=dict)
    unreachable_tasks: dict[str, Task] = field(default_factory=dict)
    completed_tasks: deque[Task] = field(default_factory=deque)
    executors: dict[ExecutorKey, Executor] = field(default_factory=dict)
    # By UUID, because framework-assigned IDs need not be unique.
    operations: dict[bytes, Operation] = field(default_factory=dict)
    # Operation ID -> UUID -> operation.
    operations_by_id: dict[str, dict[bytes, Operation]] = field(default_factory=dict)
    # The latest requests on this stream, for EXPLAIN.
    requests: list[pb.Request] = field(default_factory=list)
    needs: Needs = field(default_factory=Needs)
    # The guarantee last sent to the framework, in thousandths.
    guaranteed: dict[str, int] = field(default_factory=dict)
    offers_sent: int = 0
    last_offer_wall_s: float | None = None
    refusals: dict[tuple[str, str], Tally] = field(default_factory=dict)
    # By role.
    offer_stats: dict[str, OfferStats] = field(default_factory=dict)
    # Derived from `info` by `set_info`. `refines` is the RESERVATION_REFINEMENT capability.
    encoded_info: bytes = field(init=False, repr=False)
    multi_role: bool = field(init=False)
    refines: bool = field(init=False)
    is_gpu_capable: bool = field(init=False)

    def __post_init__(self) -> None:
        self.set_info(self.info)

    def set_info(self, info: pb.FrameworkInfo) -> None:
        """Replace `info`, which must not be modified afterwards."""
        capabilities = {each.type for each in info.capabilities}
        self.info, self.encoded_info = info, info.SerializeToString()
        self.multi_role = pb.FrameworkInfo.Capability.MULTI_ROLE in capabilities
        self.refines = pb.FrameworkInfo.Capability.RESERVATION_REFINEMENT in capabilities
        self.is_gpu_capable = pb.FrameworkInfo.Capability.GPU_RESOURCES in capabilities

    @property
    def connected(self) -> bool:
        return self.link is not None

    @property
    def allowed_roles(self) -> tuple[str, ...]:
        return tuple(role for role in self.roles if role not in self.withdrawn_roles)

    @property
    def silent(self) -> bool:
        """Whether offers are paused because the framework left some unanswered."""
        return self.offer_timeout is not None and self.offer_timeout.silent

    def user_of(self, record: Task | Executor) -> str:
        """Return the user that a task or executor of this framework runs as."""
        if isinstance(record, Executor):
            return effective_user(record.info.command.user, record.user, self.info.user)
        own = "" if record.extras is None else record.extras.user
        return own or self.info.user or effective_user()

    def find(self, task_id: str) -> Task | None:
        """Return the active or unreachable task with this ID, if any."""
        return self.tasks.get(task_id) or self.unreachable_tasks.get(task_id)


@dataclass(slots=True)
class Standby:
    """A scheduler instance waiting to take over; its SUBSCRIBE `call` runs on promotion."""

    link: int
    call: sched.Call
    stream_attempt: StreamAttempt
    # The queue position last sent to the standby; -1 if none was sent.
    reported_position: int = -1

    @property
    def name(self) -> str:
        """A display name made of the standby's hostname, client and instance."""
        subscribe = self.call.subscribe
        given = (subscribe.framework_info.hostname, subscribe.client, subscribe.instance)
        return " ".join(part for part in given if part) or f"link {self.link}"


class PolicyStatus(NamedTuple):
    """The security policy that an agent enforces; see `security.Status`."""

    version: int
    digest: str
    problem: str


@dataclass(slots=True)
class PolicyDistribution:
    """The security policy that agents should enforce, and the agents that wait for it."""

    # The policy stored in the registry. If there is none yet, agents' policies are compared with
    # `files_digest`, the digest of this master's policy files.
    revision: security_pb2.Revision = field(default_factory=security_pb2.Revision)
    files_digest: str = ""
    # Whether distribution is suspended while a new leader stores its first policy revision.
    paused: bool = False
    queue: OrderedDict[str, None] = field(default_factory=OrderedDict)
    not_before_s: float = 0.0


class Device(NamedTuple):
    """One of an agent's devices, with the fields of `AgentDevice`."""

    resource: str
    name: str
    problem: str
    assigned: bool
    withheld: bool
    cause: str = ""
    # `AgentDevice.index`. A tuple already has a method named `index`.
    position: str = ""
    model: str = ""
    memory_total_bytes: int | None = None
    memory_used_bytes: int | None = None
    utilization: int | None = None
    idle_seconds: int = 0
    outside_users: tuple[str, ...] = ()

    @property
    def gpu_model(self) -> str:
        """The name by which requests select the device."""
        return device_model(self.model, is_slice=":" in self.position)

    def to_proto(self) -> pb.AgentDevice:
        fields = self._asdict()
        return pb.AgentDevice(index=fields.pop("position"), **fields)


class Idleness(NamedTuple):
    """The state of a task whose owner has been warned of idle GPUs.

    Attributes:
        limit_s: The role's `max_gpu_idle` at the time of the warning, or infinity.
        reclaim_s: The monotonic time from which waiting work may preempt the task.
        is_reclaimable: Whether the agent has reported the GPUs as idle since `reclaim_s`.
    """

    warning: pb.IdleGpus
    limit_s: float
    reclaim_s: float
    is_reclaimable: bool = False


@dataclass(slots=True)
class Agent:
    agent_id: str
    first_info: InitVar[pb.AgentInfo]
    host: Host
    total: Resources
    version: str
    # None if the agent never registered with this master.
    registered: Now | None
    capabilities: tuple[pb.AgentInfo.Capability.Type.ValueType, ...] = ()
    link: int | None = None
    stream_attempt: StreamAttempt = NO_ATTEMPT
    reregistered: Now | None = None
    # Unresponsive or unregistering, and therefore no longer offered.
    leaving: bool = False
    # Set while the agent is unreachable (its row is then not in the ledger).
    unreachable: Now | None = None
    disconnected: Now | None = None
    # (framework_id, task_id) of all tasks placed here that have not been forgotten.
    tasks: set[tuple[str, str]] = field(default_factory=set)
    # Recently acknowledged terminal updates, oldest first: UUID -> (framework ID, task ID, value of
    # `round_trips`). A retry may arrive after the framework has reused the task ID.
    terminal_acks: dict[bytes, tuple[str, str, int]] = field(default_factory=dict)
    executors: set[tuple[str, str]] = field(default_factory=set)
    offers: set[str] = field(default_factory=set)
    # The framework IDs for which the agent reported containers launched by the ID's previous owner.
    reused_ids: frozenset[str] = frozenset()
    # By uuid.
    operations: dict[bytes, Operation] = field(default_factory=dict)
    # The bearer token for the master's calls to the agent.
    access_token: str = field(default="", repr=False)
    pings_unanswered: int = 0
    ping_sequence: int = 0
    # The number of pings that were answered before the next one was sent.
    round_trips: int = 0
    # Mirrors the durable state of the agent's registry record.
    deactivated: bool = False
    drain: pb.DrainInfo | None = None
    # The maintenance window of the agent's machine, if any.
    unavailability: pb.Unavailability | None = None
    # Whether the agent is known to be in drain mode, in which it drops new tasks.
    drain_sent: bool = False
    # The framework and task IDs of the tasks whose owners have been told the drain's deadline.
    drain_warned: frozenset[tuple[str, str]] = frozenset()
    # The latest report since the agent last registered.
    network: pb.NetworkUsage | None = None
    # The version and status of the policy that the agent enforces, or None if it reports none.
    policy: PolicyStatus | None = None
    # Identifies the agent's work directory during one boot. See `master.core.agents.clones`.
    origin: str = ""
    # Possible clones: other processes that tried to register with this agent's ID. Maps each
    # process's instance name to the value of `round_trips` at its first attempt.
    rivals: dict[str, int] = field(default_factory=dict)
    # False if the agent's local task history was known to be empty when the agent registered. None
    # if the agent keeps no task history.
    has_history: bool | None = None
    # The messages of the agent's failing health checks, by check name.
    problems: dict[str, str] = field(default_factory=dict)
    devices: tuple[Device, ...] = ()
    # Set only if the agent has GPUs of several models.
    gpu_models: pb.GpuModels | None = None
    # Whether the agent slows a task on PAUSE_TASK.
    can_lend: bool = False
    forwards_services: bool = False
    # Whether a transaction is waiting for preempted tasks on this agent to exit. A loan would
    # give their CPUs to other work.
    is_preempting: bool = False
    # The cores and MB that its containers used at its last ping reply.
    usage: tuple[float, float] | None = None
    # Both are set by `set_info`. A message object would take ten times the memory.
    encoded_info: bytes = field(init=False, repr=False)
    offer_fields: bytes = field(init=False, repr=False)

    def __post_init__(self, first_info: pb.AgentInfo) -> None:
        self.set_info(first_info)

    @property
    def info(self) -> pb.AgentInfo:
        """A new copy of the agent's description."""
        return pb.AgentInfo.FromString(self.encoded_info)

    def set_info(self, info: pb.AgentInfo) -> None:
        self.encoded_info = info.SerializeToString()
        self.offer_fields = encoded_events.offer_agent_fields(self.agent_id, info)

    def was_acknowledged(self, framework_id: str, task_id: str, uuid: bytes) -> bool:
        """Return whether this terminal update was acknowledged recently."""
        known = self.terminal_acks.get(uuid)
        return known is not None and known[:2] == (framework_id, task_id)

    @property
    def draining(self) -> bool:
        return self.drain is not None and self.drain.state == pb.DRAINING

    @property
    def evacuating(self) -> bool:
        """Whether a drain is waiting for tasks to end or move, and has killed nothing yet."""
        has_deadline = self.drain is not None and self.drain.HasField("deadline")
        return has_deadline and self.draining and not self.drain_sent

    @property
    def evacuate_s(self) -> float:
        """The stored deadline of a drain that is waiting, as a Unix time, or else infinity."""
        if self.drain is None or not self.evacuating:
            return math.inf
        return self.drain.deadline.nanoseconds / 1e9

    @property
    def why_inactive(self) -> str:
        """The reason that the agent is not offered, or "" if it is active."""
        if self.draining:
            return "the agent is being drained by an operator"
        if self.drain is not None:
            return "the agent has been drained by an operator"
        if self.deactivated:
            return "the agent is deactivated by an operator"
        if self.leaving:
            return "the agent is unresponsive or shutting down"
        if not self.connected:
            return "the agent is disconnected"
        if self.problems:
            return f"the agent is unhealthy: {'; '.join(self.problems.values())}"
        return ""

    @property
    def connected(self) -> bool:
        return self.link is not None


@dataclass(slots=True)
class ExpectedAgent:
    """An agent in the registry that has not re-registered with this master yet."""

    agent_id: str
    info: pb.AgentInfo
    # The agent's version and why it was refused, if it is too old to re-register.
    version: str = ""
    refusal: str = ""


@dataclass(slots=True)
class Admission:
    """A registration that is waiting for its registry write.

    `id_generated` is true if this master generated the ID and has not sent it to the agent yet.
    """

    agent_id: str
    link: int
    info: pb.AgentInfo
    register: agent_pb2.Call.Register
    stream_attempt: StreamAttempt
    id_generated: bool


@dataclass(slots=True)
class Recovery:
    """The progress of agent re-registration after a failover.

    Attributes:
        total: Number of agents expected.
        missing: Expected agents that have not re-registered.
        known: All agents that the registry listed at the start of the term.
        held: Whether offers are paused until enough agents return.
        held_until_s: When that pause ends at the latest.
        postponed: Whether too many are missing to mark any as unreachable.
        arrival_s: When an expected agent last returned, or connections were last seen waiting.
    """

    total: int = 0
    missing: set[str] = field(default_factory=set)
    known: frozenset[str] = frozenset()
    held: bool = False
    held_until_s: float = 0.0
    postponed: bool = False
    arrival_s: float = float("-inf")
