"""Apply the rules for offers to the claims of shared-state transactions."""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Mapping

from master.allocator.allowance import allowance
from master.allocator.headroom import Headroom
from master.allocator.placement import exclusion
from master.allocator.quantities import Quantities, scaled
from master.allocator.refusal_words import in_brief
from master.allocator.roles import Contender
from master.allocator.scheduler import gpu_models
from master.allocator.scheduler.calendar import Booking, State
from master.allocator.user_caps import need_of_task
from master.allocator.work import Work, is_guest
from mesos_py.allocation import AgentRow, Grant, Skip, Tenant
from mesos_py.model.messages import role_name
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY


def _owed(booking: Booking) -> Quantities:
    """Return what a booking keeps, including what its victims have freed since the last pass."""
    is_freeing = booking.state is State.FREEING
    return scaled(booking.wait.size, booking.count) if is_freeing else booking.kept


class Gate:
    """The built-in `ClaimGate`, which asks `allowance` about each task of a transaction.

    Call `Headroom.begin` before creating a gate.

    Args:
        preempting: The agents on which the framework's transactions have preempted tasks.
        on_claimed: Called with each allocation and the name of the `Need` that it serves.
    """

    def __init__(
        self,
        contender: Contender,
        agents: Mapping[str, AgentRow],
        headroom: Headroom,
        preempting: Collection[str],
        on_claimed: Callable[[Grant, str], None],
        now_s: float,
    ) -> None:
        self.contender = contender
        self._agents = agents
        self._headroom = headroom
        self._preempting = preempting
        self._on_claimed = on_claimed
        self._is_restricted = bool(
            headroom.has_rules
            or headroom.calendar
            or contender.framework_id in headroom.admission.waiting
        )
        self._now_s = now_s
        self._ends_s = math.inf
        self._need_name = self._gpu_model = ""
        # The (`Need` name, end time) of the last tasks that `check` selected usable bookings for.
        # The selection is repeated only if this pair changes.
        self._opened: tuple[str, float] | None = None
        self._deficit: Quantities = {}
        # The last result of `_is_guest`, with the name of its `Need`.
        self._guest_need: tuple[str, bool] | None = None
        # By agent ID, the `Need` name and resources of each task charged to this transaction.
        self._charged: dict[str, list[tuple[str, Resources]]] = {}

    def excludes(self, agent_id: str) -> Skip | None:
        contender, agent = self.contender, self._agents[agent_id]
        reservations = self._headroom.reservations
        match code := exclusion(contender, agent, reservations):
            case "":
                return None
            case "reserved":
                text: str = "the agent is dedicated to " + role_name(
                    min(reservations.owners(agent))
                )
            case "gpu-only":
                text = "the agent has GPUs and the framework lacks the GPU_RESOURCES capability"
            case _:
                text = "the framework's constraints exclude the agent"
        return Skip(code, text, agent_id)

    def limit_duration(self, max_task_s: float) -> None:
        self._ends_s = self._now_s + max_task_s

    def serve_need(self, name: str) -> None:
        self._need_name = name

    def require_gpu_model(self, model: str) -> None:
        self._gpu_model = model

    def _takes_booked_gpus(self, agent_id: str, resources: Resources) -> bool:
        """Return whether the free GPUs of the tasks' model are booked for other work.

        Free GPUs of another model can cover the booking's count, but are of no use to that work.
        """
        if not (self._gpu_model and (gpus := self._headroom.mixed_gpus(agent_id))):
            return False
        taken = [
            (each.wait.need.gpu_model, _owed(each))
            for each in self._headroom.calendar.on(agent_id)
            if each.wait.need.gpu_model and not self.is_open(each)
        ]
        if not taken:
            return False
        taken += ((self._gpu_model, e.plain.scalars) for _, e in self._charged.get(agent_id, ()))
        wanted = resources.plain.scalars
        left = gpu_models.limit(wanted, gpus, self._gpu_model, (), taken)
        return left.get("gpus", 0) < wanted.get("gpus", 0)

    def is_open(self, booking: Booking) -> bool:
        """Return whether the transaction's tasks may use the resources of `booking`."""
        if booking.is_for(self.contender, self._need_name):
            limit_s = booking.wait.need.max_task_s if booking.is_backfill else None
            return limit_s is None or self._ends_s <= self._now_s + limit_s
        if booking.agent_id in self._preempting and not booking.is_borrowing:
            return True
        if booking.state is State.FUTURE:
            return self._ends_s <= booking.start_s
        return booking.is_left_to(self.contender)

    def check(self, agent_id: str, resources: Resources, available: Resources) -> Skip | None:
        headroom, agent = self._headroom, self._agents[agent_id]
        if not agent.active:
            return Skip("held", agent.why_inactive, agent_id)
        if not (self._is_restricted or available.has_reserved or headroom.holds.may_apply(agent)):
            return None
        if headroom.calendar and self._opened != (self._need_name, self._ends_s):
            self._opened = self._need_name, self._ends_s
            opened = list(filter(self.is_open, headroom.calendar))
            headroom.discharge(opened)
            paid = (b.wait for b in opened if b.owner is self.contender and b.wait.paid)
            self._deficit = next((wait.deficit for wait in paid), {})
        own = (
            b for b in headroom.calendar.on(agent_id) if b.is_for(self.contender, self._need_name)
        )
        ready = [each for each in own if each.state is State.READY and each.kept]
        if not ready and self._takes_booked_gpus(agent_id, resources):
            return Skip("held", f"its {self._gpu_model} GPUs are booked for other work", agent_id)
        deficit = self._deficit
        if any(map(self.is_open, ready)):
            borrowing = (each.wait.deficit for each in ready if each.is_borrowing)
            deficit = headroom.tolerance(next(borrowing, deficit))
        work = Work(
            self.contender,
            "claim",
            self._ends_s,
            wanted=resources.unreserved.scalars,
            may_use=self.is_open,
            task=resources,
            need_name=self._need_name,
            is_guest=self._is_guest(),
        )
        with headroom.relaxed(headroom.unready if ready else (), deficit):
            allowed = allowance(headroom, work, agent, available)
            if allowed.cuts:
                headroom.retry_later(work, agent, allowed.cuts)
            if (reason := allowed.reason) is None:
                return None
            return Skip(reason.code, in_brief(headroom, self.contender, reason), agent_id)

    def _is_guest(self) -> bool:
        """Return whether the current tasks serve a `Need` that may use whatever is idle."""
        if self._guest_need is None or self._guest_need[0] != self._need_name:
            need = need_of_task(self.contender, self._need_name, EMPTY)
            self._guest_need = self._need_name, is_guest(need, self._headroom.options)
        return self._guest_need[1]

    def charge(self, agent_id: str, resources: Resources) -> None:
        if self._headroom.users:
            need = need_of_task(self.contender, self._need_name, resources)
            self._headroom.users.start(self.contender, need, 1)
        self._charged.setdefault(agent_id, []).append((self._need_name, resources))
        amounts = resources.unreserved.scalars
        self._headroom.holds.take(
            self.contender.role, self._agents[agent_id], amounts, self._ends_s
        )
        if self._is_restricted:
            self._headroom.calendar.use(agent_id, amounts, self.is_open)
            short = self._ends_s <= self._now_s + self._headroom.options.short_max_s
            self._headroom.assume(self.contender.pair, self._agents[agent_id], amounts, short=short)
            if self._is_guest():
                self._headroom.count_guest(self.contender.role, self._agents[agent_id], amounts)

    def release(self, agent_id: str, tenant: Tenant, sign: int = 1) -> None:
        self._headroom.release(agent_id, tenant, sign)

    def protects(self, tenant: Tenant) -> bool:
        quota, agent = self._headroom.quota, self._agents.get(tenant.agent_id)
        if agent is not None and self._headroom.has_reservation(tenant.role, agent):
            return not self._headroom.has_reservation(self.contender.role, agent)
        return quota.breaks_guarantee(tenant.role, tenant.resources.scalars, self.contender.role)

    def claimed(self, agent_id: str, resources: Resources) -> None:
        # A transaction that preempts tasks collects the freed resources without calling `charge`,
        # so `_charged` has no entry. Attribute those resources to the current `Need`.
        for name, amount in self._charged.pop(agent_id, None) or [(self._need_name, resources)]:
            self._on_claimed(Grant(*self.contender.pair, agent_id, amount), name)
