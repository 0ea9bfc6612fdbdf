"""Decide the claims of a commit without changing any state.

Claims are considered in order, each against what the earlier ones have left. A claim that does not
fit the free resources may count on the agent's offers and, with `preempt`, on tasks of lower
precedence.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field

from master.core.offers.launch_plan import LaunchPlan, ValidTask
from master.core.state.cluster import Cluster
from master.core.state.records import Framework
from master.core.state.transactions import NamedReasons
from master.core.transactions import earmarks, results, volumes
from master.core.transactions.results import Why
from master.core.validation.task_checks import check_task
from mesos_py.allocation import ClaimGate, Tenant
from mesos_py.base.clock import Now
from mesos_py.base.ids import check_id
from mesos_py.errors import InvalidValue, MesosPyError
from mesos_py.model.gpu_models import MODEL_LABEL, label_of
from mesos_py.resources import Resources, reservation_keys
from mesos_py.resources.overlap import overlap, without
from mesos_py.resources.vector import EMPTY, milli_text, total
from mesos_py.v1.cell_pb2 import Claim, Commit, CommitResult, Rejection


@dataclass(slots=True)
class AgentClaims:
    """The accepted task launches (claims) of one transaction on one agent.

    Attributes:
        waits: Whether the tasks depend on resources that are not free yet.
        overdraft: The CPUs by which a resumed task has overcommitted the agent. That many must be
            released before any CPU becomes free.
    """

    plan: LaunchPlan
    blocked: Why | None
    tasks: list[ValidTask] = field(default_factory=list)
    victims: list[Tenant] = field(default_factory=list)
    waits: bool = False
    overdraft: Resources = EMPTY


class Planner:
    """The decision on one commit: accepted claims in `agents`, and rejections in `result`."""

    def __init__(
        self, c: Cluster, framework: Framework, call: Commit, role: str, gate: ClaimGate, now: Now
    ) -> None:
        self._c = c
        self._framework = framework
        self._call = call
        self.role = role
        self.gate = gate
        self._now = now
        self._history = c.transactions.histories[framework.framework_id]
        self._task_ids: set[str] = set()
        self._allowance = self._find_allowance() if c.options.transactions.max_held else {}
        self.agents: dict[str, AgentClaims] = {}
        self.result = CommitResult(transaction_id=call.transaction_id)
        self.named: NamedReasons = {}

    def run(self) -> None:
        """Decide all claims. Raises InvalidValue, naming the claim, if any is malformed."""
        for position, claim in enumerate(self._call.claims):
            try:
                self._decide(claim)
            except InvalidValue as error:
                where = f"claims[{position}].task.{error.field}"
                raise InvalidValue(where, error.value, error.reason) from None
            except MesosPyError as error:
                task_id = claim.task.task_id.value
                raise InvalidValue(f"claims[{position}].task", task_id, error.message) from None

    def _decide(self, claim: Claim) -> None:
        c, info = self._c, claim.task
        task_id, agent_id = info.task_id.value, info.agent_id.value
        if task_id in self._task_ids:
            raise InvalidValue("task_id", task_id, "is in this call twice")
        if task_id in self._history.pending_tasks:
            raise InvalidValue("task_id", task_id, "a claim with this id is pending")
        self._task_ids.add(task_id)
        claims = self.agents.get(agent_id) or self._open(agent_id)
        if claims is None:
            check_id("agent_id", agent_id)
            check_task(self._framework, info, agent_id, self.role, c.options.max_task_bytes)
            why = results.why_unusable(c, agent_id)
        else:
            valid = claims.plan.validate(c, info, self._now)
            if valid.needed.has_reserved:
                self._require_own_reservations(valid.needed)
            if claim.operations:
                valid.operations = tuple(claim.operations)
                valid.needed = volumes.needed_before(claims.plan, valid, valid.operations)
            why = claims.blocked or self._check_version(claim) or self._take(claims, valid)
        if why is not None:
            results.reject(self.result, self.named, task_id, agent_id, why)

    def _open(self, agent_id: str) -> AgentClaims | None:
        c = self._c
        if not c.ledger.has(agent_id):
            return None
        blocked = results.why_unusable(c, agent_id)
        if blocked is None and (skip := self.gate.excludes(agent_id)) is not None:
            blocked = results.why_skipped(skip)
        plan = LaunchPlan(
            self._framework,
            c.agents[agent_id],
            self.role,
            c.ledger.free(agent_id),
            precedence=self._call.precedence,
        )
        plan.short_max_s = c.options.short_max_s
        claims = self.agents[agent_id] = AgentClaims(plan, blocked)
        claims.overdraft = _cpus(c.ledger.overdrawn(agent_id))
        return claims

    def _require_own_reservations(self, needed: Resources) -> None:
        for key in needed.names():
            where = f"resources.{reservation_keys.plain_name(key)}.reservations"
            if not reservation_keys.is_for(key, self.role):
                reason = f"cannot be used in role {self.role!r}"
                raise InvalidValue(where, reservation_keys.role_of(key), reason)
            if reservation_keys.is_refined(key) and not self._framework.refines:
                reason = "needs the capability RESERVATION_REFINEMENT"
                raise InvalidValue(where, reservation_keys.role_of(key), reason)

    def _check_version(self, claim: Claim) -> Why | None:
        if not claim.HasField("agent_version"):
            return None
        version = self._c.ledger.version(claim.task.agent_id.value)
        if version == claim.agent_version:
            return None
        return Why(
            Rejection.VERSION, f"the agent is at version {version}, not {claim.agent_version}"
        )

    def _take(self, claims: AgentClaims, valid: ValidTask) -> Why | None:
        """Accept a claim, or return the reason why it does not fit."""
        plan, needed, agent_id = claims.plan, valid.needed, valid.task.agent_id
        if self._allowance and (why := self._check_allowance(needed)):
            return why
        if valid.operations and (refusal := volumes.refusal(self._c, plan, valid)):
            return Why(Rejection.NOT_ALLOWED, refusal)
        earmarks.describe_tasks(self.gate, (valid.info,), valid.starts_executor)
        if plan.agent.gpu_models is not None:
            self.gate.require_gpu_model(label_of([valid.info], MODEL_LABEL))
        if plan.remaining.contains(needed):
            skip = self.gate.check(agent_id, needed, plan.remaining)
            why = None if skip is None else results.why_skipped(skip)
            if skip is not None and skip.code == "held" and self._may_find_more(claims):
                why = self._make_room(claims, needed)
        else:
            why = self._make_room(claims, needed)
        if why is not None:
            return why
        self.gate.charge(agent_id, needed)
        volumes.include(self._c, plan, valid)
        claims.tasks.append(valid)
        for name in self._allowance:
            self._allowance[name] -= needed.plain.scalars.get(name, 0)
        return None

    def _may_find_more(self, claims: AgentClaims) -> bool:
        """Return whether a refused task might fit by waiting for offers or by preempting."""
        agent = claims.plan.agent
        has_offers = bool(agent.offers) and not claims.waits
        return has_offers or (self._call.preempt and self._c.ledger.lent(agent.agent_id) > 0)

    def _make_room(self, claims: AgentClaims, needed: Resources) -> Why | None:
        """Add offers and victims to the plan's resources, unless `needed` would still not fit."""
        agent_id, available = claims.plan.agent.agent_id, claims.plan.remaining
        offers: list[Tenant] = []
        victims: list[Tenant] = []
        if not claims.waits:
            offers = self._c.ledger.on_offer(agent_id)
            available = earmarks.expected_free(self._c, agent_id, available)
        for tenant in offers:
            self.gate.release(agent_id, tenant)
        wanted = needed
        if "cpus" in needed.scalars:
            # Freed CPUs go first to lending tasks and to any overcommitment, so preempt enough to
            # cover those CPUs too.
            wanted = needed + claims.overdraft + _cpus(self._c.ledger.lent(agent_id))
        if self._call.preempt and not available.contains(wanted):
            victims = self._choose_victims(claims, without(wanted, available))
            available = available + total(tenant.reusable for tenant in victims)
        repaid = overlap(claims.overdraft, available)
        available = without(available, repaid)
        if available.contains(needed):
            why = self._check_rules(agent_id, needed, available)
        else:
            name, amount, left = available.shortfalls(needed)[0]
            text = f"{reservation_keys.in_words(name)}: {amount} wanted, {left} available"
            why = Why(Rejection.RESOURCES, text)
        if why is None:
            claims.plan.remaining, claims.waits = available, True
            claims.victims += victims
            claims.overdraft = without(claims.overdraft, repaid)
        else:
            for tenant in (*offers, *victims):
                self.gate.release(agent_id, tenant, -1)
        return why

    def _check_rules(self, agent_id: str, needed: Resources, available: Resources) -> Why | None:
        skip = self.gate.check(agent_id, needed, available)
        return None if skip is None else results.why_skipped(skip)

    def _choose_victims(self, claims: AgentClaims, lacking: Resources) -> list[Tenant]:
        """Choose tasks that free `lacking`, by lowest precedence and then latest launch.

        The gate counts the returned tasks as released.
        """
        c, agent_id = self._c, claims.plan.agent.agent_id
        taken = {(tenant.framework_id, tenant.task_id) for tenant in claims.victims}
        for key in c.revocations.agents.get(agent_id, ()):
            for revocation in c.revocations.accounts[key].revocations:
                taken.update((key.framework_id, task_id) for task_id in revocation.plan.task_ids)
        candidates = [
            tenant
            for tenant in c.ledger.tenants(agent_id)
            if tenant.precedence < self._call.precedence
            and tenant.resources.scalars
            and not tenant.short
            # Killing a lending task frees no CPUs, because they are already free or lent out.
            and tenant.paused_since_s is None
            and (tenant.framework_id, tenant.task_id) not in taken
        ]
        candidates.sort(key=lambda tenant: (tenant.precedence, -tenant.since_s, tenant.task_id))
        chosen, left = [], lacking
        for tenant in candidates:
            if overlap(left, tenant.reusable) and not self.gate.protects(tenant):
                self.gate.release(agent_id, tenant)
                chosen.append(tenant)
                left = without(left, tenant.reusable)
        # A large victim can make the small ones before it unnecessary.
        for tenant in reversed(chosen.copy()):
            if total(each.reusable for each in chosen if each is not tenant).contains(lacking):
                self.gate.release(agent_id, tenant, -1)
                chosen.remove(tenant)
        return chosen

    def _find_allowance(self) -> dict[str, int]:
        """Return how much more of each limited resource the framework may hold."""
        c, framework = self._c, self._framework
        held: Counter[str] = Counter()
        for role in framework.roles:
            held.update(c.ledger.held(framework.framework_id, role))
        for pending in self._history.pending.values():
            for earmark in pending.earmarks.values():
                held.update(earmarks.lacking(c, earmark).plain.scalars)
        return {name: cap - held[name] for name, cap in c.options.transactions.max_held.items()}

    def _check_allowance(self, needed: Resources) -> Why | None:
        for name, milli in needed.plain.scalars.items():
            if milli > self._allowance.get(name, milli):
                cap = milli_text(self._c.options.transactions.max_held[name])
                text = f"a framework may hold {cap} {name} (--max-commit-resources)"
                return Why(Rejection.LIMIT, text)
        return None


def _cpus(milli: int) -> Resources:
    return Resources({"cpus": milli}) if milli else EMPTY
