"""The master's in-memory state, and the helpers that all handlers share."""

from __future__ import annotations

import math
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass, field
from typing import Final

from master.allocator.placement import busy_since_s
from master.core.state.address_index import AddressIndex
from master.core.state.archive import Archive
from master.core.state.calendar import Calendar
from master.core.state.cluster_view import TenantLedger
from master.core.state.contact import ContactChanges
from master.core.state.identity import DESTRUCTIVE_EVENTS, Identity
from master.core.state.ledger import Holder
from master.core.state.machines import Machines
from master.core.state.observer import Observer
from master.core.state.outbox import Decoder, EncodedOutbox, Outbox
from master.core.state.owners import Owners
from master.core.state.past_usage import UsageMeans
from master.core.state.places import Places
from master.core.state.plans import Plans
from master.core.state.records import (
    AccountTask,
    Admission,
    Agent,
    Executor,
    ExpectedAgent,
    Framework,
    GuaranteeThrottle,
    InverseOfferState,
    NeedsState,
    Offer,
    OfferStats,
    PolicyDistribution,
    Recovery,
    Standby,
    Tally,
    Task,
)
from master.core.state.registry import AGENT, Registry
from master.core.state.removal_limiter import RemovalLimiter
from master.core.state.revocations import Revocations
from master.core.state.service_table import ServiceTable
from master.core.state.transactions import TransactionLimits, Transactions
from master.core.state.windows import Windows, has_windows
from mesos_py import allocation as alloc
from mesos_py.allocation import AgentRow, Allocator, FrameworkRow
from mesos_py.base.clock import Now
from mesos_py.base.ids import IdSource
from mesos_py.base.timers import Timers
from mesos_py.errors import MesosPyError, shortened
from mesos_py.model.messages import Message, untyped
from mesos_py.policy import DEFAULT_POLICY, RolePolicy
from mesos_py.resources import Resources
from mesos_py.security.caller import UNRESTRICTED, Caller
from mesos_py.v1 import agent_pb2, scheduler_pb2
from mesos_py.v1 import types_pb2 as pb

MAX_ENDED_OFFERS = 10_000
MAX_TALLIES = 100
# A wake-up later than this indicates that the process was stalled.
STALL_S: Final = 1.0
# Timers that declare a peer dead. While one is set, the core wakes every PULSE_S so that it can
# measure its own stalls.
LIVENESS_TIMERS: Final = frozenset({"unreachable", "expected", "removal", "failover"})
PULSE_S: Final = 1.0


