"""Place the instances of `mesos-py run` with transactions. This module does no I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from itertools import accumulate
from typing import Final

from mesos_py.cell.backoff import CommitBackoff
from mesos_py.cell.transaction import Transaction
from mesos_py.cell.view import CellAgent, CellView
from mesos_py.cli.running.job import Job
from mesos_py.cli.running.topology import Topology
from mesos_py.errors import InvalidValue
from mesos_py.model.image_runtimes import lacks_runtime, required_runtime
from mesos_py.resources import Resources
from mesos_py.resources.usable import for_role
from mesos_py.resources.vector import EMPTY
from mesos_py.resources.wording import in_words
from mesos_py.scheduler.gangs import GangLayout, add_variables
from mesos_py.scheduler.maintenance import maintenance_of
from mesos_py.scheduler.needs import Need
from mesos_py.scheduler.placement import best_fit, gang_order
from mesos_py.v1.cell_pb2 import Commit, CommitResult, Rejection
from mesos_py.v1.types_pb2 import AgentID, Offer

# Instances per transaction, except for a gang. Larger ones delay the master's other work.
MAX_BATCH: Final = 1000


@dataclass(frozen=True)
class SharedOptions:
    """The options of a run's transactions. See `Transaction`."""

    gang: bool = False
    precedence: int = 0
    preempt: bool = False
    topology: Topology | None = None


def offer_of(agent: CellAgent, resources: Resources) -> Offer:
    """Wrap an agent's resources in an `Offer`, because `Job` launches tasks only on offers."""
    return Offer(
        agent_id=AgentID(value=agent.id),
        hostname=agent.hostname,
        resources=resources.to_proto(),
        unavailability=agent.unavailability,
    )


