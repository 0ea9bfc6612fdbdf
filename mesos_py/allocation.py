"""The allocator plug-in interface, which decides which framework is offered which resources.

An allocator performs no I/O. It receives events, reads free resources through a `ClusterView` and
returns grants. It does not read a clock or keep its own resource accounting: the ledger behind the
view is the only source of truth.

The master calls it as follows:

- `tell(event)` for each change, immediately and in order. This must be cheap.
- `allocate(view, now_s)` once the coalescing window of the first change has passed. Every grant
  becomes an offer before anything else happens. If the ledger rejects a grant, which indicates a
  bug, the grant is dropped, counted and logged, and its agent is reported as changed.
- `next_wake_s()` after each cycle, to schedule a cycle for when a filter expires.
- `revocations(view, now_s)`, `reduced()` and `called_off()` after each cycle, to start, shrink and
  cancel revocations.
  The master notifies the framework, waits and kills tasks. The allocator holds the freed resources
  for the beneficiary.
- `pauses()` before and after each cycle, to begin and end CPU loans.
- `claim_gate(...)` for each transaction of a shared-state scheduler, between cycles.
- `explain`, `standings`, `guarantees` and `waiting` for operator queries. These may be slow, but
  must not change state.

Register a third-party allocator in the entry-point group `mesos_py.allocators`, as a factory that
takes `AllocatorOptions`. It needs no imports from the master. Every allocator must pass the test
suite in `mesos_py.testing.allocator_contract`.
"""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, Protocol

from mesos_py.cell.outlook import Outlook as Outlook  # noqa: PLC0414 (public here)
from mesos_py.constraints import ANYWHERE, Constraint, Host, Where
from mesos_py.model.task_units import UnitLabels, is_preemptible
from mesos_py.policy import RolePolicy
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY

# --- Events --------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Window:
    """A period for which an operator has booked an agent: an advance reservation or maintenance.

    A task whose time limit overlaps the period cannot use the booked resources, unless the task
    belongs to `role` or to a role below it. Times are on the monotonic clock.

    Attributes:
        name: The name of the reservation. Empty for maintenance.
        role: The role that the resources are booked for. Empty for maintenance.
        end_s: The end of the period, which may be infinite.
        resources: The booked scalars, or EMPTY for all unreserved resources of the agent.
        closed_s: When tasks without a time limit become excluded too. Infinite for maintenance.
    """

    name: str
    role: str
    start_s: float
    end_s: float
    resources: Resources = EMPTY
    closed_s: float = math.inf


@dataclass(frozen=True, slots=True)
class AgentRow:
    """The allocator's view of an agent.

    Attributes:
        host: Host name and attributes, for offer constraints.
        total: All resources of the agent.
        active: Whether the agent's resources may be offered.
        why_inactive: Human-readable reason when `active` is false.
        reachable: Whether the agent responds to the master.
        windows: The agent's advance reservations and maintenance. Some may have ended.
        evacuate_s: A finite number while a drain waits for services to move, and otherwise
            infinity. The drain with the earliest deadline has the lowest number.
    """

    agent_id: str
    host: Host
    total: Resources
    active: bool = True
    why_inactive: str = ""
    reachable: bool = True
    windows: tuple[Window, ...] = ()
    evacuate_s: float = math.inf