@dataclass(frozen=True, slots=True)
class Options:
    """Settings of the core. Defaults follow Mesos unless noted.

    Attributes:
        offer_timeout_s: Maximum lifetime of an offer. Mesos has none by default, which lets one
            unresponsive framework starve the others.
        first_offer_timeout_s: Initial value of each framework's adaptive offer timeout.
        agent_timeout_s: Time from a disconnect, or from the start of the term, until an agent is
            marked unreachable (Mesos: five missed pings of 15 s).
        standby_hold_s: How long standbys wait for the active instance after a master failover.
    """

    offer_timeout_s: float = 30.0
    first_offer_timeout_s: float = 2.0
    # Time between a revocation's inverse offer and the killing of its victims.
    revocation_grace_s: float = 5.0
    max_kill_grace_s: float = 3600.0
    revocation_kill_grace_s: float = 30.0
    # Whether agents with GPUs are only for frameworks with the GPU_RESOURCES capability.
    filter_gpu_resources: bool = True
    # The longest time limit of a task on the short-task share, or 0 if there is no such share.
    short_max_s: float = 0.0
    refuse_s: float = 5.0
    max_refuse_s: float = 365 * 86400.0
    heartbeat_s: float = 15.0
    max_standbys: int = 20
    standby_hold_s: float = 2.0
    agent_ping_s: float = 15.0
    agent_max_missed_pings: int = 5
    agent_timeout_s: float = 75.0
    max_completed_frameworks: int = 50
    max_completed_tasks: int = 1000
    max_unreachable_tasks: int = 1000
    max_task_bytes: int = 4 * 1024 * 1024
    allocation_window_s: float = 0.01
    # Maximum fraction of time spent on allocation.
    allocation_load: float = 0.4
    # The half-life of past usage; 0 means that it is not tracked.
    usage_half_life_s: float = 0.0
    protocol_version: int = 1
    # Whether the registry survives a restart.
    durable: bool = False
    # Maximum agents marked unreachable per `removal_per_s`; 0 means no limit.
    removal_limit: int = 0
    removal_per_s: float = 0.0
    # If a larger percentage of agents is missing after a failover, none is marked unreachable.
    recovery_removal_percent: float = 100.0
    # After a failover, offers are paused until this fraction of the agents has re-registered or the
    # timeout expires.
    allocation_recovery_factor: float = 0.8
    allocation_recovery_timeout_s: float = 10.0
    # Maximum unreachable agents remembered, and separately, maximum gone agents.
    max_remembered_agents: int = 10_000
    # Whether logins are required, in which case each ID belongs to the first principal to use it.
    authenticate_frameworks: bool = False
    # Whether job owners must authenticate. This is set if any framework API requires
    # authentication.
    authenticate_jobs: bool = False
    authenticate_agents: bool = False
    transactions: TransactionLimits = field(default_factory=TransactionLimits)


@dataclass(slots=True)
class AllocationClock:
    """Scheduling state and timing statistics of allocation cycles."""

    wanted_since_s: float | None = None
    not_before_s: float = 0.0
    # When the latest cycle began.
    began_s: float = 0.0
    # When a due cycle was first postponed by an input backlog.
    postponed_s: float | None = None
    # When the shell last reported a backlog.
    behind_s: float = float("-inf")
    seconds: float = 0.0
    longest_s: float = 0.0

    def record(self, took_s: float) -> None:
        self.seconds += took_s
        self.longest_s = max(self.longest_s, took_s)


