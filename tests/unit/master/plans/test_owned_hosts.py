"""Hosts that a consumer owns: placement, loans, reclaim, limits and changes."""

import pytest

from bench.plans.virtual import Load, slots
from master.allocator.plan.demand import STEERING_S
from mesos_py.model.task_states import TASK_RUNNING
from mesos_py.model.task_units import UnitLabels
from mesos_py.resources import Resources
from mesos_py.v1.scheduler_pb2 import Event
from tests.kit.master.plan_world import apply, join, need, new_world, read, successor
from tests.kit.master.plans import EAGER, GROUP, Placed, plan_text, planned, read_status
from tests.kit.master.transactions import SharedFramework

pytestmark = pytest.mark.long

OWNER = 'owned_hosts = ["node1"], lend = true'
LENDING = {"web": OWNER, "batch": "borrow = true"}
RESOURCES = 'units = "resources"'
NOON = '[[interval]]\nname = "late"\nfrom = "00:15"\nto = "12:00"\nset = [%s]\n'
# Longer than the default reclaim delay and grace period together.
RECLAIM_S = 45


def started(cluster, role, want, *, size=1, wait_s=2, **options):
    load = Placed(cluster, role, want, slots(size), **options)
    cluster.run_for(wait_s)
    return load


def row(cluster, group, path):
    found = next(each for each in read_status(cluster).groups if each.name == group)
    return next(each for each in found.consumers if each.path == path)


# --- Placement and loans -------------------------------------------------------------------------


@pytest.mark.parametrize("host", ["node1", "node2", "node3"])
def test_owner_fills_its_own_host_before_other_agents(host):
    cluster = planned([4, 4, 4], {"web": f'owned_hosts = ["{host}"]'})
    assert started(cluster, "web", 4).hosts() == {host: 4}
    assert host not in started(cluster, "web", 3).hosts()


@pytest.mark.parametrize("stated", [True, False])
def test_borrower_uses_an_owned_host_last(stated):
    cluster = planned([8, 4, 4], LENDING)
    assert started(cluster, "batch", 10, stated=stated).hosts() == {
        "node1": 2,
        "node2": 4,
        "node3": 4,
    }


def test_borrower_with_needs_gets_no_offer_of_an_owned_host_while_its_other_offers_suffice():
    cluster = planned([4, 4], LENDING)
    batch = Load(cluster, "batch", 0, stated=True)
    batch.on_offers = lambda: None
    batch.set_want(2)
    cluster.run_for(2)
    assert [offer.hostname for offer in batch.offers.values()] == ["node2"]


@pytest.mark.parametrize(
    ("role", "first", "last", "reason"),
    [
        ("web", "node1", "node2", "first uses the hosts of role 'web'"),
        ("batch", "node2", "node1", "uses the hosts of role 'web' last"),
    ],
)
def test_claim_that_skips_the_order_of_placement_is_rejected_briefly(role, first, last, reason):
    world = new_world()
    agents = {name: world.agent(name) for name in ("node1", "node2")}
    apply(world, LENDING)
    shared = SharedFramework(world, role=role)

    def rejections(task_id, host):
        claim = shared.claim(task_id, agents[host])
        UnitLabels(need="job").add_to(claim.task)
        return shared.commit(claim).rejections

    (rejection,) = rejections("t1", last)
    assert reason in rejection.message
    assert not rejections("t2", first)
    world.advance(STEERING_S)
    assert not rejections("t3", last)


@pytest.mark.parametrize(
    ("web", "batch", "borrowed", "reason"),
    [
        ('owned_hosts = ["node1"]', "borrow = true", 0, "does not lend"),
        (OWNER, "", 0, None),
        (f'{OWNER}, lend_to = ["other"]', "borrow = true", 0, None),
        (f'{OWNER}, lend_max_grace = "10s"', "borrow = true", 0, None),
        (f"{OWNER}, lend_limit = 3", "borrow = true", 3, "'web' lends at most 3 slots"),
        (f'{OWNER}, lend_limit = "25%"', "borrow = true", 2, "'web' lends at most 2 slots"),
        (OWNER, "borrow = true, borrow_limit = 1", 1, "borrow_limit of 1 slot"),
        (OWNER, "borrow = true", 4, "nothing more that is idle"),
    ],
)
def test_loan_settings_apply_to_owned_hosts(web, batch, borrowed, reason):
    other = 'borrow = true, reclaim_grace = "1s"'
    cluster = planned([4, 4], {"web": web, "batch": batch, "other": other})
    hosts = started(cluster, "batch", 20).hosts()
    assert (hosts["node1"], hosts["node2"]) == (borrowed, 4)
    if borrowed:
        assert reason in row(cluster, "all:web", "batch").reason