@dataclass(frozen=True, slots=True)
class Need:
    """One part of a framework's total demand, including resources that it already holds.

    When a framework changes its needs in a role, its earlier refusals in that role no longer apply.

    Attributes:
        role: One of the framework's roles.
        resources: Size of one task, which must fit on a single agent.
        count: Number of tasks.
        agent_id: Required agent, or empty for any agent that the role may use.
        mandatory: Whether the framework is unable to run with less.
        name: Display name.
        where: Further restrictions on the agents.
        gang: Whether the tasks that are not running yet can only start together.
        per_agent: Maximum number of gang members on one agent, or 0 for no limit.
        max_task_s: The time limit of each task, if it has one.
        priority: The rank among the user's own work, highest first.
        service: Whether the tasks are instances of a service.
        preemptible: Whether the tasks will have a low revocation cost.
        surge: Whether the tasks replace instances of a service that still run or have just ended.
        same: An attribute for which all agents of a gang must have the same value, or "".
        same_is_preferred: Whether the gang starts on any agents rather than wait to satisfy `same`.
        interactive: Whether the tasks start before the user's waiting batch work of equal priority.
        queued_s: The monotonic time that orders the tasks among the user's own waiting work, or
            None to use the time at which they began to wait.
        submitted_s: The monotonic time at which the tasks were submitted, or None if unknown.
        gpu_model: The model that the tasks require on an agent with several GPU models, or "".
    """

    role: str
    resources: Resources
    count: int = 1
    agent_id: str = ""
    mandatory: bool = False
    name: str = ""
    where: Where = ANYWHERE
    gang: bool = False
    per_agent: int = 0
    max_task_s: float | None = None
    priority: int = 0
    service: bool = False
    preemptible: bool = False
    surge: bool = False
    same: str = ""
    same_is_preferred: bool = False
    interactive: bool = False
    queued_s: float | None = None
    submitted_s: float | None = None
    gpu_model: str = ""


@dataclass(frozen=True, slots=True)
class FrameworkRow:
    """The allocator's view of a framework.

    Attributes:
        suppressed: Roles in which the framework wants no offers.
        active: Whether the framework is connected and may receive offers.
        gpu_capable: Whether the framework has the GPU_RESOURCES capability.
        min_free: Minimum offer sizes by role (OfferFilters in Mesos). An agent is offered only if
            one of them fits its free resources. A missing role uses the default from
            `AllocatorOptions`; an empty list means no minimum.
        constraints: Offer constraints by role. A missing role accepts every agent.
        priority: Rank among the frameworks of a role, highest first.
        needs: Declared demand, as far as the operator allows it. The needs of an inactive framework
            protect its resources but do not trigger revocations.
        silent: Whether the framework left offers unanswered. If so, it is inactive until it sends a
            call or a backoff period ends. Its refusals stay in effect.
        refines: Whether the framework may be offered refined reservations.
        watching: Whether the framework watches the cell state. It can then use revoked resources
            through transactions, even in suppressed roles.
        user: The principal or, without logins, the Unix user. The frameworks of a user have one
            share of a role between them. If empty, the framework counts as a separate user.
        uses_gpu_surplus: Whether a framework that is not `gpu_capable` may use the CPUs and memory
            of an agent with GPUs, beyond the part that is set aside for each free GPU.
    """

    framework_id: str
    name: str
    roles: tuple[str, ...]
    suppressed: frozenset[str] = frozenset()
    active: bool = True
    gpu_capable: bool = False
    min_free: Mapping[str, Sequence[Resources]] = field(default_factory=dict)
    constraints: Mapping[str, Constraint] = field(default_factory=dict)
    priority: int = 0
    needs: tuple[Need, ...] = ()
    silent: bool = False
    refines: bool = False
    watching: bool = False
    user: str = ""
    uses_gpu_surplus: bool = False


@dataclass(frozen=True, slots=True)
class AgentChanged:
    """An agent was added or updated."""

    agent: AgentRow
    attributes_changed: bool = False


@dataclass(frozen=True, slots=True)
class AgentRemoved:
    """An agent was removed from the cluster."""

    agent_id: str


@dataclass(frozen=True, slots=True)
class FrameworkChanged:
    """A framework was added or updated."""

    framework: FrameworkRow


@dataclass(frozen=True, slots=True)
class FrameworkRemoved:
    """A framework was removed from the cluster."""

    framework_id: str


@dataclass(frozen=True, slots=True)
class Freed:
    """Resources became free on an agent, for example because a task or an offer ended."""

    agent_id: str


