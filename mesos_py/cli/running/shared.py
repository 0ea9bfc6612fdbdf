"""Place the instances of `mesos-py run` with transactions. This module does no I/O."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from mesos_py.cell.backoff import CommitBackoff
from mesos_py.cell.transaction import Transaction
from mesos_py.cell.view import CellAgent, CellView
from mesos_py.cli.running.job import Job
from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources
from mesos_py.resources.usable import for_role
from mesos_py.resources.vector import EMPTY
from mesos_py.scheduler.gangs import GangLayout, add_variables
from mesos_py.scheduler.needs import Need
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


def offer_of(agent: CellAgent, resources: Resources) -> Offer:
    """Present an agent's resources as an offer, which is what a `Job` launches on."""
    return Offer(
        agent_id=AgentID(value=agent.id),
        hostname=agent.hostname,
        resources=resources.to_proto(),
        unavailability=agent.unavailability,
    )


class SharedPlacement:
    """The retry loop of one job, with one transaction open at a time.

    Attributes:
        wait_reason: Why a gang does not fit, if the master cannot know.
        too_large: Why a gang that has not started would not fit even if its agents were idle.
        preempting: Whether the open transaction counts on the resources of running tasks.
        poll_s: If positive, the interval at which to decide again although nothing has changed.
    """

    poll_s = 0.0

    def __init__(self, job: Job, options: SharedOptions) -> None:
        self._job = job
        self._options = options
        self._open: list[str] = []
        self._started = False
        self._backoff = CommitBackoff()
        self._commit = Commit()
        self.wait_reason = self.too_large = ""
        self.preempting = False

    @property
    def not_before_s(self) -> float:
        """The end of the backoff after rejected transactions."""
        return self._backoff.not_before_s

    def needs(self) -> list[Need]:
        """Return the job's demand, for `request_resources`."""
        return self._job.needs(gang=self._options.gang)

    def decide(self, view: CellView) -> Transaction | None:
        """Assign queued instances to agents. Raises InvalidValue beyond the master's limits."""
        job, options = self._job, self._options
        if self._open or not job.queued:
            return None
        if options.gang and job.queued > view.max_claims:
            reason = f"a gang may have at most {view.max_claims} (the master's --max-commit-claims)"
            raise InvalidValue("--instances", job.queued, reason)
        refusals, member = self._backoff.refusals, job.spec.each if options.gang else EMPTY
        if options.preempt:
            # Precedence does not depend on what the master has booked.
            transaction = refusals.place(view, self._place)
        else:
            transaction = refusals.place_need(view, job.spec.name, self._place, member)
        if transaction is not None:
            self._commit = transaction.message
        return transaction

    def _place(self, view: CellView) -> Transaction | None:
        job, options = self._job, self._options
        # Failed members are retried separately, because each avoids its own agents.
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
        # A plain gang gets no extra port or file, which would change where it can run.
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
        # Inactive agents count, because they may return.
        spec, agents = self._job.spec, [agent for agent in view if role in agent.roles]
        room = sum(spec.slots_in(for_role(agent.total, role, refines=True)) for agent in agents)
        if room >= spec.instances or not view.agents:
            return ""
        return self._describe_too_large(view, role, f"room for {room}")

    def _describe_too_large(self, view: CellView, role: str, supply: str) -> str:
        closed = [agent for agent in view if role not in agent.roles]
        count = len(view.agents)
        where = f"the agents that it may use ({count - len(closed)} of {count})"
        text = f"{self._demand()}; {where} have {supply} when empty"
        if not closed:
            return text
        # The cell state does not say which rule excludes an agent.
        rules = "do not match --host or are dedicated to another role"
        has_gpus = any(agent.total.plain.scalar("gpus") for agent in closed)
        if has_gpus and not self._job.spec.each.scalar("gpus"):
            rules = f"accept only tasks with --gpus, {rules}"
        return f"{text}; the others {rules}"

    def _demand(self) -> str:
        spec = self._job.spec
        ports = f" and {spec.ports} ports" if spec.ports else ""
        return f"the gang needs {spec.instances} x ({spec.each}{ports})"

    def _assign(
        self,
        transaction: Transaction,
        agents: list[CellAgent],
        room_on: Callable[[CellAgent], Resources],
        limit: int,
    ) -> None:
        if not limit:
            return
        # Reservations first, and then the emptiest agents, to spread the instances as offers do.
        slots_in = self._job.spec.slots_in
        agents = [agent for agent in agents if self._job.accepts(agent.id)]
        rooms = [(a, room, n) for a in agents if (n := slots_in(room := room_on(a)))]
        rooms.sort(
            key=lambda row: (row[0].unavailability is not None, not row[1].has_reserved, -row[2])
        )
        offers = [
            offer_of(agent, room)
            for agent, room, _ in (rooms if len(self._job.groups()) > 1 else rooms[:limit])
        ]
        for answer in self._job.on_offers(offers, limit):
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
