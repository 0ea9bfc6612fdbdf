"""Revocation on random histories: never excessive and never useless."""

import random
from collections import Counter
from dataclasses import replace

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from master.allocator.drf import DrfAllocator
from master.allocator.priority import PriorityAllocator
from master.allocator.scheduler.calendar import State
from mesos_py.allocation import AllocatorOptions, Grant, Need, RevocationEnded
from mesos_py.policy import RolePolicy
from mesos_py.resources import Resources
from mesos_py.testing.allocator_harness import AllocatorHarness
from mesos_py.testing.allocator_runs import RandomRun
from mesos_py.victims import POLICIES as VICTIM_POLICIES
from tests.kit.master.revocable import RevocableHarness

pytestmark = pytest.mark.long

ROLES = ("r", "s", "t")
POLICIES = {"s": RolePolicy(weight=2.0), "t": RolePolicy(guarantee={"cpus": 3000})}


class Campaign:
    """Random steps whose revocations are checked against the harness's ledger.

    Only CPUs are scarce, so shares concern CPUs. Each framework is a user of its own.
    """

    def __init__(self, seed, victims="least-work"):
        self.rng = random.Random(seed)
        # Whether a role has a guarantee. Without one, a booking affects only its own agent.
        self.promised = self.rng.random() < 0.5
        # Whether needs are pinned to agents, and agents become inactive.
        self.confines = self.rng.random() < 0.5
        self.h = RevocableHarness(
            policies=POLICIES if self.promised else {"s": POLICIES["s"]},
            victims=victims,
            revocation_patience_s=self.rng.choice((0.0, 1.0)),
            revocation_interval_s=self.rng.choice((0.0, 1.0)),
            revocation_cap=self.rng.choice((0.1, 1.0)),
            revocation_hold_s=self.rng.choice((2.0, 30.0)),
            fair_share_wait_s=self.rng.choice((0.0, 600.0, 43200.0)),
        )
        # When each framework first declared a need.
        self.needy_since_s = {}
        self.born = 0
        self.kills = 0
        self.alone = 0
        self.choices = [
            (2, self.add_agent),
            (1, self.remove_agent),
            (1, self.toggle_agent),
            (3, self.add_framework),
            (1, self.remove_framework),
            (6, self.change_needs),
            (2, self.toggle_framework),
            (30, self.launch),
            (5, self.decline),
            (4, self.finish),
            (12, self.answer),
            (10, self.advance),
            (20, self.cycle),
        ]

    def go(self, steps):
        weights, actions = zip(*self.choices, strict=True)
        for action in self.rng.choices(actions, weights, k=steps):
            action()
        self.wind_up()

    # ---- Checks -----------------------------------------------------------------

    def cycle(self):
        h = self.h
        # A lapse asks for one more cycle at once.
        for _ in range(3):
            h.cycle()
            found = [one for one in h.revocations() if one.task_ids]
            self.check_nobody_is_left_out()
            for one in found:
                self.check_work_is_cheap(one)
                self.check_share(one)
            for agent_id in {one.agent_id for one in found}:
                self.check_it_helps(agent_id, found)
            assert not h.allocator.failures()
            wake_s = h.allocator.next_wake_s()
            if wake_s is None or wake_s > h.now_s:
                return
        raise AssertionError("the allocator keeps asking for a cycle")

    def check_nobody_is_left_out(self):
        booked = {each.agent_id for each in self.h.bookings()}
        if booked and self.promised:
            # A booking on one agent counts toward guarantees on all agents. The harness does not
            # model that, so the check waits until no bookings remain.
            return
        left_out = [one for one in self.h.left_out() if one[2] not in booked]
        assert not left_out, f"could be granted and were not: {left_out}"

    def is_for_guarantee(self, revocation):
        needs = self.h.frameworks[revocation.beneficiary].needs
        return self.promised and revocation.role != "t" and any(n.role == "t" for n in needs)

    def check_work_is_cheap(self, revocation):
        """Check that a fair share takes old work only if declared cheap, or after the wait."""
        h = self.h
        waited_s = h.now_s - self.needy_since_s[revocation.beneficiary]
        if self.is_for_guarantee(revocation) or waited_s >= h.options.fair_share_wait_s:
            return
        for task in h.cluster.tenants(revocation.agent_id):
            if task.task_id in revocation.task_ids:
                assert task.cost == 0 or h.now_s - task.since_s < 60, f"protected: {revocation}"

    def check_share(self, revocation):
        """Check that only its last victim takes a framework below its share, or a role below its
        guarantee.
        """
        h, role = self.h, revocation.role
        going = {name for one in self.standing() for name in one.task_ids}
        largest = max(h.tasks[name].resources.scalars["cpus"] for name in going & {*h.tasks})
        staying = [t for name, t in h.tasks.items() if t.role == role and name not in going]
        # Waiting tasks that have been given room count as running.
        staying += (
            Grant(*each.owner.pair, each.agent_id, each.wait.need.resources)
            for each in h.bookings()
            if each.owner.role == role and each.state != State.FUTURE
            for _ in range(each.count)
        )
        claims_in_role = any(n.role == role for n in h.frameworks[revocation.beneficiary].needs)
        if self.promised and role == "t" and not claims_in_role:
            left = sum(task.resources.scalars["cpus"] for task in staying)
            assert left + largest > POLICIES["t"].guarantee["cpus"], f"guaranteed: {revocation}"
        # The reported share is exact only while all work could run on every agent.
        if self.confines or self.is_for_guarantee(revocation):
            return
        # Preemptible tasks yield to any user who holds less, even within their share.
        own = (
            t for t in h.cluster.tenants(revocation.agent_id) if t.task_id in revocation.task_ids
        )
        if any(task.cost == 0 for task in own):
            return
        (share,) = (
            each.guarantee.get("cpus", 0)
            for each in h.allocator.standings(h.cluster)
            if (each.framework_id, each.role) == (revocation.framework_id, role)
        )
        own = (task for task in staying if task.framework_id == revocation.framework_id)
        left = sum(task.resources.scalars["cpus"] for task in own)
        assert left + largest > share, f"below its share of {share}: {revocation}"

    def standing(self):
        """Return the revocations that are neither completed nor withdrawn."""
        return list(Counter(self.h.open) - Counter(self.h.stopped))

    def check_it_helps(self, agent_id, found):
        """Check that the victims free enough for the bookings on the agent and that each is needed.

        Minimality is checked only if one need has booked the agent, and no quota is kept free.
        """
        h = self.h
        bookings = [b for b in h.bookings() if b.agent_id == agent_id and b.state != State.FUTURE]
        booked = sum(each.count * each.wait.size["cpus"] for each in bookings)
        new = [one for one in found if one.agent_id == agent_id]
        owners = {each.owner.framework_id for each in bookings}
        for one in new:
            if one.beneficiary not in owners:
                self.check_it_restores_headroom(one)
        going = {name for one in self.standing() for name in one.task_ids}
        room = h.agents[agent_id].total.scalars["cpus"] - sum(
            task.resources.scalars["cpus"]
            for name, task in h.tasks.items()
            if task.agent_id == agent_id and name not in going
        )
        assert room >= booked, f"does not help: {new}"
        if self.promised or len({b.wait for b in h.bookings() if b.agent_id == agent_id}) > 1:
            return
        self.alone += 1
        for name in (name for one in new for name in one.task_ids):
            assert room - h.tasks[name].resources.scalars["cpus"] < booked, f"not needed: {name}"

    def check_it_restores_headroom(self, revocation):
        """Check that a guarantee requires victims on an agent that the beneficiary will not use."""
        h = self.h
        bookings = [each for each in h.bookings() if each.state != State.FUTURE]
        owners = {each.owner.framework_id for each in bookings}
        assert self.promised, f"nothing is booked on the agent: {revocation}"
        assert revocation.beneficiary in owners, f"nothing is booked: {revocation}"
        going = {name for one in self.standing() for name in one.task_ids}
        staying = [task for name, task in h.tasks.items() if name not in going]
        uses = [(t.role, t.agent_id, t.resources.scalars["cpus"]) for t in staying]
        uses += [(b.owner.role, b.agent_id, b.count * b.wait.size["cpus"]) for b in bookings]
        # Resources that are booked for a later start do not count as headroom either.
        uses += [
            (b.owner.role, b.agent_id, max(b.kept.get("cpus", 0), b.charged.get("cpus", 0)))
            for b in h.bookings()
            if b.state == State.FUTURE
        ]
        free = sum(agent.total.scalars["cpus"] for agent in h.agents.values() if agent.active)
        free -= sum(cpus for _, agent_id, cpus in uses if h.agents[agent_id].active)
        unused = POLICIES["t"].guarantee["cpus"] - sum(n for role, _, n in uses if role == "t")
        for name in revocation.task_ids:
            assert free - h.tasks[name].resources.scalars["cpus"] < unused, f"not needed: {name}"

    def wind_up(self):
        """Complete all revocations, clear all needs and check that no bookings remain."""
        h = self.h
        while h.open:
            h.carry_out(h.open[:1])
        for framework_id in h.frameworks:
            h.change_framework(framework_id, needs=())
        self.cycle()
        assert not h.bookings()
        assert not h.left_out()

    # ---- Steps -----------------------------------------------------------------------

    def add_agent(self):
        if len(self.h.agents) < 4:
            self.born += 1
            self.h.agent(f"a{self.born}", f"cpus:{self.rng.randint(1, 8)};mem:100000")

    def remove_agent(self):
        if self.h.agents:
            agent_id = self.rng.choice(list(self.h.agents))
            self.h.remove_agent(agent_id)
            for one in [one for one in self.h.open if one.agent_id == agent_id]:
                self.h.open.remove(one)
                if self.rng.random() < 0.5:
                    self.h.allocator.tell(RevocationEnded(one, freed=False))

    def toggle_agent(self):
        if self.h.agents and self.confines:
            agent_id = self.rng.choice(list(self.h.agents))
            self.h.change_agent(agent_id, active=self.rng.random() < 0.8)

    def add_framework(self):
        if len(self.h.frameworks) < 5:
            self.born += 1
            roles = self.rng.sample(ROLES, self.rng.randint(1, 2))
            self.h.framework(f"f{self.born}", *roles)

    def remove_framework(self):
        if self.h.frameworks:
            framework_id = self.framework()
            self.h.remove_framework(framework_id)
            # The master has nothing to revoke from a removed framework.
            for one in [one for one in self.h.open if one.framework_id == framework_id]:
                self.h.answer(one, freed=True)

    def change_needs(self):
        if self.h.frameworks:
            row = self.h.frameworks[self.framework()]
            needs = tuple(
                Need(
                    self.rng.choice(row.roles),
                    Resources.of(cpus=self.rng.choice((0.5, 1, 2, 3)), mem=1),
                    self.rng.randint(1, 6),
                    self.rng.choice((*self.h.agents, "", "", "")) if self.confines else "",
                )
                for _ in range(self.rng.choice((0, 1, 1, 2)))
            )
            self.h.change_framework(row.framework_id, needs=needs)
            if needs:
                self.needy_since_s.setdefault(row.framework_id, self.h.now_s)

    def toggle_framework(self):
        if self.h.frameworks:
            framework_id = self.framework()
            if self.rng.random() < 0.5:
                self.h.change_framework(framework_id, active=self.rng.random() < 0.7)
            elif self.rng.random() < 0.5:
                self.h.suppress(framework_id)
            else:
                self.h.revive(framework_id)

    def launch(self):
        if self.h.held:
            grant = self.rng.choice(self.h.held)
            size = self.rng.choice((0.5, 1, 1, 2))
            most = int(grant.resources.scalar("cpus") // size)
            if most and grant.resources.scalar("mem") >= most:
                count = self.rng.choice((most, most, self.rng.randint(1, most)))
                self.h.launch(grant, f"cpus:{size};mem:1", count, cost=self.rng.choice((None, 0.0)))

    def decline(self):
        if self.h.held:
            self.h.decline(self.rng.choice(self.h.held), self.rng.choice((0.0, 5.0, 60.0)))

    def finish(self):
        if self.h.tasks:
            self.h.end(self.rng.choice(list(self.h.tasks)))

    def answer(self):
        if self.h.open:
            one = self.rng.choice(self.h.open)
            if one not in self.h.stopped and self.rng.random() < 0.9:
                self.kills += len(self.h.carry_out([one]))
            else:
                self.h.answer(one, freed=False)
            self.h.stopped[:] = [each for each in self.h.stopped if each in self.h.open]
            if self.rng.random() < 0.1:
                self.h.allocator.tell(RevocationEnded(one, self.rng.random() < 0.5))

    def advance(self):
        wake_s = self.h.allocator.next_wake_s()
        if wake_s is not None and wake_s > self.h.now_s and self.rng.random() < 0.5:
            self.h.now_s = wake_s
        else:
            self.h.advance(self.rng.choice((0.0, 0.1, 1.0, 10.0, 700.0)))

    def framework(self):
        return self.rng.choice(list(self.h.frameworks))


@given(seed=st.integers(0, 2**32), victims=st.sampled_from(sorted(VICTIM_POLICIES)))
def test_revocations_respect_guarantees_and_are_necessary_and_sufficient(seed, victims):
    Campaign(seed, victims).go(200)


@pytest.mark.parametrize("victims", ["cost", "least-work", "youngest"])
def test_seed_5058123_kills_no_task_needlessly(victims):
    Campaign(5058123, victims).go(200)


def test_only_the_tasks_that_had_victims_may_use_the_headroom_of_a_guarantee():
    Campaign(13).go(2000)


@pytest.mark.extended
def test_long_random_run_keeps_the_revocation_invariants():
    steps = 1000 * settings().max_examples  # 100,000 in the full profile
    kills = alone = 0
    for seed in range(max(1, steps // 2000)):
        campaign = Campaign(seed)
        campaign.go(2000)
        kills += campaign.kills
        alone += campaign.alone
    assert kills > steps / 1000, "the runs were too poor to show anything"
    assert alone > steps / 2000, "nothing was shown to be minimal"


def roles_policies(rng):
    """Return random role policies, including some for roles without frameworks."""
    return {
        role: RolePolicy(
            weight=float(rng.randint(1, 3)),
            priority=rng.randint(0, 2),
            guarantee={"cpus": rng.choice((1000, 3000))} if rng.random() < 0.3 else {},
            limit={"cpus": rng.choice((3000, 8000))} if rng.random() < 0.3 else {},
            agents=frozenset({f"a{rng.randint(0, 3)}"}) if rng.random() < 0.2 else frozenset(),
        )
        for role in ("r", "s", "s/t", "idle")
    }


@given(
    seed=st.integers(0, 2**32),
    make=st.sampled_from([DrfAllocator, PriorityAllocator]),
    min_offer_share=st.sampled_from([0.0, 0.0, 0.3]),
    preempt=st.booleans(),
    short_share=st.sampled_from([0.0, 0.25]),
)
# Another grant is valid only because of a held one that comes later in the list.
@example(seed=3663, make=DrfAllocator, min_offer_share=0.0, preempt=False, short_share=0.0)
# A later booking that waits for quota must not use up the quota of the ready one.
@example(seed=269, make=DrfAllocator, min_offer_share=0.0, preempt=False, short_share=0.25)
# One task fits on free resources, and the other one needs a victim.
@example(seed=113, make=PriorityAllocator, min_offer_share=0.0, preempt=False, short_share=0.0)
# Booked resources are not added to the offer for short tasks.
@example(seed=1, make=DrfAllocator, min_offer_share=0.3, preempt=False, short_share=0.25)
# The victims on one agent restore the headroom that the task on the other agent uses.
@example(seed=7667, make=DrfAllocator, min_offer_share=0.0, preempt=False, short_share=0.0)
# The victims make room under a limit for only some of the tasks.
@example(seed=3501, make=DrfAllocator, min_offer_share=0.0, preempt=False, short_share=0.0)
# A booking on a dedicated agent does not release the headroom of a guarantee.
@example(seed=639, make=PriorityAllocator, min_offer_share=0.3, preempt=False, short_share=0.25)
@example(seed=2830, make=PriorityAllocator, min_offer_share=0.0, preempt=False, short_share=0.0)
# The held resources are all that is left for long tasks.
@example(seed=493, make=DrfAllocator, min_offer_share=0.0, preempt=False, short_share=0.25)
@example(seed=877, make=DrfAllocator, min_offer_share=0.0, preempt=False, short_share=0.25)
@example(seed=1128, make=DrfAllocator, min_offer_share=0.0, preempt=False, short_share=0.25)
@example(seed=1151, make=DrfAllocator, min_offer_share=0.0, preempt=False, short_share=0.25)
@example(seed=1398, make=DrfAllocator, min_offer_share=0.0, preempt=False, short_share=0.25)
@example(
    seed=1_168_335_813, make=PriorityAllocator, min_offer_share=0.0, preempt=False, short_share=0.25
)
def test_revoked_resources_are_offered_to_the_framework_that_they_were_revoked_for(
    seed, make, min_offer_share, preempt, short_share
):
    rng = random.Random(seed)
    h = RevocableHarness(
        make,
        policies=roles_policies(rng),
        min_offer_share=min_offer_share,
        preempt=preempt,
        short_share=short_share,
    )
    for number in range(rng.randint(1, 4)):
        h.agent(f"a{number}", f"cpus:{rng.randint(2, 10)};mem:100000")
    for name in ("x", "y", "z"):
        h.framework(name, rng.choice(("r", "s", "s/t")))
    # The frameworks accept their offers.
    for _ in range(4):
        h.cycles()
        for grant in list(h.held):
            size = rng.choice((0.5, 1, 2))
            most = int(grant.resources.scalar("cpus") // size)
            if most and grant.resources.scalar("mem") >= most and grant.max_task_s is None:
                h.launch(grant, f"cpus:{size};mem:1", most)
            else:
                h.decline(grant, 1000.0)
    role = rng.choice(("r", "s", "s/t"))
    wanted = Need(role, Resources.of(cpus=rng.choice((0.5, 1, 2, 4)), mem=1), rng.randint(1, 4))
    h.framework("needy", role, needs=(wanted,))
    h.cycle()
    found = h.revocations()
    cpus_of = {name: task.resources.scalars["cpus"] for name, task in h.tasks.items()}
    h.carry_out(found)
    # Its earlier offers may be part of what it needs on that agent.
    for grant in [one for one in h.held if one.framework_id == "needy"]:
        h.decline(grant, 0.0)
    grants = h.cycle()
    offered = (h.agents[one.agent_id] for one in h.held if one.framework_id == "needy")
    quota_left = min((h.rules.most("cpus", role, agent) for agent in offered), default=0)
    for agent_id in {one.agent_id for one in found}:
        there = [one.resources for one in (*h.held,) if one.agent_id == agent_id]
        mine = [
            one.resources
            for one in h.held
            if one.agent_id == agent_id and one.framework_id == "needy"
        ]
        got = sum(one.scalar("cpus") for one in mine)
        size = wanted.resources.scalar("cpus")
        is_served = got >= size or h.held_by("needy") >= wanted.count * size
        # Victims that freed quota need not be on the agent that the tasks get, but each of them
        # must have been necessary.
        ids = (name for one in found if one.agent_id == agent_id for name in one.task_ids)
        is_for_quota = h.held_by("needy") >= size and all(
            cpus_of[name] > quota_left for name in ids
        )
        assert is_served or is_for_quota, (found, grants, there)


@given(seed=st.integers(0, 2**32), steps=st.integers(1, 400))
@settings(max_examples=min(30, settings().max_examples))
def test_enabling_revocation_changes_no_allocation_without_declared_resource_needs(seed, steps):
    histories = []
    for victims in ("least-work", "off"):
        options = AllocatorOptions(victims=victims, seed=seed, policies=POLICIES)

        class Asked(RandomRun):
            def cycle(self):
                super().cycle()
                h = self.harness
                assert h.allocator.revocations(h.cluster, h.now_s) == []

        run = Asked(AllocatorHarness(DrfAllocator(options), options), random.Random(seed))
        run.go(steps)
        histories.append([[replace(grant) for grant in grants] for grants in run.history])
    assert histories[0] == histories[1]