def test_owned_host_that_is_not_lent_is_explained_to_a_need_that_requires_it():
    cluster = planned([4, 4], {"web": 'owned_hosts = ["node1"]', "batch": "borrow = true"})
    assert not started(cluster, "batch", 1, hosts=["node1"]).running
    c = cluster.core.cluster
    (framework_id,) = c.frameworks
    (why,) = c.allocator.explain_needs(framework_id, c.ledger, cluster.loop.now_s)
    assert "role 'web' owns the host, and does not lend" in why
    assert "role 'web' owns the host, and does not lend" in row(cluster, "all", "batch").reason


def test_condition_selects_owned_hosts_and_a_name_takes_precedence():
    consumers = {"big": 'owned_hosts = { where = "cpus >= 2" }', "web": 'owned_hosts = ["NODE2"]'}
    groups = read_status(planned([8, 8, 4], consumers)).groups
    assert {each.name: list(each.hosts) for each in groups} == {
        "all": [],
        "all:big": ["node1"],
        "all:web": ["node2"],
    }


def test_host_of_any_group_can_be_owned_and_is_counted_in_that_groups_slots():
    tables = f'[[group]]\nname = "wide"\nhosts = ["node[1-2]"]\nslots = 2\n{GROUP}default = true\n'
    cluster = planned([4, 4, 4], LENDING | {"web": f"{OWNER}, lend_limit = 1"}, tables=tables)
    assert row(cluster, "wide:web", "web").owned["slots"] == 2
    assert started(cluster, "batch", 20).hosts() == {"node1": 2, "node2": 4, "node3": 4}


# --- Reclaim -------------------------------------------------------------------------------------


@pytest.mark.parametrize("units", ["", RESOURCES])
@pytest.mark.parametrize("stated", [True, False])
def test_owner_reclaims_its_host_and_spares_younger_tasks_on_other_hosts(units, stated):
    cluster = planned([4, 4, 4], LENDING, units, flags=EAGER)
    old = started(cluster, "batch", 4, hosts=["node1"], wait_s=3600)
    young = started(cluster, "batch", 8)
    web = started(cluster, "web", 3, stated=stated, wait_s=4 * RECLAIM_S)
    assert web.hosts() == {"node1": 3}
    # Inferred demand is reclaimed in steps, until the framework declines one.
    assert (len(old.killed), young.notices) == (3 if stated else 4, [])
    assert old.notices[0][2].startswith("reclaimed for role 'web', which owns this host and ")


@pytest.mark.parametrize("units", ["", RESOURCES])
def test_owner_reclaims_all_of_unlike_hosts_including_their_gpus(units):
    consumers = LENDING | {"web": 'owned_hosts = ["node1", "big"], lend = true'}
    cluster = planned([4, 4], consumers, units, tables="")
    big = Resources.of(cpus=2, mem=65536, gpus=2)
    cluster.add_agent(big, "big")
    batch = started(cluster, "batch", 100, wait_s=3600)
    whole_hosts = [Placed(cluster, "web", 1, each) for each in (big, slots(4))]
    cluster.run_for(RECLAIM_S)
    assert [each.hosts() for each in whole_hosts] == [{"big": 1}, {"node1": 1}]
    assert batch.hosts() == {"node2": 4}


def test_owner_reclaims_its_host_before_the_quantity_that_it_owns():
    cluster = planned([4, 4], LENDING | {"web": f"{OWNER}, owned = 2"})
    old = started(cluster, "batch", 4, hosts=["node1"], wait_s=3600)
    young = started(cluster, "batch", 4)
    assert started(cluster, "web", 4, wait_s=RECLAIM_S).hosts() == {"node1": 4}
    assert (len(old.killed), young.notices) == (4, [])
    assert started(cluster, "web", 2, wait_s=RECLAIM_S).hosts() == {"node2": 2}


def test_demand_beyond_the_owned_hosts_gets_its_share_of_the_other_agents():
    cluster = planned(
        [4, 8], {"web": f"{OWNER}, share_ratio = 3", "batch": "borrow = true"}, flags=EAGER
    )
    batch = started(cluster, "batch", 20)
    web = started(cluster, "web", 20, wait_s=2 * RECLAIM_S)
    assert (web.hosts(), batch.hosts()) == ({"node1": 4, "node2": 6}, {"node2": 2})


