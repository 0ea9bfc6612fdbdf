"""Checks of waiting work: what must start, by when, and what `explain` says until then."""

import math
import re

from tests.kit.sharing import sizes
from tests.kit.sharing.checks import victims
from tests.kit.sharing.checks.base import Check
from tests.kit.sharing.checks.victims import tasks_of
from tests.kit.sharing.state import FAIR_SHARE_WAIT_S

START_S = 20
_START = re.compile(r"starts in at most")
_CAUSE = re.compile(
    r"^the next task of |^the \d+ tasks of |none of the .* match|largest agent has|no agent has"
    r"|no single agent|fit only|closed to it|no agent is connected|free GPUs keep half"
)


def rivals_of(state, work):
    """Return the other waiting work that could hold a booking."""
    return [x for x in state.waiting() if x is not work and x.declares_needs and state.could_run(x)]


def earliest_start_s(state, work, end_of):
    """Return when a unit of the work first fits, if each task ends at `end_of(task)`."""
    ends = {task: end_of(task) for task in state.tasks.values()}
    for at_s in sorted({state.now_s, *ends.values()} - {math.inf}):
        if state.room(work, {x for x, end_s in ends.items() if end_s <= at_s}, headroom=False):
            return max(at_s, state.now_s)
    return math.inf


def expected_end_s(task):
    """Return when a task reaches its time limit, or else has run for as long again."""
    if task.work.job.min_ready or task.deadline_s < math.inf:
        return task.deadline_s
    return 2 * task.loop.now_s - task.started_s


def certain_start_s(state, work):
    """Return the start that time limits guarantee, or infinity if an estimate is sooner."""
    start_s = earliest_start_s(state, work, lambda task: task.deadline_s)
    return start_s if start_s <= earliest_start_s(state, work, expected_end_s) else math.inf


def is_smallest_of(state, work, others):
    """Compare a task with other sizes by its GPUs, or else by its dominant resource."""
    total = sizes.total(state.agents.values())
    kind = 2 if work.size[2] else max((0, 1), key=lambda k: work.size[k] / total[k])
    return not any(0 < size[kind] < work.size[kind] for size in others)


def _sizes_in_the_way(state, work):
    """Return the sizes of the declared needs, and of the tasks on agents that `work` can use."""
    hosts = state.hosts(work)
    return [
        x.size
        for x in state.works
        if (x.waiting_units and x.declares_needs) or any(task.host in hosts for task in x.tasks)
    ]


def _are_ends_binding(state):
    """Return whether the time limits of the running tasks alone determine the next start."""
    return not (state.guarantees or state.limits or state.windows() or state.paused())


class QuietCheck(Check):
    """A check that looks at the cluster once nothing has changed for each of `delays_s`."""

    def __init__(self, cluster, shares):
        super().__init__(cluster, shares)
        plan = self.state.scenario.plan
        self.start_s = START_S + (plan.delay_s + plan.grace_s if plan else 0)
        self.delays_s = [self.start_s]

    def on_change(self):
        self._schedule(self.state.version, self.state.now_s, 0)

    def _schedule(self, version, since_s, index):
        def look():
            if self.state.version == version and self.state.waiting():
                self.on_quiet(self.delays_s[index])
                self._schedule(version, since_s, index + 1)

        if index < len(self.delays_s):
            self.cluster.after(since_s + self.delays_s[index] - self.state.now_s, look)

    def on_quiet(self, quiet_s):
        raise NotImplementedError