@dataclass(frozen=True, slots=True)
class Refusal:
    """A decline filter: the framework does not want `resources` on this agent until `until_s`.

    The filter blocks only offers contained in `resources`; a larger offer passes. Several filters
    may apply to the same framework, role and agent. Once tasks of the framework have ended, the
    filter no longer blocks its unmet needs. If `max_task_s` is set, only offers with that task
    duration limit are blocked.

    The event is also sent with `until_s` not in the future, after a decline without a filter or an
    expired offer. It then blocks nothing, but shows that the framework passed on resources that
    others may be waiting for.
    """

    framework_id: str
    role: str
    agent_id: str
    resources: Resources
    until_s: float
    max_task_s: float | None = None


@dataclass(frozen=True, slots=True)
class Revived:
    """A framework revived offers: clear its filters in these roles and reconsider all agents."""

    framework_id: str
    roles: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class PolicyChanged:
    """The policy of a role was replaced. An empty `RolePolicy()` means that it has none."""

    role: str
    policy: RolePolicy


@dataclass(frozen=True, slots=True)
class RevocationEnded:
    """A revocation completed or was cancelled. `freed` is true if the resources were released."""

    revocation: Revocation
    freed: bool


@dataclass(frozen=True, slots=True)
class PastUsage:
    """Each user's recent resource usage.

    The master sends this event periodically, and only with `--usage-half-life`.

    Attributes:
        by_owner: Maps (role, user) to the exponentially weighted mean of the scalar resources that
            the user's tasks held, in thousandths. Each event replaces the previous values.
    """

    by_owner: Mapping[tuple[str, str], Mapping[str, int]]


type Event = (
    AgentChanged
    | AgentRemoved
    | FrameworkChanged
    | FrameworkRemoved
    | Freed
    | Refusal
    | Revived
    | PolicyChanged
    | RevocationEnded
    | PastUsage
)

# --- Cluster view and results --------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Tenant:
    """A running task that is a candidate for revocation. Also used to describe offers.

    Attributes:
        resources: Resources released when the task ends, excluding those of its executor.
        since_s: Launch time on the monotonic clock, or -inf if the agent did not report it.
        cost: Cost of killing the task, if the framework declared one.
        short: Whether the task uses capacity set aside for short tasks.
        precedence: The precedence of the transaction that launched the task, otherwise 0.
        agent_id: The task's agent. It may be empty in entries that describe offers.
        until_s: The monotonic time at which the task reaches its time limit, or infinity.
        reserved: The reserved resources of an offer, which `resources` omits.
        missing: The part of `resources` that consists of missing devices.
        unit: The task's gang, service and priority.
        ready: Whether an instance of a service is running and healthy. True for other tasks.
        can_pause: Whether the task may lend its CPUs now. This API calls a CPU loan a *pause*.
        paused_s: The total length of the task's loans that have ended. `until_s` includes them.
        paused_since_s: When the current loan began, or None if the task is not lending.
        resumes_s: When the current loan ends at the latest.
        recent_loans: The start and end of each loan that ended in the last hour, oldest first.
        is_idle: Whether the task has left its GPUs unused for longer than its role allows.
    """

    framework_id: str
    role: str
    task_id: str
    resources: Resources
    since_s: float
    cost: float | None = None
    short: bool = False
    precedence: int = 0
    agent_id: str = field(default="", compare=False)
    until_s: float = math.inf
    reserved: Resources = EMPTY
    missing: Resources = EMPTY
    unit: UnitLabels = UnitLabels()  # noqa: RUF009 (immutable)
    ready: bool = True
    can_pause: bool = False
    paused_s: float = 0.0
    paused_since_s: float | None = None
    resumes_s: float = math.inf
    recent_loans: tuple[tuple[float, float], ...] = ()
    is_idle: bool = False

    @property
    def reusable(self) -> Resources:
        """The resources that are freed when the task ends, excluding missing devices."""
        return self.resources if self.missing is EMPTY else self.resources - self.missing