def test_task_that_fits_on_no_owned_host_competes_for_the_other_agents():
    cluster = planned(
        [4, 4, 8], LENDING | {"web": 'owned_hosts = ["node[1-2]"], lend = true'}, flags=EAGER
    )
    started(cluster, "web", 2, size=3)
    started(cluster, "batch", 20)
    assert started(cluster, "web", 1, size=2, wait_s=RECLAIM_S).hosts() == {"node3": 1}


@pytest.mark.parametrize(("order", "host"), [("default", "node2"), ("reclaim-first", "node1")])
def test_order_option_decides_whether_an_owner_reclaims_while_other_agents_are_free(order, host):
    cluster = planned([4, 4], LENDING, f'order = "{order}"')
    batch = started(cluster, "batch", 4, hosts=["node1"])
    assert started(cluster, "web", 2, wait_s=RECLAIM_S).hosts() == {host: 2}
    assert len(batch.killed) == (2 if host == "node1" else 0)


def test_framework_that_declines_offers_of_other_agents_reclaims_no_owned_host():
    cluster = planned([4, 4], LENDING)
    batch = started(cluster, "batch", 4, hosts=["node1"])
    Load(cluster, "web", 0).set_needs_offers(True)
    cluster.run_for(600)
    assert batch.notices == []


def test_owners_gang_reclaims_all_of_its_hosts_at_once():
    cluster = planned([4, 4, 4], LENDING | {"web": 'owned_hosts = ["node[1-2]"], lend = true'})
    batch = started(cluster, "batch", 12, wait_s=3600)
    web = started(cluster, "web", 2, size=4, gang=True, wait_s=RECLAIM_S)
    assert (web.hosts(), batch.hosts()) == ({"node1": 1, "node2": 1}, {"node3": 4})
    assert len({at_s for at_s, _, _ in batch.notices}) == 1


def test_gang_can_span_owned_hosts_and_other_agents():
    cluster = planned([4, 4], LENDING)
    web = started(cluster, "web", 2, size=4, gang=True)
    assert web.hosts() == {"node1": 1, "node2": 1}


# --- Shares of the whole group -------------------------------------------------------------------

BORROWERS = {"web": OWNER, "a": "borrow = true", "b": "borrow = true"}


@pytest.mark.parametrize("units", ["", RESOURCES])
@pytest.mark.parametrize("stated", [True, False])
@pytest.mark.parametrize("roles", [("a", "b"), ("a", "a")], ids=["consumers", "users"])
def test_rivals_with_equal_parts_of_the_group_do_not_swap_places(roles, stated, units):
    cluster = planned([4, 4], BORROWERS, units, flags=EAGER)
    loads = [started(cluster, role, 4, stated=stated) for role in roles]
    for load in loads:
        load.set_want(20)
    cluster.run_for(4 * RECLAIM_S)
    assert [each.hosts() for each in loads] == [{"node2": 4}, {"node1": 4}]
    assert [each.notices for each in loads] == [[], []]


def test_need_that_only_the_share_of_the_group_holds_back_is_explained():
    cluster = planned([4, 4], BORROWERS, flags=EAGER)
    loads = [started(cluster, role, 4) for role in ("a", "b")]
    for load in loads:
        load.set_want(20)
    cluster.run_for(RECLAIM_S)
    c = cluster.core.cluster
    (why,) = c.allocator.explain_needs(next(iter(c.frameworks)), c.ledger, cluster.loop.now_s)
    assert "would exceed its user's share (1 CPU)" in why


def test_borrower_with_its_share_on_an_owned_host_does_not_preempt_the_owner_elsewhere():
    cluster = planned([8, 4], LENDING, flags=EAGER)
    batch = started(cluster, "batch", 3, hosts=["node1"])
    web = started(cluster, "web", 10, wait_s=RECLAIM_S)
    batch.need = {}  # The task that it has lost may now run anywhere.
    batch.set_want(3)
    cluster.run_for(4 * RECLAIM_S)
    assert (web.hosts(), web.notices) == ({"node1": 6, "node2": 4}, [])
    assert len(batch.killed) == 1