class OwedWorkStarts(QuietCheck):
    """Rules 3 to 5: work that may preempt starts within 20 s."""

    def __init__(self, cluster, shares):
        super().__init__(cluster, shares)
        self.delays_s.append(FAIR_SHARE_WAIT_S + 3 * self.start_s)

    def on_arrival(self, work):
        state, arrived_s = self.state, self.state.now_s
        if not (claim := self._claim(work, arrived_s + self.start_s)):
            return
        if earliest_start_s(state, work, lambda task: task.deadline_s) < arrived_s + 5:
            self.reach("claim just before a time limit")

        def look():
            if work.launches:
                self.reach(claim[0])
            elif state.disturbed_s == arrived_s:
                self._check(work, state.now_s, arrived_s)

        self.cluster.after(self.start_s, look)

    def on_quiet(self, quiet_s):
        # After the fair-share wait, tasks of any age may be preempted.
        cheap_at_s = -math.inf if quiet_s > FAIR_SHARE_WAIT_S else self.state.now_s
        for work in self.state.waiting():
            self._check(work, cheap_at_s, self.state.now_s)

    def _check(self, work, cheap_at_s, started_before_s):
        if claim := self._claim(work, cheap_at_s, started_before_s):
            rule, units = claim
            findings = self.cluster.explain(work)
            message = f"{work} still waits, but could preempt {units}. explain: {findings}"
            self.require(rule, False, message)

    def _claim(self, work, cheap_at_s, started_before_s=math.inf):
        """Return a rule that entitles the work's next unit to preempt, and valid victims."""
        state = self.state
        if not work.declares_needs or not work.waiting_units or state.room(work):
            return None
        units = state.units(x for x in state.tasks.values() if x.started_s <= started_before_s)
        since_s = work.waiting_since_s - 0.1 if cheap_at_s > -math.inf else math.inf
        cheap = [
            unit
            for unit in units
            if victims.is_cheap(unit, cheap_at_s, since_s)
            and victims.is_lowest_batch(unit[0].work, state)
            if not victims.is_too_costly(unit, work, state.now_s)
        ]
        for rule, find, candidates in (
            ("guarantee-starts", self._for_guarantee, units),
            ("share-starts", self._for_share, cheap),
            ("preemptible-work-yields", self._for_preemptible, cheap),
            ("own-engines-share", self._for_same_owner, cheap),
        ):
            if candidates and (found := find(work, candidates)):
                return rule, found
        return None

    def _is_within(self, work, node, amount):
        """Return whether the work's next unit is within an amount, whichever unit goes first."""
        others = (x for x in self.state.waiting() if x is not work and x.is_under(node))
        ahead = sizes.total(each.unit_size for each in others if each.owner == work.owner)
        return victims.units_within(self.state, work, node, sizes.minus(amount, ahead))

    def _for_guarantee(self, work, units):
        state = self.state
        role, guarantee = victims.guarantee_of(state, work)
        if not self._is_within(work, role, guarantee):
            return None
        if role in state.owners.values():
            units = [x for x in units if all(state.owners.get(task.host) == role for task in x)]
        if any(x.is_under(role) and x.owner != work.owner for x in state.waiting()):
            return None

        def keeps_guarantees(chosen):
            return not any(
                any(sizes.excess(amount, state.usage(node, tasks_of(chosen))))
                for node, amount in state.guarantees.items()
                if any(unit[0].work.is_under(node) for unit in chosen)
            )

        others = [unit for unit in units if not unit[0].work.is_under(role)]
        return victims.search(state, work, 1, others, keeps_guarantees)

    def _for_share(self, work, units):
        state, shares = self.state, self.shares
        # Past usage can only favour a user without any, if there is one other user.
        if state.scenario.half_life_s:
            owners = {each.owner for each in state.works if each.wanted or each.launches}
            if len(owners) > 2 or any(x.launches for x in state.works if x.owner == work.owner):
                return None
        others = [
            unit
            for unit in units
            if unit[0].work.owner != work.owner
            and all(
                self._is_within(work, node, shares.low(node))
                for node in victims.branch(work.owner, unit[0].work.owner)
            )
        ]

        def keeps_shares(chosen):
            return victims.keeps_shares(state, shares, work, tasks_of(chosen))

        return self._search(work, others, keeps_shares)

    def _for_preemptible(self, work, units):
        """Return preemptible victims for a user within its share, who would still hold less."""
        state = self.state
        if state.scenario.plan or state.scenario.half_life_s or state.guarantees or state.windows():
            return None
        if any(x is not work and x.owner == work.owner for x in state.waiting()):
            return None
        others = [
            unit
            for unit in units
            if unit[0].work.job.preemptible and unit[0].work.owner != work.owner
            if all(
                self._is_within(work, node, self.shares.low(node))
                for node in victims.branch(work.owner, unit[0].work.owner)
            )
        ]

        def stay_ahead(chosen):
            lost = tasks_of(chosen)
            return all(victims.lead(state, work, x[0].work, victim_loses=lost) >= 0 for x in chosen)

        return self._search(work, others, stay_ahead)

    def _search(self, work, units, is_allowed):
        """Return victims that make room for the work, whichever rival holds a booking.

        A rival may have booked what is free, and what time limits free for its start.
        """
        state, rivals = self.state, rivals_of(self.state, work)
        starts = {x: earliest_start_s(state, x, lambda task: task.deadline_s) for x in rivals}
        latest_s = max((each for each in starts.values() if each < math.inf), default=-math.inf)
        booked = dict.fromkeys(state.agents, sizes.NOTHING)
        for host, free in state.free().items():
            wanted = sizes.total(x.unit_size for x in rivals if host in state.hosts(x))
            booked[host] = sizes.least(sizes.excess(free, sizes.NOTHING), wanted)

        def is_enough(chosen):
            return state.room(work, tasks_of(chosen), booked=booked) > 0

        units = [unit for unit in units if unit[0].deadline_s > latest_s]
        return victims.search(state, work, 1, units, is_allowed, is_enough=is_enough)

    def _for_same_owner(self, work, units):
        """Return victims for the first task of an owner's second engine."""
        state = self.state
        own = [x for x in state.works if x.owner == work.owner and x.wanted and x is not work]
        # Past usage may leave the owner a share that is too small for two tasks.
        if work.tasks or work.job.gang or len(own) != 1 or state.scenario.half_life_s:
            return None
        [other] = own
        if not other.job.preemptible or (other.rank, other.size) != (work.rank, work.size):
            return None
        if len(other.tasks) < 2 or other.job.gang or other.job.scheduler == "jobs":
            return None
        if not sizes.fitting(self.shares.low(work.owner), sizes.times(work.size, 2)):
            return None
        units = [unit for unit in units if unit[0].work is other]
        return self._search(work, units, lambda chosen: len(chosen) == 1)