class ClusterView(Protocol):
    """Read-only view of the resource ledger.

    Methods are O(1) unless noted. Mappings hold scalar quantities in thousandths, by resource name.
    """

    def free(self, agent_id: str) -> Resources:
        """Return the agent's unoffered, unallocated resources (EMPTY if the agent is unknown)."""
        ...

    def held(self, framework_id: str, role: str) -> Mapping[str, int]:
        """Return the total offered and allocated to a framework in one role."""
        ...

    def offered_to(self, framework_id: str, role: str) -> Mapping[str, int]:
        """Return the resources in a framework's outstanding offers, which `held` includes.

        The cost is linear in the number of the framework's offers.
        """
        return {}

    def held_by_role(self, role: str) -> Mapping[str, int]:
        """Return the total held in a role, including by frameworks that have left the role."""
        ...

    def held_under(self, role: str) -> Mapping[str, int]:
        """Return the total held in a role and its descendants ("a" includes "a/b")."""
        ...

    def held_for_long(self, agent_id: str) -> Mapping[str, int]:
        """Return the total offered or allocated on an agent, excluding short-task grants."""
        ...

    def holdings(self, agent_id: str) -> Mapping[tuple[str, str], Mapping[str, int]]:
        """Return what is offered or allocated on an agent, by framework and role. O(tasks)."""
        ...

    def tenants(self, agent_id: str) -> Sequence[Tenant]:
        """Return the revocable tasks on an agent. O(tasks); used only for revocation."""
        ...

    def tenants_of(self, framework_id: str) -> Sequence[Tenant]:
        """Return a framework's revocable tasks on all agents. O(its tasks)."""
        return ()

    def preemptible_of(self, framework_id: str) -> Sequence[Tenant]:
        """Return the preemptible tasks among `tenants_of`."""
        return [task for task in self.tenants_of(framework_id) if is_preemptible(task.cost)]

    def leaving(self, agent_id: str) -> Sequence[Tenant]:
        """Return the tasks on an agent that were killed and should exit soon. O(tasks)."""
        return ()

    def paused(self) -> Sequence[Tenant]:
        """Return the lending tasks of all agents. O(lending tasks).

        A lending task still counts as holding all of its resources. Its unreserved CPUs are also
        part of `free` until other tasks use them.
        """
        return ()

    def mixed_gpus(self, agent_id: str) -> Sequence[tuple[str, tuple[str, str] | None]]:
        """Return the usable GPUs of an agent that has several models, and otherwise nothing.

        Each entry has the model, and the framework and task IDs of its holder, or None if free.
        """
        return ()

    def overdrawn(self, agent_id: str) -> int:
        """Return the amount of CPU by which an agent's tasks exceed the agent's total.

        This happens when a loan ends while other tasks still use its CPUs.
        """
        return 0

    def offers_to(self, framework_id: str) -> Sequence[Tenant]:
        """Return a framework's outstanding offers, with their agents. O(its offers)."""
        return ()

    def on_offer(self, agent_id: str) -> Sequence[Tenant]:
        """Return the outstanding offers of an agent. O(offers); used only for revocation.

        Each entry has an empty `task_id`, and `since_s` is the time of the offer.
        """
        ...

    def cluster_total(self) -> Mapping[str, int]:
        """Return the total capacity of all registered agents."""
        ...


@dataclass(frozen=True, slots=True)
class Grant:
    """A decision to offer resources on one agent to a framework.

    Attributes:
        max_task_s: If set, the resources are only for tasks that run at most this many seconds.
        backfill: The reason for `max_task_s`. If true, the resources are set aside for larger work
            that starts later. If false, they are the agent's share for short tasks.
    """

    framework_id: str
    role: str
    agent_id: str
    resources: Resources
    max_task_s: float | None = None
    backfill: bool = False


