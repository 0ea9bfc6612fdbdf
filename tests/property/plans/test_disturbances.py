"""Plans under misbehaving frameworks, clock steps, failover and agent loss."""

import itertools
import random
from datetime import UTC, datetime

import pytest

from bench.plans.virtual import Load
from master.allocator.plan import schedule
from master.plans.values import clock_text
from tests.kit.master.plan_world import apply, column, join, need, new_world, read, successor
from tests.kit.master.plans import EAGER, planned, random_consumers
from tests.kit.seeds import seeds

pytestmark = [pytest.mark.long, pytest.mark.parametrize("seed", seeds(12))]

# Time zones, each with a day before a daylight saving change.
CLOCK_CHANGES = [
    *(("Europe/Berlin", day) for day in ((3, 28), (10, 24))),
    *(("America/Santiago", day) for day in ((4, 4), (9, 5))),
    *(("Australia/Lord_Howe", day) for day in ((4, 3), (10, 2))),
]


def test_framework_that_declines_every_offer_causes_at_most_five_preemption_rounds(seed):
    rng = random.Random(seed)
    sizes = [rng.randint(1, 6) for _ in range(rng.randint(1, 4))]
    borrower = f"borrow = true, reclaim_grace = {rng.randint(0, 20)}"
    cluster = planned(
        sizes,
        {"a": f"owned = {sum(sizes)}, lend = true", "b": borrower},
        f"reclaim_delay = {rng.randint(0, 5)}",
    )
    victim = Load(cluster, "b")
    cluster.run_for(5)
    owner = Load(cluster, "a", 0)
    while cluster.loop.now_s < 600:
        owner.set_needs_offers(True)
        cluster.run_for(rng.uniform(0.5, 10))
    assert 1 <= len({each.ended_s for each in victim.killed}) <= 5


def test_resource_plan_borrowers_are_preempted_in_rank_order(seed):
    rng = random.Random(seed)
    ranks = {f"b{number}": rng.randint(0, 3) for number in range(rng.randint(2, 5))}
    consumers = {path: f"borrow = true, rank = {rank}" for path, rank in ranks.items()}
    cluster = planned(
        [5] * rng.randint(1, 4),
        {"a": 'owned = "100%", lend = true', **consumers},
        "max_kills_per_s = 1",
        flags=EAGER,
    )
    loads = {path: Load(cluster, path, stated=True, want=20) for path in ranks}
    cluster.run_for(600)
    start_s, held = cluster.loop.now_s, sum(len(each.running) for each in loads.values())
    Load(cluster, "a", 20, stated=True)
    cluster.run_for(100)
    notices = [(at_s, -ranks[p]) for p, load in loads.items() for at_s, _, _ in load.notices]
    order = [rank for at_s, rank in sorted(notices) if at_s >= start_s]
    assert (len(order), order) == (held, sorted(order))


def test_resource_plan_switches_once_per_scheduled_interval_boundary_despite_clock_jumps(seed):
    rng = random.Random(seed)
    zone, day = CLOCK_CHANGES[seed % len(CLOCK_CHANGES)]
    start = rng.randrange(0, 240, 15)
    times = f'from = "{clock_text(start)}"\nto = "{clock_text(start + rng.randint(90, 900))}"'
    tables = f'[[interval]]\nname = "x"\n{times}\nset = [{{ path = "a", rank = 1 }}]'
    world = new_world()
    world.clock.wall_s = datetime(2026, *day, tzinfo=UTC).timestamp()
    apply(world, {"a": ""}, tables=tables, zone=zone)
    state = world.cluster.plans
    periods = [state.period]
    for _ in range(700):
        world.clock.wall_s += rng.uniform(-299, 299)
        world.advance(200)
        periods.append(state.period)
    assert all(a.since_s <= b.since_s for a, b in itertools.pairwise(periods))
    expected, period = 0, periods[0]
    while period.since_s < periods[-1].since_s:
        expected, period = expected + 1, schedule.period_at(state.plan, period.until_s)
    assert world.cluster.counters["plan_switches"] == expected >= 2


def busy_world(rng):
    """Return a world with a random plan, its agents, and frameworks with their needs."""
    world = new_world()
    agents = [world.agent(f"n{number}") for number in range(5)]
    consumers = random_consumers(rng, 20)
    apply(world, consumers)
    needs = {join(world, path): rng.randint(1, 20) for path in rng.sample(list(consumers), 2)}
    for framework, count in needs.items():
        need(framework, count)
    return world, agents, needs


def test_new_leader_computes_the_same_resource_plan_allocation_targets(seed):
    rng = random.Random(seed)
    world, agents, needs = busy_world(rng)
    before, leader = column(world, "target"), successor(world)
    for peer in rng.sample([*agents, *needs], len(agents) + len(needs)):
        peer.world = leader
        if peer in needs:
            peer.subscribe()
            need(peer, needs[peer])
        else:
            peer.register()
        leader.stored()
    assert column(leader, "target") == before
    assert any(before.values())


def test_resource_plan_targets_are_restored_when_disconnected_agents_reregister(seed):
    rng = random.Random(seed)
    world, agents, _ = busy_world(rng)
    before, lost = column(world, "target"), rng.sample(agents, rng.randint(1, 4))
    for agent in lost:
        agent.disconnect()
    (group,) = read(world).groups
    total = sum(each.target["slots"] for each in group.consumers if each.leaf)
    assert total <= group.capacity["slots"] == 20 - 4 * len(lost)
    for agent in lost:
        agent.register()
        world.stored()
    assert column(world, "target") == before