@pytest.mark.parametrize("roles", [("a", "b", "c"), ("a", "a", "a")], ids=["consumers", "users"])
def test_victim_keeps_its_share_of_the_group(roles):
    cluster = planned([8, 4], BORROWERS | {"c": "borrow = true"}, flags=EAGER)
    within, above = started(cluster, roles[0], 4), started(cluster, roles[1], 8)
    late = started(cluster, roles[2], 2, wait_s=4 * RECLAIM_S)
    assert (within.notices, len(above.killed), len(late.running)) == ([], 2, 2)


def test_gang_claims_a_share_of_other_agents_only_for_members_that_do_not_fit_at_home():
    cluster = planned([4, 8], LENDING, flags=EAGER)
    started(cluster, "batch", 12)
    web = started(cluster, "web", 3, size=2, gang=True)
    assert row(cluster, "all", "web").target["slots"] == 2
    cluster.run_for(RECLAIM_S)
    assert web.hosts() == {"node1": 2, "node2": 1}


# --- Nested consumers and ratios -----------------------------------------------------------------


def test_borrowers_divide_an_owned_host_by_share_ratio():
    consumers = {"web": OWNER, "a": "borrow = true, share_ratio = 3", "b": "borrow = true"}
    cluster = planned([8], consumers, flags=EAGER)
    a, b = started(cluster, "a", 20), started(cluster, "b", 20, wait_s=2 * RECLAIM_S)
    assert (len(a.running), len(b.running)) == (6, 2)


def test_hosts_of_a_branch_are_a_pool_that_its_leaves_get_before_others():
    consumers = {"lab": 'owned_hosts = ["node1"]', "lab/a": "share_ratio = 3", "lab/b": "", "x": ""}
    cluster = planned([8], consumers, flags=EAGER)
    outsider = started(cluster, "x", 20)
    assert len(outsider.running) == 8
    a, b = started(cluster, "lab/a", 20, wait_s=0), started(cluster, "lab/b", 20, wait_s=200)
    assert [len(each.running) for each in (a, b, outsider)] == [6, 2, 0]


def test_leaf_owns_a_host_that_its_parent_names_too():
    consumers = {"lab": 'owned_hosts = ["node[1-2]"]', "lab/a": 'owned_hosts = ["node2"]'}
    cluster = planned([4, 4, 4], consumers | {"lab/b": ""})
    assert started(cluster, "lab/b", 6).hosts() == {"node1": 4, "node3": 2}
    assert started(cluster, "lab/a", 4).hosts() == {"node2": 4}


# --- Limits --------------------------------------------------------------------------------------


@pytest.mark.parametrize("stated", [True, False])
@pytest.mark.parametrize(
    ("limit", "units"), [("6", ""), ('"50%"', ""), ('"cpus:1.5"', RESOURCES), ('"50%"', RESOURCES)]
)
def test_limit_counts_owned_hosts_and_other_agents_together(limit, units, stated):
    consumers = {"web": f"{OWNER}, limit = {limit}", "db": 'owned_hosts = ["node2"], lend = true'}
    cluster = planned([4, 4, 4], consumers | {"batch": f"borrow = true, limit = {limit}"}, units)
    web = started(cluster, "web", 20, stated=stated, wait_s=10)
    assert web.hosts() == {"node1": 4, "node3": 2}
    assert "on other hosts" in row(cluster, "all", "web").reason
    batch = started(cluster, "batch", 20, stated=stated, wait_s=10)
    assert batch.hosts() == {"node2": 4, "node3": 2}


def test_borrow_limit_counts_the_hosts_of_all_owners_together():
    consumers = {"web": OWNER, "db": 'owned_hosts = ["node2"], lend = true'}
    cluster = planned([4, 4], consumers | {"batch": "borrow = true, borrow_limit = 5"})
    assert len(started(cluster, "batch", 20, wait_s=10).running) == 5


def test_branch_limit_keeps_room_for_the_hosts_of_its_leaf():
    cluster = planned([4, 8], {"lab": "limit = 6", "lab/web": OWNER, "lab/batch": ""})
    assert started(cluster, "lab/batch", 20).hosts() == {"node2": 2}
    assert started(cluster, "lab/web", 20).hosts() == {"node1": 4}


def test_gang_above_the_limit_never_starts_although_each_part_of_the_group_allows_its_part():
    cluster = planned([4, 4], {"web": f"{OWNER}, limit = 6"})
    assert not started(cluster, "web", 2, size=4, gang=True, wait_s=10).running
    assert "its limit is too low" in row(cluster, "all", "web").reason