@dataclass(frozen=True, slots=True)
class Revocation:
    """A decision to reclaim a framework's resources on one agent for `beneficiary`.

    `task_ids` lists the tasks to kill; the framework may end other tasks on the agent instead. If
    it is empty, the resources are on offer and those offers are rescinded immediately. Several
    revocations may be in progress at once. `grace_s` overrides the master's `--revocation-grace`.
    With `is_idle`, the tasks are stopped for their idle GPUs, and are not reported as preempted.
    """

    framework_id: str
    role: str
    agent_id: str
    resources: Resources
    task_ids: tuple[str, ...]
    beneficiary: str
    reason: str
    grace_s: float | None = None
    is_idle: bool = False


@dataclass(frozen=True, slots=True)
class Pause:
    """A decision to begin, prolong or end the loan of a task's CPUs. The task runs on more slowly.

    Attributes:
        until_s: When the loan ends at the latest, or None to end it now.
    """

    framework_id: str
    agent_id: str
    task_id: str
    until_s: float | None
    reason: str = ""


@dataclass(frozen=True, slots=True)
class Standing:
    """The share and rank of a role, or of a framework within a role.

    Resource quantities are scalars in thousandths.

    Attributes:
        framework_id: Empty for an entry that describes a role and its descendants.
        position: Rank among siblings, starting at 1, or 0 if unranked. Ties may share a rank.
        contenders: Number of siblings: the frameworks of the role, or the roles with the same
            parent plus one entry for the parent's own frameworks.
        held: Offered and allocated resources.
        lacking: Unmet demand.
    """

    role: str
    framework_id: str
    share: float
    weighted_share: float
    weight: float
    position: int
    contenders: int
    priority: int = 0
    held: Mapping[str, int] = field(default_factory=dict)
    guarantee: Mapping[str, int] = field(default_factory=dict)
    limit: Mapping[str, int] = field(default_factory=dict)
    lacking: Mapping[str, int] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Place:
    """The place of waiting work that has booked a later start, which survives a restart.

    Attributes:
        need: The name of the `Need`.
        booked_s: The monotonic time of the booking. An earlier booking is served first.
        is_promised: Whether time limits guarantee the start.
        agent_ids: The booked agents.
        lends_s: Preemptible tasks that start after this time yield to the work.
    """

    framework_id: str
    role: str
    need: str
    booked_s: float
    is_promised: bool
    agent_ids: tuple[str, ...]
    lends_s: float = math.inf


@dataclass(frozen=True, slots=True)
class Queued:
    """The waiting tasks of one `Need`, as an entry of the queue. Times are on the monotonic clock.

    Attributes:
        count: The number of tasks that wait.
        since_s: When the tasks were submitted or, if that is unknown, began to wait.
        reason: Why the tasks wait, in plain words. Names in the text are quoted.
        start_s: When the next task or gang is expected to start, or None if that is unknown.
        is_certain: Whether time limits guarantee `start_s`, which is otherwise an estimate.
        idle: The free scalars that are kept idle for the tasks, in thousandths.
        idle_since_s: Since when resources have been kept idle for the tasks, or infinity.
        waits_for: The running tasks that must end before `start_s`.
    """

    framework_id: str
    need: Need
    count: int
    since_s: float
    reason: str
    start_s: float | None = None
    is_certain: bool = False
    idle: Mapping[str, int] = field(default_factory=dict)
    idle_since_s: float = math.inf
    waits_for: Sequence[Tenant] = ()


SKIP_CODES: Final = frozenset(
    {
        "suppressed",  # the framework suppressed offers in this role
        "inactive",  # the framework is disconnected or the agent is deactivated
        "filtered",  # a decline filter is in effect
        "constraint",  # an offer constraint excludes the agent
        "too-small",  # free resources are below the minimum offer size
        "nothing-free",  # all resources are offered or allocated
        "gpu-only",  # the agent has gpus and the framework is not GPU capable
        "outranked",  # another framework ranks higher
        "no-agents",  # no agent is registered
        "reserved",  # the agent is reserved for another role
        "quota",  # free resources are needed for the guarantees of other roles
        "limit",  # the role or an ancestor has reached its limit
        "held",  # free resources are held for another framework
        "short-only",  # free resources are set aside for short tasks
        "not-admitted",  # the framework's mandatory needs cannot be met
        "unreachable",  # the agent is not responding
        "silent",  # the framework is in backoff after leaving offers unanswered
        "booked",  # an advance reservation or maintenance needs the free resources
        "plan",  # the resource plan withholds the free resources
        "error",  # evaluating the framework raised an exception
    }
)