class NothingIdles(QuietCheck):
    """Rule 9: work that fits in free resources starts, unless it would delay a booking."""

    def on_quiet(self, quiet_s):
        state = self.state
        for work in state.waiting():
            self.reach("nothing-idles")
            if not state.room(work):
                continue
            rivals = [each for each in rivals_of(state, work) if self._could_delay(work, each)]
            if state.room(work, rivals=rivals):
                findings = self.cluster.explain(work)
                message = f"{work} fits in {state.free()}. explain: {findings}"
                self.require("nothing-idles", False, message)
            self.reach("idle under a booking")

    def on_launch(self, task):
        waiting = (x for x in self.state.waiting() if x.waiting_since_s < task.work.job.start_s)
        if task.deadline_s < math.inf and any(each.job.gang for each in waiting):
            self.reach("backfill")

    def _could_delay(self, work, rival):
        state, job = self.state, work.job

        def earliest_end_s(task):
            if task.work.job.min_ready or task.deadline_s < math.inf:
                return task.deadline_s
            return state.now_s

        start_s = earliest_start_s(state, rival, earliest_end_s)
        # Without a need, the master does not know the limit before it makes an offer.
        limit_s = job.limit_s if work.declares_needs else math.inf
        return start_s < math.inf and state.now_s + limit_s > start_s - 1


