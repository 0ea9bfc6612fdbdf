"""A scratch copy of the cluster, on which a scheduling pass tries placements and preemptions.

Offered resources count as free, because no task uses them yet. Trial changes can be undone.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

from master.allocator.allowance import Allowance, allowance
from master.allocator.filters import blocked_until
from master.allocator.headroom import Headroom
from master.allocator.holds import kept_from_cpu_work
from master.allocator.placement import can_host, meets_minimum, usable_by
from master.allocator.quantities import Quantities, add, covers, least, scaled, subtract, times_in
from master.allocator.scheduler import gpu_models, windows
from master.allocator.scheduler.calendar import Booking, State
from master.allocator.scheduler.policy import Policy, Pool
from master.allocator.scheduler.shares import Node
from master.allocator.scheduler.units import Unit, Units, cpus_of
from master.allocator.scheduler.waits import Wait
from master.allocator.sorter import OnFailure
from master.allocator.work import Work, is_guest
from mesos_py.allocation import AgentRow, Tenant, Window
from mesos_py.model.task_units import is_preemptible
from mesos_py.resources import Resources
from mesos_py.resources.gpu_surplus import kept_for_gpus
from mesos_py.resources.usable import for_role, take_any
from mesos_py.resources.vector import EMPTY, total


@dataclass(slots=True, eq=False)
class Site:
    """The simulated state of one agent during a scheduling pass.

    Attributes:
        unallocated: The resources that were free or on offer when the pass began.
        spare: The unreserved part of `unallocated` that the pass has not used.
        reserved: The reserved part of `unallocated` that the pass has not used.
        coming: The resources that stopped tasks will free and that the pass has not used.
        future: The future booking on the agent, if there is one.
        has_holds: Whether resources may be withheld for advance reservations, maintenance or GPUs.
        loan: The idle CPUs of lending tasks, which short tasks may borrow.
        borrowed: The CPUs of lending tasks that other tasks use, plus `overdrawn`.
        overdrawn: The CPUs that are still borrowed although their loan has ended.
        gpus: The GPUs, if the agent has several models.
    """

    agent: AgentRow
    pool: Pool
    offers: Sequence[Tenant]
    unallocated: Resources
    spare: dict[str, int]
    reserved: Resources
    coming: dict[str, int] = field(default_factory=dict)
    stopped: list[Tenant] = field(default_factory=list)
    placed: list[Booking] = field(default_factory=list)
    future: Booking | None = None
    has_holds: bool = False
    loan: int = 0
    borrowed: int = 0
    overdrawn: int = 0
    gpus: gpu_models.Gpus = ()

    def has_stopped_gpu_tasks(self) -> bool:
        return any("gpus" in task.resources.scalars for task in self.stopped)


class Model:
    """The simulated cluster of one scheduling pass.

    Agents are loaded on demand. Each change also updates the fair-share and quota accounting.

    Attributes:
        bookings: One booking for each placed task, and the future bookings.
        stopped: The tasks and gangs that the pass treats as ended.
        lenders: The tasks and gangs that should lend their CPUs.
    """

    def __init__(
        self,
        agents: Mapping[str, AgentRow],
        policy: Policy,
        rules: Headroom,
        units: Units,
        now_s: float,
        on_failure: OnFailure,
    ) -> None:
        self.on_failure = on_failure
        self.policy = policy
        self.rules = rules
        self.units = units
        self.now_s = now_s
        self.bookings: list[Booking] = []
        self.stopped: dict[Unit, None] = {}
        self.lenders: dict[Unit, None] = {}
        self._agents = agents
        self._sites: dict[str, Site] = {}
        self._futures: list[Booking] = []
        self._placed: dict[Wait, list[Booking]] = {}
        self._undo: list[Callable[[], object]] = []
        rules.forget_offers()
        self.deficit = rules.quota.deficit()
        # Whether a framework that has just gone away may return with its place in the queue.
        self.misses_work = False

    def sites_for(self, wait: Wait, agent_ids: Iterable[str]) -> list[Site]:
        """Return the `Site` of each given agent that, if empty, could run a task of `wait`."""
        found, reservations = [], self.rules.reservations
        is_suitable = partial(can_host, wait.contender, wait.need)
        for agent_id in agent_ids:
            agent = self._agents.get(agent_id)
            if agent is not None and is_suitable(agent, reservations):
                try:
                    found.append(self.site(agent_id))
                except Exception as error:
                    self.on_failure(agent_id, error)
        return found

    def has_agent(self, agent_id: str) -> bool:
        return agent_id in self._agents

    def site(self, agent_id: str) -> Site:
        site = self._sites.get(agent_id)
        if site is None:
            view = self.policy.view
            free, offers = view.free(agent_id), view.on_offer(agent_id)
            for offer in offers:
                free = free + offer.resources + offer.reserved
            reserved = free - free.unreserved if free.has_reserved else EMPTY
            agent, pool = self._agents[agent_id], self.policy.pool_of(agent_id)
            site = Site(agent, pool, offers, free, dict(free.unreserved.scalars), reserved)
            site.overdrawn = view.overdrawn(agent_id)
            site.borrowed = site.overdrawn
            site.has_holds = bool(agent.windows) or "gpus" in agent.total.plain.scalars
            site.gpus = view.mixed_gpus(agent_id) if site.has_holds else ()
            self._sites[agent_id] = site
        return site

    def spare(self, agent_id: str) -> Quantities | None:
        """Return an agent's unused resources, or None if the agent has not been loaded yet."""
        site = self._sites.get(agent_id)
        return site.spare if site is not None else None

    def path(self, pool: Pool, framework_id: str, role: str) -> list[Node]:
        """Return a framework's path in the share tree.

        A framework that has left the role is added with its holdings but without a share.
        """
        is_former = self.policy.roster.contender(framework_id, role) is None
        if is_former and not pool.shares.knows(framework_id, role):
            pool.shares.add(framework_id, role, self.policy.view.held(framework_id, role), {})
        return pool.shares.path(framework_id, role)

    # --- Queries ---------------------------------------------------------------------------------

    def ends_s(self, wait: Wait) -> float:
        """Return the latest time at which a task of `wait` would end if it started now."""
        return self.now_s + (wait.need.max_task_s or math.inf)

    def is_guest(self, wait: Wait) -> bool:
        """Return whether the tasks of `wait` may use idle resources that are kept for others."""
        return is_guest(wait.need, self.policy.options)

    def passes(self, wait: Wait, future: Booking) -> bool:
        """Return whether a task of `wait` would end or yield in time for a booked start."""
        return self.ends_s(wait) <= future.start_s or (future.is_lent and self.is_guest(wait))

    def placed_count(self, wait: Wait) -> int:
        return len(self._placed.get(wait, ()))

    def room(self, wait: Wait, site: Site, *, coming: bool = False) -> Quantities:
        """Return the resources that a task of `wait` could take on an agent, ignoring quota.

        With `coming`, the result includes the resources that stopped tasks will free.
        """
        room = self.unbooked(wait, site, coming=coming)
        if not site.has_holds:
            return room
        gpus = max(room.get("gpus", 0), site.unallocated.plain.scalars.get("gpus", 0))
        kept, future = kept_from_cpu_work(wait.contender, site.agent, gpus), site.future
        if kept and self._replaces_gpu_tasks(wait, site, coming=coming):
            kept = self._kept_after_preemption(site, kept)
        if future is not None and not self.passes(wait, future):
            # The booking may keep some of this for the GPUs already.
            is_for_gpus = future.kept.get("gpus")
            kept = subtract(kept, subtract(future.kept, {} if is_for_gpus else future.charged))
        room = subtract(room, kept)
        if in_the_way := self.in_the_way(wait, site):
            if not all(each.role for each in in_the_way):
                return {}
            return subtract(
                room, windows.kept_by(site.agent, in_the_way, self.loads(site), self.now_s)
            )
        return room

    def _replaces_gpu_tasks(self, wait: Wait, site: Site, *, coming: bool) -> bool:
        """Return whether the next task of `wait` would use what preempted GPU tasks free."""
        is_paid = self.placed_count(wait) < (wait.count if wait.need.gang else wait.paid)
        if wait.paid and is_paid and site.agent.agent_id in wait.gpu_agents:
            return True
        return coming and site.has_stopped_gpu_tasks()

    def _kept_after_preemption(self, site: Site, kept: Quantities) -> Quantities:
        """Reduce what free GPUs keep, so that they and the GPU tasks have half of the agent.

        Stopping more GPU tasks would free the difference, but those tasks would restart at once.
        """
        total = site.agent.total.plain.scalars
        unused: Quantities = kept_for_gpus(total, total["gpus"])
        for load in self.loads(site):
            if "gpus" in load.amounts:
                unused = subtract(unused, load.amounts)
        return least(kept, unused) | {"gpus": kept["gpus"]}

    def in_the_way(self, wait: Wait, site: Site) -> list[Window]:
        """Return the maintenance and other roles' reservations that a new task would overlap."""
        if not site.agent.windows:
            return []
        role, guest = wait.contender.role, self.is_guest(wait)
        return windows.in_the_way(site.agent, role, self.ends_s(wait), self.now_s, is_guest=guest)

    def loads(self, site: Site) -> list[windows.Load]:
        """Return the usage of an agent's running and newly placed tasks, except stopped tasks."""
        running = (t for t in self.units.tasks_on(site.agent.agent_id) if t not in site.stopped)
        return [
            *(
                windows.Load(
                    task.role, task.resources.scalars, task.until_s, is_preemptible(task.cost)
                )
                for task in running
            ),
            *(
                windows.Load(b.owner.role, b.wait.size, self.ends_s(b.wait), self.is_guest(b.wait))
                for b in site.placed
            ),
        ]

    def reserved_seats(self, wait: Wait, site: Site) -> int:
        """Return how many more tasks of `wait` fit its role's advance reservations on an agent."""
        notice_s = self.policy.options.revocation_grace_s
        own = windows.open_to(site.agent, wait.contender.role, self.now_s, notice_s)
        named = {n for each in own for n in windows.amounts_of(each, site.agent) if n in wait.size}
        if not named:
            return 0
        left = windows.unused(site.agent, own, self.loads(site), -math.inf)
        return times_in(left, {name: wait.size[name] for name in named})

    def unbooked(self, wait: Wait, site: Site, *, coming: bool = False) -> Quantities:
        """Return the resources on an agent that other bookings leave for a task of `wait`.

        Unlike `room`, this does not deduct what is withheld for advance reservations, maintenance
        and free GPUs.
        """
        room, future = site.spare, site.future
        if coming and site.coming:
            add(room := dict(room), site.coming)
        if future is not None and self.passes(wait, future):
            add(room := dict(room), future.kept)
        elif future is not None and not future.owner.gpu_capable:
            part = kept_for_gpus(site.agent.total.plain.scalars, wait.size.get("gpus", 0))
            add(room := dict(room), least(part, subtract(future.kept, future.charged)))
        if site.reserved:
            add(room := dict(room), usable_by(wait.contender, site.reserved).scalars)
        return self.of_model(wait, site, room, coming=coming) if site.gpus else room

    def of_model(
        self, wait: Wait, site: Site, room: Quantities, *, coming: bool = False
    ) -> Quantities:
        """Remove from `room` the GPUs that are not of the model that `wait` requires."""
        if not (site.gpus and (model := wait.need.gpu_model)):
            return room
        taken = [(each.wait.need.gpu_model, each.wait.size) for each in site.placed]
        if site.future is not None and not self.passes(wait, site.future):
            taken.append((site.future.wait.need.gpu_model, site.future.kept))
        return gpu_models.limit(room, site.gpus, model, site.stopped if coming else (), taken)

    def is_declined(self, wait: Wait, site: Site) -> bool:
        """Return whether the framework has declined an offer on this agent that would fit a task.

        Declines are ignored for gangs and for resources freed by preemption, because the declined
        offer may have held only a part of what the framework needs.
        """
        refusals = wait.contender.refusals.get(site.agent.agent_id)
        if not refusals or wait.need.gang or wait.paid or wait.has_grown:
            return False
        is_blocked = blocked_until(refusals, wait.need.resources, self.now_s) is not None
        return is_blocked and wait.contender.contending

    def seats(self, wait: Wait, site: Site) -> float:
        """Return how many more tasks of `wait` an agent can take, given `per_agent` and ports."""
        need = wait.need
        most = 1 if need.resources.ranges or need.resources.sets else need.per_agent
        if not most:
            return math.inf
        taken = sum(booking.wait is wait for booking in site.placed)
        if need.per_agent and wait.covered:
            taken += min(wait.covered, self.units.members_on(site.agent.agent_id, wait))
        return most - taken

    def obstacle(
        self, wait: Wait, site: Site, *, coming: bool = False, is_borrowing: bool = False
    ) -> str:
        """Return the skip code that says why one more task cannot start on an agent, or ""."""
        size, future = wait.need.resources, site.future
        room = self.room(wait, site, coming=coming)
        if not covers(room, size.scalars):
            is_booked = self.in_the_way(wait, site) and not coming
            is_free = is_booked and covers(self.unbooked(wait, site), size.scalars)
            return "booked" if is_free else "nothing-free"
        if self.seats(wait, site) < 1:
            return "nothing-free"
        if not meets_minimum(wait.contender, room) and not any(b.wait is wait for b in site.placed):
            return "nothing-free"
        if size.ranges or size.sets:
            freed = (task.resources for task in (site.stopped if coming else ()))
            items = usable_by(wait.contender, total((site.unallocated, *freed)))
            if not items.contains(Resources({}, size.ranges, size.sets)):
                return "nothing-free"
        if coming and future is not None and not self.passes(wait, future):
            # What a guest or a killed task frees goes to the booking.
            is_kept = future.is_certain or any(map(future.counts_on, site.stopped))
            if is_kept and not covers(future.slack, size.scalars):
                return "held"
            # Work that has preempted goes first. It would take what is free and spare its victims.
            if future.is_certain and future.kept and covers(site.unallocated.scalars, size.scalars):
                return "held"
        amounts = self._unreserved_part(wait, site)
        refusal = self.refusal(wait, site, amounts, is_moved=coming or is_borrowing)
        if refusal or coming or wait.paid:
            return refusal
        return self._refusal_before_exit(wait, site)

    def refusal(
        self, wait: Wait, site: Site, amounts: Quantities, *, is_moved: bool = False
    ) -> str:
        """Return the `Reason` of the rule, such as quota, that denies `amounts`, or "".

        `is_moved` means that the resources come from other tasks, by a preemption or a loan.
        """
        if not amounts or not self.rules.has_rules:
            return ""
        # The free resources may already fall short of the unmet guarantees. Moving resources
        # between frameworks does not worsen that deficit, so tolerate the deficit.
        deficit = wait.deficit if wait.paid else self.deficit if is_moved else {}
        if wait.paid and not wait.need.gang and self.placed_count(wait) >= wait.paid:
            # This task is beyond the number that was preempted for (`wait.paid`). It may not rely
            # on the deficit recorded at that preemption, because the deficit may have shrunk since.
            deficit = least(deficit, self.deficit) if is_moved else {}
        with self.rules.relaxed(self._passed(wait), deficit):
            return self.allowance(wait, site, amounts).reason or ""

    def allowance(self, wait: Wait, site: Site, amounts: Quantities) -> Allowance:
        """Return what tasks of `wait` that need `amounts` may take, with every booking counted."""
        work = Work(
            wait.contender, "pass", self.ends_s(wait), amounts, is_guest=self.is_guest(wait)
        )
        return allowance(self.rules, work, site.agent)

    def _passed(self, wait: Wait) -> list[Booking]:
        """Return the future bookings that a task of `wait` would not delay."""
        return [each for each in self._futures if self.passes(wait, each)]

    def _unreserved_part(self, wait: Wait, site: Site) -> Quantities:
        if not site.reserved:
            return wait.size
        return subtract(wait.size, usable_by(wait.contender, site.reserved).scalars)

    # --- Changes ---------------------------------------------------------------------------------

    def mark(self) -> int:
        """Return a savepoint to which `undo` can roll back."""
        return len(self._undo)

    def undo(self, mark: int) -> None:
        while len(self._undo) > mark:
            self._undo.pop()()

    def place(
        self, wait: Wait, site: Site, *, coming: bool = False, is_borrowing: bool = False
    ) -> Booking:
        """Book one task, which must fit on the agent.

        The task uses its role's reserved resources first, then the resources of stopped tasks if
        `coming` is set, and then the agent's spare resources.
        """
        contender, future = wait.contender, site.future
        amounts = self._unreserved_part(wait, site)
        if site.reserved:
            own = for_role(site.reserved, contender.role, refines=contender.refines)
            taken = take_any(own, Resources(subtract(wait.size, amounts))) or EMPTY
            self._set(site, "reserved", site.reserved - taken)
        later = least(amounts, site.coming) if coming else {}
        kept = subtract(amounts, later)
        borrowed = subtract(kept, site.spare)
        # The task is a backfill if it uses resources that a future booking withholds. It is also a
        # backfill if it fits a role limit only by ignoring such a booking.
        is_backfill = bool(borrowed) and future is not None and self.ends_s(wait) <= future.start_s
        guest = self.is_guest(wait)
        if not borrowed and self.rules.has_rules and not guest and self._passed(wait):
            is_backfill = self.allowance(wait, site, amounts).reason is not None
        if site.agent.windows and wait.need.max_task_s:
            is_backfill |= bool(
                windows.in_the_way(site.agent, contender.role, math.inf, self.now_s, is_guest=guest)
            )
        # A task on borrowed CPUs can start now, even if tasks preempted for `wait` have not exited.
        may_wait = wait.paid and not is_borrowing
        is_freeing = later or (
            self.stopped and (coming or (may_wait and self._refusal_before_exit(wait, site)))
        )
        self._add(site.coming, later, -1)
        self._add(site.spare, subtract(kept, borrowed), -1)
        if future is not None and borrowed:
            self._add(future.kept, borrowed, -1)
            uncharged = subtract(future.charged, future.kept)
            self._add(future.charged, uncharged, -1)
            self.charge(future.wait, site, scaled(uncharged, -1))
        if future is not None and (is_borrowing or not self.passes(wait, future)):
            self._add(future.slack, amounts, -1)
        self._charge(contender.pair, site, amounts, 1, guest=guest)
        for node in site.pool.shares.path(*contender.pair):
            self._add(node.held, wait.size, 1)
            if not wait.paid or node.key.kind == "user":
                self._add(node.placed, wait.size, 1)
        state = State.FREEING if is_freeing else State.READY
        booking = Booking(wait, site.agent.agent_id, state, 1, kept)
        booking.is_backfill, booking.is_borrowing = is_backfill or is_borrowing, is_borrowing
        # Ordinary offers never include what is kept for others, so only a booking can deliver it.
        is_kept = borrowed or site.agent.windows or self.rules.quota.has_unmet_guarantee
        booking.is_guest = guest and bool(is_kept)
        if leaving := self.policy.displaced.get(wait):
            booking.replaces = leaving[self.placed_count(wait) :][:1]
        for bookings in (self.bookings, site.placed, self._placed.setdefault(wait, [])):
            bookings.append(booking)
            self._undo.append(bookings.pop)
        return booking

    def count_as_started(self, wait: Wait) -> None:
        """Add the next task or gang to its user's share, without placing it."""
        for node in self.policy.pools[0].shares.path(*wait.contender.pair):
            self._add(node.held, wait.size, wait.together)

    def _refusal_before_exit(self, wait: Wait, site: Site) -> str:
        """Return the result of `refusal` as it would be while the stopped tasks still run."""
        if not (self.stopped and self.rules.has_rules):
            return ""
        mark = self.mark()
        for task in (task for unit in self.stopped for task in unit.tasks):
            self._charge_task(task, self.site(task.agent_id), 1)
        refusal = self.refusal(wait, site, self._unreserved_part(wait, site))
        self.undo(mark)
        return refusal

    def stop(self, unit: Unit) -> None:
        """Count a task, or all members of a gang, as ended."""
        self.stopped[unit] = None
        self._undo.append(partial(self.stopped.pop, unit))
        for task in unit.tasks:
            site = self.site(task.agent_id)
            site.stopped.append(task)
            self._undo.append(site.stopped.pop)
            self._add(site.coming, task.reusable.scalars, 1)
            if site.borrowed or unit in self.lenders:
                self._repay(site, cpus_of([task]), is_lender=unit in self.lenders)
            future = site.future
            if future is not None and task.until_s > future.start_s and not future.counts_on(task):
                self._add(future.slack, task.reusable.scalars, 1)
            self.release(task, site)
            if self.deficit and is_preemptible(task.cost) and self._is_killed(task):
                # This part of the deficit arose only because the accounts no longer count the task.
                self._add(self.deficit, least(self.deficit, task.resources.scalars), -1)
            for node in self.path(site.pool, task.framework_id, task.role):
                self._add(node.held, task.resources.scalars, -1)
                self._add(node.lent, {"cpus": cpus_of([task])} if unit in self.lenders else {}, -1)

    def _repay(self, site: Site, cpus: int, *, is_lender: bool) -> None:
        """Use a stopped task's CPUs to repay the CPUs borrowed from the agent's lending tasks."""
        repaid = min(cpus, site.borrowed)
        self._add(site.coming, {"cpus": repaid}, -1)
        self._set(site, "borrowed", site.borrowed - repaid)
        self._lend(site, -repaid)
        if is_lender:
            self._set(site, "loan", max(0, site.loan - cpus + repaid))

    def recall(self, site: Site, cpus: int) -> None:
        """Count an agent's loans as ended. `site.spare` may become negative."""
        add(site.spare, {"cpus": -cpus})
        self.rules.lend(site.agent, -cpus)

    def lend(self, unit: Unit) -> None:
        """Simulate that a task or gang lends its CPUs.

        The CPUs first cover any overcommitment on their agents. Short tasks may borrow the rest.
        """
        self.lenders[unit] = None
        self._undo.append(partial(self.lenders.pop, unit))
        for task in unit.tasks:
            site, cpus = self.site(task.agent_id), cpus_of([task])
            self._set(site, "loan", site.loan + cpus)
            self.borrow(site, min(cpus, max(0, -site.spare.get("cpus", 0))))
            for node in self.path(site.pool, task.framework_id, task.role):
                self._add(node.lent, {"cpus": cpus}, 1)

    def borrow(self, site: Site, cpus: int) -> None:
        """Move idle CPUs of lending tasks from `site.loan` to `site.spare`, for the next task.

        Only the moved CPUs count as free for quota. The CPUs left in `site.loan` cannot meet a
        guarantee, because the lenders will take them back.
        """
        self._lend(site, cpus)
        self._set(site, "loan", site.loan - cpus)
        self._set(site, "borrowed", site.borrowed + cpus)
        self._add(site.spare, {"cpus": cpus}, 1)

    def release(self, task: Tenant, site: Site) -> None:
        """Stop counting a task against limits and guarantees, without freeing it on the agent."""
        self._charge_task(task, site, -1)

    def expire(self, task: Tenant, site: Site) -> None:
        """Like `release`, for a later exit. Borrowed CPUs return to their lenders, not to quota."""
        self.release(task, site)
        if repaid := min(cpus_of([task]), site.borrowed):
            self._set(site, "borrowed", site.borrowed - repaid)
            self._lend(site, -repaid)

    def book(self, bookings: Iterable[Booking]) -> None:
        """Record the per-agent bookings for one future start. `undo` does not revert this."""
        for booking in bookings:
            site = self.site(booking.agent_id)
            if booking.kept or booking.slack:
                site.future = booking
            add(site.spare, booking.kept, -1)
            self.rules.assume(booking.owner.pair, site.agent, booking.charged)
            if self.is_guest(booking.wait):
                self.rules.count_guest(booking.owner.role, site.agent, booking.charged)
            self.bookings.append(booking)
            self._futures.append(booking)

    def charge(self, wait: Wait, site: Site, amounts: Quantities) -> None:
        """Count `amounts` against a framework's limits and guarantees, without placing a task."""
        self._charge(wait.contender.pair, site, amounts, 1, guest=self.is_guest(wait))

    def _charge_task(self, task: Tenant, site: Site, sign: int) -> None:
        # The accounts do not count a task as preemptible once it has been killed.
        guest = is_preemptible(task.cost) and not self._is_killed(task)
        pair = task.framework_id, task.role
        self._charge(pair, site, task.resources.scalars, sign, short=task.short, guest=guest)

    def _is_killed(self, task: Tenant) -> bool:
        return (task.framework_id, task.task_id) in self.units.killed_s

    def _charge(
        self,
        pair: tuple[str, str],
        site: Site,
        amounts: Quantities,
        sign: int,
        *,
        short: bool = False,
        guest: bool = False,
    ) -> None:
        if self.rules.has_rules:
            assume = partial(self.rules.assume, pair, site.agent, amounts, short=short)
            assume(sign)
            self._undo.append(partial(assume, -sign))
            if guest:
                self.rules.count_guest(pair[1], site.agent, amounts, sign)
                self._undo.append(
                    partial(self.rules.count_guest, pair[1], site.agent, amounts, -sign)
                )

    def _lend(self, site: Site, cpus: int) -> None:
        self.rules.lend(site.agent, cpus)
        self._undo.append(partial(self.rules.lend, site.agent, -cpus))

    def _set(self, site: Site, name: str, value: object) -> None:
        self._undo.append(partial(setattr, site, name, getattr(site, name)))
        setattr(site, name, value)

    def _add(self, amounts: dict[str, int], more: Quantities, sign: int) -> None:
        if more:
            add(amounts, more, sign)
            self._undo.append(partial(add, amounts, more, -sign))