@dataclass(frozen=True, slots=True)
class Skip:
    """One reason why a framework receives no offer, reported once per reason and agent.

    `code` is one of SKIP_CODES. `agent_id` is empty if the reason is not specific to one agent.
    """

    code: str
    message: str
    agent_id: str = ""


@dataclass(frozen=True, slots=True)
class PassedOver:
    """A count of how often a framework was skipped for one reason.

    `code` is one of SKIP_CODES. `last_s` (monotonic seconds) and `agent_id` describe the most
    recent occurrence.
    """

    role: str
    code: str
    count: int
    last_s: float
    agent_id: str


@dataclass(frozen=True, slots=True)
class Failure:
    """Exceptions that made the allocator skip a framework or an agent.

    `count` is the total since the allocator was created, and `reason` is the latest message.
    """

    count: int
    reason: str


@dataclass(frozen=True, slots=True)
class AllocatorOptions:
    """Operator settings passed to every allocator.

    Attributes:
        policies: Initial policies by role.
        min_offer: Minimum offer sizes. An agent is offered only if one of them fits its free
            resources. The default matches Mesos: 0.01 CPUs or 32 MB.
        min_offer_share: Fraction (0 to 1) of an agent's unreserved CPUs and memory that must be
            free for an offer. Reserved resources are always offered to their role.
        max_offer: Cap on the named scalars in one grant, or EMPTY for no cap. A framework gets one
            capped grant per agent and cycle, unless its unmet needs are larger.
        unfair: Scarce scalars that are excluded from the dominant share.
        short_share: Fraction of each agent's scalars that is set aside for short tasks and granted
            separately. 0 disables this.
        short_max_s: Maximum duration of a short task.
        fair_guarantee: Whether a fair share of the remaining resources is guaranteed where the
            operator has set no guarantee.
        victims: Victim policy: "least-work", "youngest", "most-over", "cost", a name from the
            entry-point group `mesos_py.victims`, or "off" to disable revocation.
        victim_policy: The `mesos_py.victims.VictimPolicy` named by `victims`. The built-in
            allocators need it only for third-party policies.
        revocation_patience_s: How long needs must stay unmet before revocation starts.
        revocation_interval_s: Time between revocation rounds.
        revocation_cap: Maximum fraction of the cluster revoked per round.
        revocation_hold_s: How long freed resources are held for the beneficiary.
        preempt: Whether a priority-aware allocator revokes from lower-priority frameworks.
        seed: Seed for random choices.
        later_bookings: Whether to book a later start for work that does not fit now.
        revocation_grace_s: The master's notice period. Tasks whose time limit ends within it are
            not preempted.
        fair_share_wait_s: How long work within its fair share waits before tasks that are not
            preemptible are preempted for it. Infinity means never.
    """

    policies: Mapping[str, RolePolicy] = field(default_factory=dict)
    min_offer: Sequence[Resources] = (Resources.of(cpus=0.01), Resources.of(mem=32))
    min_offer_share: float = 0.0
    max_offer: Resources = EMPTY
    unfair: frozenset[str] = frozenset()
    short_share: float = 0.0
    short_max_s: float = 60.0
    fair_guarantee: bool = True
    victims: str = "least-work"
    victim_policy: Callable[..., float] | None = None
    revocation_patience_s: float = 1.0
    revocation_interval_s: float = 1.0
    revocation_cap: float = 1.0
    revocation_hold_s: float = 30.0
    preempt: bool = False
    seed: int = 0
    later_bookings: bool = True
    fair_share_wait_s: float = math.inf
    revocation_grace_s: float = 5.0