class Cluster:
    """All in-memory state of one leader term. Only `master.core` may modify it."""

    def __init__(
        self,
        options: Options,
        info: pb.MasterInfo,
        ids: IdSource,
        outbox: Outbox,
        allocator: Allocator,
        epoch: int = 0,
    ) -> None:
        self.options, self.info, self.ids = options, info, ids
        self.outbox, self.allocator = outbox, allocator
        # For the frequent events of `encoded_events`.
        self.encoded = outbox if isinstance(outbox, EncodedOutbox) else Decoder(outbox)
        # Increases with every leader term.
        self.epoch = epoch
        self.registry = Registry(outbox, durable=options.durable)
        self.owners, self.identity = Owners(self.registry), Identity()
        self.timers: Timers[tuple[str, str]] = Timers()
        # Connected agent -> time of its next ping, earliest first. One timer serves them all.
        self.pings: OrderedDict[str, float] = OrderedDict()
        # The durable role policies, and the latest ones including pending writes.
        self.policies: dict[str, RolePolicy] = {}
        self.latest_policies: dict[str, RolePolicy] = {}
        # From --weights; used for roles whose weight no operator has set.
        self.flag_weights: dict[str, float] = {}
        self.agents: dict[str, Agent] = {}
        # Admitted agents that have not re-registered yet.
        self.expected: dict[str, ExpectedAgent] = {}
        self.recovery, self.contact = Recovery(), ContactChanges()
        # Registrations that wait for the registry, by agent.
        self.admissions: dict[str, Admission] = {}
        self.admission_of_link: dict[int, str] = {}
        # Unreachable agents, oldest first, and gone agents with the time they were marked.
        self.unreachable: dict[str, None] = {}
        self.gone: dict[str, float] = {}
        # Covers both `agents` and `expected`.
        self.addresses = AddressIndex()
        self.removals = RemovalLimiter(options.removal_limit, options.removal_per_s)
        self.frameworks: dict[str, Framework] = {}
        self.offers: dict[str, Offer] = {}
        self.ledger = TenantLedger(self.frameworks, self.offers, self.agents)
        # Agent ID -> unreachable (framework ID, task ID); keeps mass re-registration fast.
        self.unreachable_on: dict[str, set[tuple[str, str]]] = {}
        # By agent ID, and then by framework ID and task ID.
        self.account_work: dict[str, dict[tuple[str, str], AccountTask]] = {}
        self.completed_frameworks: OrderedDict[str, Framework] = OrderedDict()
        # Why recent offers ended, for error messages on late use.
        self.ended_offers: OrderedDict[str, str] = OrderedDict()
        self.callers: dict[int, Caller] = {}
        self.agent_of_link: dict[int, str] = {}
        self.framework_of_link: dict[int, str] = {}
        # Standby queues by framework ID, and the framework ID of each standby link.
        self.standbys: dict[str, list[Standby]] = {}
        self.standby_of_link: dict[int, str] = {}
        # Tasks and executors that are no longer tracked but hold resources until they exit.
        self.lingering: dict[tuple[str, str, str, str], Holder] = {}
        # By agent ID, the tasks of removed frameworks that have not exited yet, each with the
        # message for its final status.
        self.leftovers: dict[str, list[tuple[Framework, Task, str]]] = {}
        self._lingering_on: dict[str, set[tuple[str, str, str, str]]] = {}
        # The durable maintenance schedule, and the latest one including pending writes.
        self.machines = self.latest_machines = Machines()
        # The durable advance reservations, and the latest ones including pending writes.
        self.calendar = self.latest_calendar = Calendar()
        self.windows, self.places = Windows(), Places()
        self.past_usage = UsageMeans(half_s) if (half_s := options.usage_half_life_s) else None
        self.inverse, self.needs = InverseOfferState(), NeedsState()
        self.revocations, self.plans, self.guarantees = Revocations(), Plans(), GuaranteeThrottle()
        self.security, self.service_table = PolicyDistribution(), ServiceTable()
        self.transactions = Transactions(f"{info.id}-{epoch}")
        # Pending registry writes for operator requests, by agent ID.
        self.pending_agent_changes: Counter[str] = Counter()
        # A defaultdict is faster to increment than a `Counter`. Read with `get`, because indexing
        # creates an entry that is exported as a metric.
        self.counters: defaultdict[str, int] = defaultdict(int)
        # The total duration of the CPU loans that have ended since this master became leader.
        self.lent_seconds = 0.0
        # By role, including offers to removed frameworks.
        self.offer_stats: dict[str, OfferStats] = {}
        self.allocation = AllocationClock()
        # None while the event stream has no subscribers.
        self.observer: Observer | None = None
        # None if the master keeps no durable history.
        self.archive: Archive | None = None

    def caller(self, link: int) -> Caller:
        """Return the peer of a link. Links that the shell did not introduce are unrestricted."""
        return self.callers.get(link, UNRESTRICTED)

    # --- Role policies ---------------------------------------------------------------------------

    def policy(self, role: str) -> RolePolicy:
        return self.policies.get(role, DEFAULT_POLICY)

    def default_policy(self, role: str) -> RolePolicy:
        """Return the policy that the flags give a role that operators have not configured."""
        weight = self.flag_weights.get(role)
        return DEFAULT_POLICY if weight is None else RolePolicy(weight=weight)

    def roles_with_past_usage(self) -> set[str]:
        return {role for role, _ in self.past_usage.published} if self.past_usage else set()

    @property
    def weights(self) -> dict[str, float]:
        """The weights of all roles that have a policy."""
        return {role: policy.weight for role, policy in self.policies.items()}

    # --- New ids ---------------------------------------------------------------------------------

    def new_framework_id(self) -> str:
        """Generate an unused ID; frameworks may choose their own IDs in the same format."""
        new_id = self.ids.framework_id()
        used = (self.frameworks, self.completed_frameworks, self.owners)
        while any(new_id in each for each in used):
            new_id = self.ids.framework_id()
        return new_id

    def new_agent_id(self) -> str:
        new_id = self.ids.agent_id()
        while new_id in self.agents or AGENT + new_id in self.registry:
            new_id = self.ids.agent_id()
        return new_id

    # --- Output ----------------------------------------------------------------------------------

    def drop(self, reason: str, **ids: object) -> None:
        """Count and log an ignored or rejected input."""
        self.counters[f"dropped/{reason}"] += 1
        self.outbox.dropped(reason, **ids)

    def to_framework(self, framework: Framework, event: scheduler_pb2.Event) -> bool:
        """Send an event to the framework. Return False if it is not connected."""
        if framework.link is None:
            return False
        self.outbox.to_framework(framework.link, event)
        return True

    def to_agent(self, agent: Agent, event: agent_pb2.Event) -> bool:
        if agent.link is None:
            return False
        if self.identity.is_suspect and event.type in DESTRUCTIVE_EVENTS:
            self.identity.withheld.add(agent.agent_id)
            self.drop("withheld-while-registry-suspect", agent=agent.agent_id)
            return False
        self.outbox.to_agent(agent.link, event)
        return True

    def refuse_call(
        self,
        framework: Framework,
        call: scheduler_pb2.Call.Type.ValueType,
        error: MesosPyError,
        now: Now,
    ) -> None:
        """Reject a framework's call with a REFUSED event."""
        name = scheduler_pb2.Call.Type.Name(call)
        # Truncate, because errors quote input of arbitrary length.
        message = shortened(error.message)
        self.drop(f"call-{name.lower()}", framework=framework.framework_id, why=message)
        self.tally(framework, error.code, f"{name}: {message}", now)
        self.to_framework(
            framework,
            scheduler_pb2.Event(
                type=scheduler_pb2.Event.REFUSED,
                refused=scheduler_pb2.Event.Refused(
                    call=call,
                    code=error.code,
                    field=shortened(error.fields.get("field", error.fields.get("kind", ""))),
                    value=shortened(error.fields.get("value", error.fields.get("name", ""))),
                    message=message,
                ),
            ),
        )

    def tally(
        self, framework: Framework, code: str, message: str, now: Now, agent_id: str = ""
    ) -> None:
        """Record a refusal in the framework's statistics for EXPLAIN.

        A `message` that names other tenants must be a `Message`. A plain string counts as known to
        the framework.
        """
        key = (code, agent_id)
        entry = framework.refusals.get(key)
        if entry is None:
            if len(framework.refusals) >= MAX_TALLIES:
                framework.refusals.pop(next(iter(framework.refusals)))
            entry = framework.refusals[key] = Tally(code, message, agent_id=agent_id)
        if not isinstance(message, Message):
            message = untyped(shortened(message), framework.framework_id)
        elif shortened(message) != message:
            # A name that is cut short could no longer be recognized.
            message = shortened(message.without_names())
        entry.message = message
        entry.count += 1
        entry.last_wall_s = now.wall_s

    # --- Liveness timers -------------------------------------------------------------------------

    def set_liveness_timer(self, kind: str, name: str, at_s: float, now: Now) -> None:
        """Set a liveness deadline for a peer, and start the pulse that detects master stalls."""
        self.timers.set((kind, name), at_s)
        if ("pulse", "") not in self.timers:
            self.timers.set(("pulse", ""), now.monotonic_s + PULSE_S)

    def renew_pulse(self, now: Now) -> None:
        if self.timers.any_of(LIVENESS_TIMERS):
            self.timers.set(("pulse", ""), now.monotonic_s + PULSE_S)

    # --- Allocation ------------------------------------------------------------------------------

    def request_allocation(self, now: Now) -> None:
        """Request an allocation cycle at the end of the batching window."""
        if self.allocation.wanted_since_s is None:
            self.allocation.wanted_since_s = now.monotonic_s

    def freed(self, agent_id: str, now: Now) -> None:
        self.allocator.tell(alloc.Freed(agent_id))
        if agent_id in self.revocations.agents:
            self.revocations.touched.add(agent_id)
        if self.transactions.earmarks:
            self.recheck_earmarks(agent_id, now)
        if self.allocation.wanted_since_s is None:
            self.request_allocation(now)

    def recheck_earmarks(self, agent_id: str, now: Now) -> None:
        """Let the agent's pending claims advance before anything else takes its resources."""
        if agent_id in self.transactions.earmarks:
            self.transactions.touched[agent_id] = None
            self.timers.set(("earmarks", agent_id), now.monotonic_s)

    def capacity(self, agent: Agent) -> Resources:
        """Return the agent's resources without its unavailable devices."""
        withheld = self.ledger.withheld(agent.agent_id)
        return self.ledger.total(agent.agent_id) if withheld else agent.total

    def publish_agent(self, agent: Agent, now: Now, attributes_changed: bool = False) -> None:
        """Publish the agent's current state to the allocator and the observer."""
        why = agent.why_inactive or self.places.why_closed(agent.agent_id)
        reachable = agent.connected and not agent.leaving
        windows = self.windows.of(agent, self.calendar, now)
        if windows or self.windows.awaits_agents:
            self.review_calendar(now)
        capacity = self.capacity(agent)
        row = AgentRow(
            agent.agent_id,
            agent.host,
            capacity,
            not why,
            why,
            reachable,
            windows,
            agent.evacuate_s,
        )
        self.allocator.tell(alloc.AgentChanged(row, attributes_changed))
        self.count_gpu_agent(agent.agent_id, "gpus" in agent.total.plain.scalars, now)
        if agent.agent_id in self.revocations.agents:
            self.revocations.touched.add(agent.agent_id)
        if agent.unavailability is not None or agent.draining:
            self.inverse.agents.add(agent.agent_id)
        if self.observer is not None:
            self.observer.agent_changed(agent)
        for watcher in self.transactions.watchers.values():
            watcher.describe((agent.agent_id,))
        self.recheck_earmarks(agent.agent_id, now)
        self.request_allocation(now)

    def review_calendar(self, now: Now, within_s: float = 1.0) -> None:
        """Schedule a check of the advance reservations. The delay batches several changes."""
        at_s, known_s = now.monotonic_s + within_s, self.timers.at_s(("calendar", ""))
        if self.latest_calendar and (known_s is None or at_s < known_s):
            self.timers.set(("calendar", ""), at_s)

    def follow_wall_clock(self, now: Now) -> None:
        """Resend reservation and maintenance times to the allocator if the wall clock jumped."""
        if self.windows.synchronize(now):
            for agent in self.agents.values():
                if has_windows(agent, self.calendar) and self.ledger.has(agent.agent_id):
                    self.publish_agent(agent, now)

    def user_of(self, framework: Framework) -> str:
        """Return the user whose share a framework uses: the principal, or else the Unix user."""
        info = framework.info
        return (info.principal if self.options.authenticate_jobs else "") or info.user

    def is_kept_to_gpu_surplus(self, framework: Framework) -> bool:
        """Return whether a framework may use only the surplus CPUs and memory of GPU agents."""
        if framework.is_gpu_capable or not self.options.filter_gpu_resources:
            return False
        return self.ledger.agent_kinds.all_have_gpus or framework.info.uses_gpu_surplus

    def busy_since(self, framework: Framework, agent_id: str) -> float | None:
        """Return an agent's `Offer.busy_since` for a framework, or None."""
        if not (framework.is_gpu_capable and "gpus" in self.agents[agent_id].total.plain.scalars):
            return None
        since_s, known = busy_since_s(self.ledger.tenants(agent_id)), framework.registered
        return since_s + known.wall_s - known.monotonic_s if math.isfinite(since_s) else None

    def count_gpu_agent(self, agent_id: str, has_gpus: bool | None, now: Now) -> None:
        """Record whether an agent has GPUs, or that it has left the cluster if `has_gpus` is None.

        Frameworks without GPU support may use GPU agents while the cluster has no other agents.
        """
        if self.ledger.agent_kinds.put(agent_id, has_gpus):
            for framework in self.frameworks.values():
                self.publish_framework(framework, now)

    def framework_row(self, framework: Framework) -> FrameworkRow:
        """Describe a framework for the allocator."""
        # Make no offers until the framework's owner record is durable. Otherwise another principal
        # could take over the tasks after a failover.
        is_owned = not self.owners.is_pending(framework.framework_id)
        return FrameworkRow(
            framework_id=framework.framework_id,
            name=framework.info.name,
            roles=framework.allowed_roles,
            suppressed=framework.suppressed - framework.withdrawn_roles,
            active=framework.connected and not framework.silent and is_owned,
            silent=framework.silent,
            gpu_capable=framework.is_gpu_capable or not self.options.filter_gpu_resources,
            uses_gpu_surplus=self.is_kept_to_gpu_surplus(framework),
            min_free=framework.min_free,
            constraints=framework.constraints,
            priority=framework.info.priority,
            needs=framework.needs.rows,
            refines=framework.refines,
            watching=framework.framework_id in self.transactions.watchers,
            user=self.user_of(framework),
        )

    def publish_framework(self, framework: Framework, now: Now) -> None:
        """Publish the framework's current state to the allocator and the observer."""
        row = self.framework_row(framework)
        self.allocator.tell(alloc.FrameworkChanged(row))
        watcher = self.transactions.watchers.get(framework.framework_id)
        if watcher is not None:
            gpus = row.gpu_capable, row.uses_gpu_surplus
            watcher.restart_unless((row.roles, gpus, dict(row.constraints)))
        if self.machines:
            self.inverse.agents.update(self.agents)
        if self.observer is not None:
            self.observer.framework_changed(framework)
        self.request_allocation(now)

    # --- Releasing resources and records ---------------------------------------------------------

    def release(self, agent_id: str, holder: Holder, now: Now) -> None:
        """Free the resources of a task or executor that has exited."""
        if self.ledger.release(agent_id, holder):
            if self.ledger.withhold(agent_id):
                self.publish_agent(self.agents[agent_id], now)
            self.freed(agent_id, now)
            if (watcher := self.transactions.watchers.get(holder.framework_id)) is not None:
                watcher.on_own_exit(agent_id)
                if watcher.outlook.blocked:
                    # The framework may refill the slot only after the next cycle. Count the window
                    # from the previous cycle, so that cycles come no more often than otherwise.
                    self.allocation.wanted_since_s = self.allocation.began_s

    def linger(self, agent_id: str, holder: Holder) -> None:
        """Keep an untracked task or executor charged until its agent reports that it exited."""
        key = agent_id, holder.framework_id, holder.kind, holder.name
        self.lingering[key] = holder
        self._lingering_on.setdefault(agent_id, set()).add(key)

    def forget_lingering(self, agent_id: str) -> None:
        """Drop the agent's lingering records without releasing their resources."""
        for key in self._lingering_on.pop(agent_id, ()):
            del self.lingering[key]

    def lingering_on(self, agent_id: str) -> list[Holder]:
        return [self.lingering[key] for key in sorted(self._lingering_on.get(agent_id, ()))]

    def lingers(self, agent_id: str, framework_id: str, kind: str, name: str) -> bool:
        return (agent_id, framework_id, kind, name) in self.lingering

    def release_lingering(
        self, agent_id: str, framework_id: str, kind: str, name: str, now: Now
    ) -> bool:
        """Release a lingering task or executor. Return False if there is none."""
        holder = self.lingering.pop((agent_id, framework_id, kind, name), None)
        if holder is not None:
            self._lingering_on[agent_id].discard((agent_id, framework_id, kind, name))
            self.release(agent_id, holder, now)
            self.schedule_drain_check(agent_id, now)
        return holder is not None

    def schedule_drain_check(self, agent_id: str, now: Now) -> None:
        """Schedule a check for drain completion if the agent is draining."""
        agent = self.agents.get(agent_id)
        if agent is not None and agent.draining:
            self.timers.set(("drained", agent_id), now.monotonic_s)

    def remember_offer(self, offer_id: str, why: str) -> None:
        self.ended_offers[offer_id] = why
        if len(self.ended_offers) > MAX_ENDED_OFFERS:
            self.ended_offers.popitem(last=False)

    def add_unreachable_task(self, framework: Framework, task: Task) -> None:
        """Add a task to the indexes of unreachable tasks."""
        framework.unreachable_tasks[task.task_id] = task
        task_keys = self.unreachable_on.setdefault(task.agent_id, set())
        task_keys.add((framework.framework_id, task.task_id))

    def clear_unreachable(self, framework: Framework, task_id: str) -> None:
        """Remove a task from the indexes of unreachable tasks, if present."""
        task = framework.unreachable_tasks.pop(task_id, None)
        if task is None:
            return
        task_keys = self.unreachable_on[task.agent_id]
        task_keys.discard((framework.framework_id, task_id))
        if not task_keys:
            del self.unreachable_on[task.agent_id]

    def unreachable_tasks_on(self, agent_id: str) -> list[tuple[Framework, Task]]:
        return [
            (framework := self.frameworks[framework_id], framework.unreachable_tasks[task_id])
            for framework_id, task_id in sorted(self.unreachable_on.get(agent_id, ()))
        ]

    def complete(self, framework: Framework, task: Task, now: Now) -> None:
        """Move a task that has ended to the bounded history."""
        framework.tasks.pop(task.task_id, None)
        if framework.unreachable_tasks:
            self.clear_unreachable(framework, task.task_id)
        agent = self.agents.get(task.agent_id)
        if agent is not None:
            agent.tasks.discard((task.framework_id, task.task_id))
            if agent.drain is not None:
                self.schedule_drain_check(task.agent_id, now)
        work = self.account_work.get(task.agent_id)
        if work is not None and work.pop((task.framework_id, task.task_id), None) is not None:
            self.timers.set(("account-work", task.agent_id), now.monotonic_s)
        if task.ended_wall_s is None:
            task.ended_wall_s = task.released_wall_s or now.wall_s
        framework.completed_tasks.append(task)
        if self.archive is not None:
            self.archive.add_task(framework, task, now.wall_s)

    def archive_executor(self, framework: Framework, executor: Executor, now: Now) -> None:
        """Add an ended executor to the task history, if it held resources of its own."""
        if self.archive is not None and executor.resources:
            self.archive.add_executor(framework, executor, now.wall_s)

    def retire(self, framework: Framework) -> None:
        """Move a removed framework to the bounded history."""
        del self.frameworks[framework.framework_id]
        self.completed_frameworks[framework.framework_id] = framework
        if self.observer is not None:
            self.observer.framework_removed(framework)
        while len(self.completed_frameworks) > self.options.max_completed_frameworks:
            self.completed_frameworks.popitem(last=False)

    def restore_completed(self, framework: Framework, agent_id: str, task_id: str) -> Task | None:
        """Remove and return a completed task that its agent has reported again."""
        for task in reversed(framework.completed_tasks):
            if (task.agent_id, task.task_id) == (agent_id, task_id):
                framework.completed_tasks.remove(task)
                return task
        return None

    def new_history(self) -> deque[Task]:
        return deque(maxlen=self.options.max_completed_tasks)