def test_rebalancing_to_a_lower_limit_takes_tasks_from_owned_hosts_first():
    cluster = planned([4, 4], LENDING)
    batch = started(cluster, "batch", 8)
    lower = LENDING | {"batch": "borrow = true, limit = 5"}
    cluster.apply(plan_text(lower, 'switch = "rebalance"', GROUP))
    cluster.run_for(RECLAIM_S)
    assert (batch.hosts(), len(batch.killed)) == ({"node1": 1, "node2": 4}, 3)


# --- Changes -------------------------------------------------------------------------------------


def test_interval_moves_a_host_to_another_owner():
    rows = '{ path = "web", owned_hosts = [] }, { path = "batch", owned_hosts = ["node1"] }'
    cluster = planned(
        [4, 4], {"web": 'owned_hosts = ["node1"]', "batch": ""}, "", GROUP + NOON % rows
    )
    web, batch = started(cluster, "web", 4), started(cluster, "batch", 8)
    assert (web.hosts(), batch.hosts()) == ({"node1": 4}, {"node2": 4})
    cluster.run_until(15 * 60 + 60 + RECLAIM_S)
    assert (web.hosts(), batch.hosts()) == ({}, {"node1": 4, "node2": 4})
    assert [each.name for each in read_status(cluster).groups] == ["all", "all:batch"]
    cluster.run_until(12 * 3600 + 60 + RECLAIM_S)
    assert web.hosts()["node1"] == 4


@pytest.mark.parametrize(("switch", "left"), [("drain", 4), ("rebalance", 0)])
def test_switch_option_decides_about_tasks_on_a_host_that_a_new_plan_gives_away(switch, left):
    cluster = planned([4, 4], {"web": "", "batch": ""})
    batch = started(cluster, "batch", 8)
    consumers = {"web": 'owned_hosts = ["node1"]', "batch": ""}
    cluster.apply(plan_text(consumers, f'switch = "{switch}"', GROUP))
    cluster.run_for(3600)
    assert (batch.hosts()["node1"], batch.hosts()["node2"]) == (left, 4)
    assert started(cluster, "web", 4, wait_s=RECLAIM_S).hosts() == {"node1": 4}


def test_owned_host_that_joins_later_is_reported_until_then():
    cluster = planned([4], {"web": 'owned_hosts = ["late"]', "batch": ""})
    batch = started(cluster, "batch", 20, wait_s=3600)
    web = started(cluster, "web", 2, wait_s=RECLAIM_S)
    assert read_status(cluster).warnings == [
        "web owns hosts that are down or have not joined: late"
    ]
    cluster.add_agent(slots(4), "late")
    cluster.run_for(2)
    assert (web.hosts(), batch.hosts()) == ({"late": 2}, {"node1": 4})
    assert not read_status(cluster).warnings


def targets(world):
    return {
        (group.name, each.path): each.target["slots"]
        for group in read(world).groups
        for each in group.consumers
        if each.target["slots"]
    }


def test_owner_wants_a_share_of_the_other_agents_only_while_its_host_is_down():
    world = new_world()
    own, _ = world.agent("node1"), world.agent("node2")
    apply(world, LENDING)
    need(join(world, "batch"), 20)
    need(join(world, "web"), 4)
    before = targets(world)
    assert before == {("all", "batch"): 4, ("all:web", "web"): 4}
    own.disconnect()
    assert targets(world) == {("all", "batch"): 2, ("all", "web"): 2}
    own.register()
    world.stored()
    assert targets(world) == before
    world.check()


def test_new_leader_reclaims_exactly_the_owned_host():
    world = new_world()
    agents = [world.agent("node1"), world.agent("node2")]
    apply(world, LENDING)
    borrower = join(world, "batch")
    leader = borrower.world = successor(world)
    for agent in agents:
        agent.world = leader
        tasks = [agent.task(f"{agent.id}-{n}", borrower, TASK_RUNNING) for n in range(4)]
        agent.register(tasks, frameworks=[borrower.info])
        leader.stored()
    borrower.subscribe()
    need(join(leader, "web"), 3)
    leader.advance(10)
    events = (each for each in borrower.take() if each.type == Event.INVERSE_OFFERS)
    offers = [offer for each in events for offer in each.inverse_offers.inverse_offers]
    assert {each.agent_id.value for each in offers} == {agents[0].id}
    assert sum(len(each.revocation.task_ids) for each in offers) == 3