class ClaimGate(Protocol):
    """The allocator's rules for the claims of one transaction, in one framework and role.

    A gate is valid until the ledger changes or the allocator is called again, but `excludes` stays
    valid when other gates are created. Only `claimed` has a lasting effect, because the
    transaction may still be rejected.
    """

    def excludes(self, agent_id: str) -> Skip | None:
        """Return the reason why the framework may not use the agent at all, or None."""
        ...

    def limit_duration(self, max_task_s: float) -> None:
        """Set the tasks' time limit, or infinity, for later `check` calls.

        Optional to implement.
        """
        return

    def serve_need(self, name: str) -> None:
        """Set the name of the `Need` to which the tasks in later `check` calls belong.

        The name is "" if it is unknown. Implementing this method is optional.
        """
        return

    def require_gpu_model(self, model: str) -> None:
        """Set the GPU model that the tasks in later `check` calls require, or "" for any.

        It is called only for an agent with several models. Implementing this method is optional.
        """
        return

    def check(self, agent_id: str, resources: Resources, available: Resources) -> Skip | None:
        """Return the reason why `resources` may not be taken from `available`, or None.

        `available` contains `resources`, and the agent is not excluded.
        """
        ...

    def charge(self, agent_id: str, resources: Resources) -> None:
        """Count resources as taken in later checks."""
        ...

    def release(self, agent_id: str, tenant: Tenant, sign: int = 1) -> None:
        """Count a task or offer as ended in later checks, or undo that if `sign` is -1."""
        ...

    def protects(self, tenant: Tenant) -> bool:
        """Return whether a guarantee forbids preempting the task."""
        ...

    def claimed(self, agent_id: str, resources: Resources) -> None:
        """Record that the ledger has allocated the resources."""
        ...