class SharedPlacement:
    """The placement of one job through transactions, with one transaction in flight at a time.

    Attributes:
        wait_reason: Why the gang does not fit, for causes that the master cannot report.
        too_large: Why a gang that has not started would not fit even if its agents were idle.
        preempting: Whether the open transaction requires preempting running tasks.
        warning: A warning for the user about the agents, or "".
        poll_s: If positive, the interval at which to call `decide` even if nothing has changed.
    """

    poll_s = 0.0

    def __init__(self, job: Job, options: SharedOptions) -> None:
        self._job = job
        self._options = options
        self._open: list[str] = []
        self._started = False
        self._backoff = CommitBackoff()
        self._commit = Commit()
        self.wait_reason = self.too_large = self.warning = ""
        self.preempting = False
        self._view = CellView({})
        # The value of the --same or --prefer-same attribute on the agents of the latest
        # transaction.
        self._value: str | None = None

    @property
    def not_before_s(self) -> float:
        """The end of the backoff after rejected transactions."""
        return self._backoff.not_before_s

    @property
    def recheck_s(self) -> float:
        """The delay after which to call `decide` even if nothing has changed. May be infinite."""
        return self.poll_s or self._job.maintenance.next_end_s(self._job.wall_s())

    def needs(self) -> list[Need]:
        """Return the job's demand, for `request_resources`."""
        job, gang, topology = self._job, self._options.gang, self._options.topology
        if topology is None:
            return job.needs(gang=gang)
        if self._is_pinned:
            others = (a.id for a in self._view if topology.value_of(a) != self._value)
            return job.needs(gang=gang, avoid=() if topology.is_preferred else list(others))
        return [
            replace(need, same=topology.attribute, same_is_preferred=topology.is_preferred)
            for need in job.needs(gang=gang)
        ]

    @property
    def _is_pinned(self) -> bool:
        """Whether queued gang members should return to the gang's rack or other attribute value.

        This applies to a gang without --together, while other members still run or failed members
        are retried individually.
        """
        job = self._job
        return bool(job.queued and (job.live or any(job.groups())))

    def decide(self, view: CellView) -> Transaction | None:
        """Assign queued instances to agents. Raises InvalidValue beyond the master's limits."""
        job, options = self._job, self._options
        if self._open or not job.queued:
            return None
        if options.gang and job.queued > view.max_claims:
            reason = f"a gang may have at most {view.max_claims} (the master's --max-commit-claims)"
            raise InvalidValue("--instances", job.queued, reason)
        self._view = view = self._without_maintenance(view)
        refusals, member = self._backoff.refusals, job.spec.each if options.gang else EMPTY
        if options.preempt:
            # A job that preempts lower-precedence tasks ignores which resources the master has set
            # aside for waiting work.
            transaction = refusals.place(view, self._place)
        else:
            transaction = refusals.place_need(view, job.spec.name, self._place, member)
        if transaction is not None:
            self._commit = transaction.message
        return transaction

    def _without_maintenance(self, view: CellView) -> CellView:
        """Return a view that marks agents inactive if their maintenance overlaps the time limit."""
        notes, wall_s = self._job.maintenance, self._job.wall_s()
        notes.forget()
        excluded = {
            agent.id: agent._replace(inactive=agent.inactive or "maintenance is scheduled")
            for agent in view
            if agent.unavailability is not None
            and agent.roles
            and notes.excludes(
                agent.id, agent.hostname, maintenance_of(agent.unavailability), wall_s
            )
        }
        return replace(view, agents={**view.agents, **excluded}) if excluded else view

    def _place(self, view: CellView) -> Transaction | None:
        self.wait_reason = self.too_large = ""
        if (topology := self._options.topology) is None:
            return self._place_on(view)
        for agents in self._groups(view, topology):
            part = replace(view, agents={agent.id: agent for agent in agents})
            if (transaction := self._place_on(part)) is not None:
                self._value = topology.value_of(agents[0])
                return transaction
        if topology.is_preferred:
            self.warning = topology.missing_from([agent for agent in view if agent.roles])
            return self._place_on(view)
        self._explain_topology(view, topology)
        return None

    def _groups(self, view: CellView, topology: Topology) -> Iterator[list[CellAgent]]:
        """Yield groups of agents that share a value of `topology.attribute`, best group first."""
        empty, members = self._transaction(view, gang=True), self._job.queued
        agents = list(empty.agents())
        if self._is_pinned:
            own = [agent for agent in agents if topology.value_of(agent) == self._value]
            yield from [own] if own else []
            return

        def free(agent: CellAgent) -> int:
            return self._slots(empty.free(agent))

        safe = [agent for agent in agents if not any(self._tier(view, agent))]
        yield from topology.groups(safe, free, members)
        yield from topology.groups(agents, free, members)
        # Preempt tasks to satisfy --same, but not to satisfy --prefer-same.
        if self._options.preempt and not topology.is_preferred:
            yield from topology.groups(agents, lambda a: self._slots(empty.available(a)), members)

    def _explain_topology(self, view: CellView, topology: Topology) -> None:
        empty, wanted = self._transaction(view, gang=True), self._job.queued
        where = f"with one {topology.attribute!r}"
        room = topology.room(empty.agents(), lambda agent: self._slots(empty.available(agent)))
        self.wait_reason = self.too_large = ""
        if self._is_pinned:
            self.wait_reason = f"the gang stays on {topology.attribute} {self._value!r}"
            own = (agent for agent in view if topology.value_of(agent) == self._value)
            if closed := sorted((each.hostname, each.inactive) for each in own if each.inactive):
                more = f" and {len(closed) - 1} more" if closed[1:] else ""
                self.wait_reason += f", and cannot use {closed[0][0]} ({closed[0][1]}){more}"
        elif 0 < room < wanted:
            self.wait_reason = f"{self._demand()}, and there is room for {room} {where}"
        if self._started or not view.agents:
            return
        totals = self._idle(view, empty.role)
        agents = [view.agents[each] for each in totals]
        room = topology.room(agents, lambda agent: self._slots(totals[agent.id]))
        if missing := topology.missing_from(agents):
            self.too_large = missing
        elif room < wanted:
            self.too_large = self._describe_too_large(view, empty.role, f"room for {room} {where}")
        else:
            self.too_large = self._never_fits(view, empty.role)

    def _slots(self, resources: Resources) -> int:
        """Return how many instances an agent with these resources can take."""
        return self._job.spec.slots_in(resources)

    def _tier(self, view: CellView, agent: CellAgent) -> tuple[int, ...]:
        """Return a sort key that puts the least desirable agents last.

        These are agents that are due for maintenance, and GPU agents of which the job may use only
        spare CPUs and memory.
        """
        is_due = maintenance_of(agent.unavailability).is_pending(self._job.wall_s())
        return is_due, view.is_surplus(agent)

    def _idle(self, view: CellView, role: str) -> dict[str, Resources]:
        """Return the resources that the job could use on each agent if the agent were idle.

        Inactive agents are included, because they may return to service.
        """
        agents = (agent for agent in view if role in agent.roles)
        return {agent.id: for_role(view.capacity(agent), role, refines=True) for agent in agents}

    def _place_on(self, view: CellView) -> Transaction | None:
        job, options = self._job, self._options
        # Failed members are retried separately, because each member may avoid different agents.
        gang = options.gang and not any(job.groups())
        transaction = self._transaction(view, gang=gang)
        limit = job.queued if gang else min(job.queued, MAX_BATCH, view.max_claims)
        agents = self._candidates(transaction, limit if gang else 1)
        self.too_large = ""
        if not agents:
            if options.gang and not self._started:
                self.too_large = self._never_fits(view, transaction.role)
            return None
        self._assign(transaction, agents, transaction.free, limit)
        on_free = len(transaction)
        self._assign(transaction, agents, transaction.available, limit - on_free)
        self.preempting = len(transaction) > on_free
        if options.gang:
            self._add_gang_variables(transaction)
        return transaction

    def _transaction(self, view: CellView, *, gang: bool) -> Transaction:
        try:
            return Transaction(
                view,
                gang=gang,
                precedence=self._options.precedence,
                preempt=self._options.preempt,
                job=self._job.spec.ids,
            )
        except InvalidValue as error:
            raise InvalidValue(f"--{error.field}", error.value, error.reason) from None

    def _add_gang_variables(self, transaction: Transaction) -> None:
        # A gang without --together gets only environment variables. An extra leader port or a peers
        # file would restrict where the gang can run.
        job = self._job
        port = next(iter(job.instances[0].ports), None)
        layout = GangLayout(job.members(), job.spec.each, leader_port=port)
        for claim in transaction.message.claims:
            variables = layout.environment(job.instance_of(claim.task.task_id.value).index)
            variables.pop("MESOS_PY_PEERS_FILE", None)
            add_variables(claim.task, variables)

    def _candidates(self, transaction: Transaction, minimum: int) -> list[CellAgent]:
        """Return the agents with room, or none if they fit fewer than `minimum` instances."""
        slots_in = self._job.spec.slots_in
        agents = (agent for agent in transaction.agents() if self._job.accepts(agent.id))
        slots = {a.id: n for a in agents if (n := slots_in(transaction.available(a)))}
        room = sum(slots.values())
        self.wait_reason = ""
        if room < minimum:
            if room:
                self.wait_reason = f"the gang has {minimum} instances, and there is room for {room}"
            return []
        return [transaction.view.agents[each] for each in slots]

    def _never_fits(self, view: CellView, role: str) -> str:
        room = sum(map(self._slots, self._idle(view, role).values()))
        if room >= self._job.spec.instances or not view.agents:
            return ""
        return self._describe_too_large(view, role, f"room for {room}")

    def _describe_too_large(self, view: CellView, role: str, supply: str) -> str:
        closed = [agent for agent in view if role not in agent.roles]
        count = len(view.agents)
        where = f"the agents that it may use ({count - len(closed)} of {count})"
        text = f"{self._demand()}; {where} have {supply} when empty"
        if any(map(view.is_surplus, view)):
            text += ", because free GPUs keep half of the CPUs and memory for tasks with --gpus"
        if not closed:
            return text
        # List all possible causes, because the cell state does not say why an agent is excluded.
        rules = "do not match --host or are dedicated to another role"
        if self._job.spec.gpu_model:
            rules = f"have no {self._job.spec.gpu_model} GPUs, {rules}"
        has_gpus = any(agent.total.plain.scalar("gpus") for agent in closed)
        if has_gpus and not (view.gpu_surplus_only or self._job.spec.each.scalar("gpus")):
            rules = f"accept only tasks with --gpus, {rules}"
        runtime = required_runtime(self._job.spec.container)
        if runtime and (lacking := sum(lacks_runtime(each.info, runtime) for each in closed)):
            further = f", {rules}" if lacking < len(closed) else ""
            rules = f"have no {runtime.description}{further}"
        return f"{text}; the others {rules}"

    def _demand(self) -> str:
        spec = self._job.spec
        ports = f" and {spec.ports} ports" if spec.ports else ""
        return f"the gang needs {spec.instances} x ({in_words(spec.each)}{ports})"

    def _assign(
        self,
        transaction: Transaction,
        agents: list[CellAgent],
        room_on: Callable[[CellAgent], Resources],
        limit: int,
    ) -> None:
        if not limit:
            return
        job, view = self._job, transaction.view
        rooms = {agent.id: room_on(agent) for agent in agents if job.accepts(agent.id)}
        slots = {each: n for each, room in rooms.items() if (n := self._slots(room))}
        tiers = {a: (*self._tier(view, view.agents[a]), not rooms[a].has_reserved) for a in slots}
        if job.spec.spread:
            order = sorted(slots, key=lambda each: (tiers[each], -slots[each]))
        elif transaction.message.gang:
            order = gang_order(
                sorted(slots),
                limit,
                tier=tiers.__getitem__,
                slots=slots.__getitem__,
                fit=lambda each: best_fit(rooms[each]),
            )
        else:
            fits = {each: job.spec.fit(rooms[each], view.busy_since.get(each)) for each in slots}
            order = sorted(slots, key=lambda each: (tiers[each], fits[each], each))
        # Keep only as many agents as the instances need. Skip this if the instances avoid different
        # agents, because a retry might avoid every agent in the shortened list.
        if len(job.groups()) <= 1:
            order = order[:limit] if job.spec.spread else _first_with_room(order, slots, limit)
        offers = [offer_of(view.agents[each], rooms[each]) for each in order]
        for offer, agent_id in zip(offers, order, strict=True):
            offer.gpu_surplus = view.is_surplus(view.agents[agent_id])
            offer.busy_since = view.busy_since.get(agent_id, 0)
        for answer in job.on_offers(offers, limit):
            for task in answer.tasks:
                self._open.append(task.task_id.value)
                transaction.launch(task)

    def abandon(self) -> None:
        """Requeue the instances of a transaction that could not be sent."""
        for task_id in self._open:
            self._job.on_rejected(task_id)
        self._open = []

    def on_result(self, result: CommitResult, now_s: float, jitter: float) -> str:
        """Requeue the rejected instances. Return an error message if they are invalid."""
        if result.outcome == CommitResult.PENDING:
            return ""
        self._open = []
        self._started |= result.launched > 0
        self._backoff.record(self._commit, result, now_s, jitter)
        invalid = ""
        for rejection in reversed(result.rejections):
            self._job.on_rejected(rejection.task_id)
            if rejection.reason == Rejection.INVALID:
                invalid = rejection.message
            elif rejection.reason == Rejection.TIMEOUT or (
                # A guarantee may protect the tasks there.
                self.preempting and rejection.reason == Rejection.RESOURCES
            ):
                self._backoff.refusals.allowed[rejection.agent_id] = EMPTY
        return invalid


def _first_with_room(order: list[str], slots: dict[str, int], instances: int) -> list[str]:
    """Return the shortest prefix of `order` that fits the instances, or else the whole list."""
    totals = accumulate(slots[each] for each in order)
    return order[: next((n for n, room in enumerate(totals, 1) if room >= instances), len(order))]