class BookingsAreKept(QuietCheck):
    """Rule 9: the first blocked unit starts when the time limits in its way have expired.

    The oracle does not say which of the waiting units is first. It requires one of them to start
    at the time that the limits allowed when it looked.
    """

    def __init__(self, cluster, shares):
        super().__init__(cluster, shares)
        self.delays_s = [2]
        # The latest start of each unit that may hold the booking.
        self._starts = {}

    def on_quiet(self, quiet_s):
        state = self.state
        if not _are_ends_binding(state):
            return
        if self._starts or state.disturbed_s > state.now_s - 2:
            return
        waiting = [work for work in state.waiting() if state.could_run(work)]
        starts = {x: certain_start_s(state, x) for x in waiting}
        if not starts or not all(work.declares_needs for work in waiting):
            return
        if state.now_s < min(starts.values()) and max(starts.values()) < math.inf:
            self._starts = starts
            last_s = max(starts.values()) + self.start_s
            self.cluster.after(last_s - state.now_s, lambda: self._expire(starts))

    def on_arrival(self, work):
        for each in self._starts:
            # Among tasks of the smallest size, the user who holds less goes first.
            sizes_in_use = _sizes_in_the_way(self.state, each)
            is_smallest = each.unit_tasks == 1 and is_smallest_of(self.state, each, sizes_in_use)
            if is_smallest or (each.owner == work.owner and each.turn < work.turn):
                self._starts = {}

    def on_end(self, task, finished):
        # A preempted job waits again, and takes over the place of its user's later work.
        work = task.work
        if task.dying and not finished and work not in self._starts:
            own = (each for each in self._starts if each.owner == work.owner)
            if any((x.turn, work.job.start_s) <= (work.turn, x.job.start_s) for x in own):
                self._starts = {}

    def on_fault(self):
        self._starts = {}

    def on_window(self):
        self._starts = {}

    def on_launch(self, task):
        if self.state.now_s <= self._starts.get(task.work, -math.inf) + self.start_s:
            self._starts = {}
            self.reach("booking-is-kept")

    def _expire(self, starts):
        if starts is self._starts:
            self.require("booking-is-kept", False, f"none of these starts was kept: {starts}")


class OwnWorkIsOrdered(Check):
    """Rule 3: a task does not take a place that its owner's higher-ranked work waits for."""

    def on_launch(self, task):
        state, work = self.state, task.work
        # By rule 8, only a service may have room that leaves another service below its minimum.
        is_short = any(x.launches and len(x.tasks) < x.job.min_ready for x in state.works)
        for other in state.waiting():
            if other.owner != work.owner or other.turn == work.turn:
                continue
            if is_short and work.job.min_ready and not other.job.min_ready:
                continue
            is_comparable = (
                other.declares_needs
                and work.declares_needs
                and not (other.job.preemptible or other.job.gang)
                and other.job.limit_s <= work.job.limit_s
                and task.host in state.hosts(other)
                and sizes.fitting(work.size, other.size)
                and not self._is_kept_for_gpus(task, other)
                and max(other.waiting_since_s, other.last_launch_s) < state.now_s - 2 * START_S
                and state.disturbed_s < state.now_s - 2 * START_S
            )
            if is_comparable:
                # Both may be placed in one cycle, and then the order of the launches is open.
                self.cluster.after(2, lambda x=other: self._look(x, task))

    def _is_kept_for_gpus(self, task, other):
        """Return whether a GPU task took a place that free GPUs kept from work without GPUs."""
        if other.size[2] or not task.work.size[2]:
            return False
        before, after = (
            self.state.usable(other, task.host, self.state.free(without)[task.host], ())
            for without in ({task}, ())
        )
        return not sizes.fitting(before, other.size) or not any(sizes.excess(before, after)[:2])

    def _look(self, other, task):
        is_in_order = other.turn < task.work.turn or other.last_launch_s >= task.started_s
        self.require("own-work-is-ordered", is_in_order, f"{task} overtook {other}")


class WaitsAreExplained(QuietCheck):
    """Rule 10: `explain` names a cause for each wait, and the start if time limits determine it."""

    def __init__(self, cluster, shares):
        super().__init__(cluster, shares)
        self._explained = set()

    def on_quiet(self, quiet_s):
        for work in self.state.waiting():
            # One look for each kind of wait keeps the run fast.
            key = work, bool(work.tasks), bool(self.state.room(work))
            if work.declares_needs and key not in self._explained:
                self._explained.add(key)
                findings = self.cluster.explain(work)
                is_explained = any(map(_CAUSE.search, findings))
                self.require("wait-is-explained", is_explained, f"{work} waits: {findings}")
                if self._has_certain_start(work):
                    has_start = any(map(_START.search, findings))
                    self.require("start-is-explained", has_start, f"{work} waits: {findings}")

    def _has_certain_start(self, work):
        state = self.state
        if state.waiting() != [work] or not _are_ends_binding(state):
            return False
        return state.now_s + self.start_s < certain_start_s(state, work) < math.inf