class Allocator(ABC):
    """Base class of allocators. The module docstring describes the call sequence."""

    @abstractmethod
    def tell(self, event: Event) -> None:
        """Record a change in the cluster.

        Unknown ids are ignored, because events can race with removals.

        Raises:
            InvalidValue: A policy fails `RolePolicy.check`. No other exception is allowed.
        """

    @abstractmethod
    def allocate(self, view: ClusterView, now_s: float) -> list[Grant]:
        """Run one allocation cycle, re-ranking frameworks after each grant.

        There is at most one grant per (framework, role, agent, max_task_s). The grants for an agent
        must together fit `view.free`, and none may involve an inactive framework or agent. The cost
        should be proportional to the changes since the last call.
        """

    def revocations(self, view: ClusterView, now_s: float) -> list[Revocation]:
        """Return new revocations to start, excluding those in progress (default: none).

        The master eventually sends one `RevocationEnded` for each.
        """
        return []

    def called_off(self) -> list[Revocation]:
        """Return the revocations in progress that should be cancelled (default: none).

        The master calls this after each `revocations`. Return each revocation once; the master
        still sends its `RevocationEnded`.
        """
        return []

    def pauses(self) -> list[Pause]:
        """Return new decisions to begin, prolong or end CPU loans (default: none).

        Return each decision only once. The master applies the decisions to its resource ledger
        immediately, and sends `Freed` for the affected agents.
        """
        return []

    def set_preempting(self, agent_id: str, claimants: Collection[tuple[str, str]]) -> None:
        """Record which frameworks wait for preempted tasks on an agent (default: ignore).

        `claimants` has (framework ID, role) pairs. The resources that the victims free are meant
        for the claimants' transactions, and must not be held for the victims. Nothing else should
        be revoked for the claimants in the meantime.
        """
        return

    def reduced(self) -> list[tuple[Revocation, Revocation]]:
        """Return (current, smaller) pairs for the revocations that should shrink (default: none).

        The master calls this before `called_off`. The smaller revocation has a subset of the tasks
        and keeps the deadline. `RevocationEnded` then refers to the smaller revocation.
        """
        return []

    def guarantees(self, view: ClusterView) -> Mapping[str, Mapping[str, int]]:
        """Return the guaranteed scalars, in thousandths, by framework id (default: empty).

        Nothing is revoked from a framework within its guarantee, except preemptible tasks, and to
        meet a guarantee that an operator has set.
        """
        return {}

    def may_want(self, framework_id: str, offered: Grant, view: ClusterView, now_s: float) -> bool:
        """Check whether the framework could want resources on offer to another one.

        The master rescinds an offer before `--offer-timeout` only if some framework could.
        True by default."""
        return True

    def claim_gate(
        self, framework_id: str, role: str, view: ClusterView, now_s: float
    ) -> ClaimGate | None:
        """Return the rules for a transaction, or None to refuse it (the default).

        Transactions bypass `allocate`, so an allocator must opt in to keep its policy enforced.
        """
        return None

    def waiting(self) -> Mapping[str, str]:
        """Return the reason for each framework that is not admitted, by id (default: empty)."""
        return {}

    def outlooks(self) -> Mapping[str, Outlook]:
        """Return which waiting tasks can start or must wait, by framework id (default: empty).

        The result changes only in `allocate` and `claim_gate`.
        """
        return {}

    def places(self) -> Sequence[Place]:
        """Return the places that the last cycle has booked, for the master to store."""
        return ()

    def await_places(self, *, is_missing: bool) -> None:
        """Note whether stored places have yet to be restored. If so, promise no new start."""

    def restore_place(self, place: Place) -> None:
        """Give a place back to work that was declared again after a restart."""

    def waiting_since_s(self) -> float:
        """Return the time since which tasks have been waiting for resources, or infinity.

        If tasks are waiting, the master kills a removed framework's tasks with a shorter grace
        period. The default result, minus infinity, makes the master always use the shorter period.
        """
        return -math.inf

    def standings(self, view: ClusterView) -> Sequence[Standing]:
        """Return the share and rank of every role and of every framework in each of its roles.

        Must not change state. The default is empty.
        """
        return ()

    def next_wake_s(self) -> float | None:
        """Return the monotonic time of the next expiry that may allow a grant.

        The master calls this after each `allocate`. None means that only an event can allow one.
        """
        return None

    def failures(self) -> Mapping[str, Failure]:
        """Return exception counts by framework or agent id, for metrics and logs.

        Removed ids are omitted. The default is empty.
        """
        return {}

    def passed_over(self, framework_id: str) -> Sequence[PassedOver]:
        """Return the framework's cumulative skip counts by role and reason (default: empty)."""
        return ()

    def queue(self, view: ClusterView, now_s: float) -> Sequence[Queued]:
        """Return the waiting work in the order in which it is served (default: empty).

        This method may be slow, but must not change state.
        """
        return ()

    def explain_needs(self, framework_id: str, view: ClusterView, now_s: float) -> list[str]:
        """Describe how the allocator is making room for a framework's waiting tasks.

        The messages list the resources that are set aside or being revoked, or say why there are
        none. The default result is empty. This method must not change state.
        """
        return []

    @abstractmethod
    def explain(self, framework_id: str, view: ClusterView, now_s: float) -> list[Skip]:
        """Return the reasons why the framework would get no offer now, per agent.

        The list is empty if the framework would get an offer or is unknown. Must not change state.
        """

    @abstractmethod
    def shares(self, view: ClusterView) -> Mapping[str, float]:
        """Return the share of each role that has a framework or a policy.

        This is the dominant share divided by the weight, unless the allocator documents another
        measure. Roles of inactive and suppressed frameworks are included.
        """


def fits_any(free: Resources, alternatives: Iterable[Resources]) -> bool:
    """Return whether `free` contains one of the alternatives, or there are no alternatives."""
    listed = list(alternatives)
    return not listed or any(free.contains(wanted) for wanted in listed)
