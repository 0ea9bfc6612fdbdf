"""Plans in the master's core: groups, roles, transactions, storage and failover."""

import pytest

from master.allocator.plan.allocator import PlanAllocator
from master.core.roles import plans
from master.plans import cluster_checks
from mesos_py.allocation import AllocatorOptions
from mesos_py.errors import Conflict, NotFound
from mesos_py.model.task_states import TASK_RUNNING
from mesos_py.policy import RolePolicy
from mesos_py.resources import Resources
from mesos_py.v1.scheduler_pb2 import Call, Event
from mesos_py.v1.types_pb2 import FrameworkInfo, Request
from tests.kit.master.core import FakeAgent, FakeFramework, World
from tests.kit.master.plan_world import apply, column, join, need, new_world, read, successor
from tests.kit.master.plans import load_plan
from tests.kit.master.transactions import SharedFramework

GROUPS = """
[[group]]
name = "cpu"
where = 'kind == "cpu"'
[[group]]
name = "gpu"
hosts = ["gpu[01-02]"]
slots = "cpus * 2"
"""
EVENING = """
[[interval]]
name = "evening"
from = "16:00"
to = "24:00"
set = [{ path = "a", limit = 1 }]
"""


@pytest.fixture
def world():
    made = new_world()
    yield made
    made.check()


def register_at(world, host, port):
    agent = FakeAgent(world, host, "cpus:4;mem:4096", {})
    agent.info.port = port
    agent.register()
    world.stored()
    return agent


def cpus(offers):
    return sum(Resources.from_proto("", each.resources).scalars["cpus"] for each in offers) // 1000


def test_plan_resource_groups_have_their_own_agents_slots_and_ownership(world):
    world.agent("c1", kind="cpu")
    world.agent("gpu02")
    world.agent("other", "cpus:2;mem:512")
    apply(world, {"a": "owned = 3, in = { gpu = { owned = 6 } }", "b": ""}, tables=GROUPS)
    assert {g.name: g.capacity["slots"] for g in read(world).groups} == {
        "cpu": 4,
        "gpu": 8,
        "rest": 2,
    }
    offered = {each.hostname: cpus([each]) for each in join(world, "b").offers()}
    assert offered == {"c1": 1, "gpu02": 1, "other": 2}


def test_preferred_resource_group_is_filled_first(world):
    world.agent("c1", kind="cpu")
    world.agent("gpu01")
    apply(world, {"a": "in = { gpu = { prefer = 1 } }"}, tables=GROUPS)
    framework = join(world, "a")
    first, *_ = framework.offers()
    assert first.hostname == "gpu01"


@pytest.mark.parametrize(("choice", "expected"), [("balanced", "large"), ("stacked", "small")])
def test_plan_host_choice_option_decides_which_agent_is_offered_first(world, choice, expected):
    world.agent("small", "cpus:2;mem:512")
    world.agent("large")
    world.agent("medium", "cpus:3;mem:512")
    apply(world, {"a": "limit = 1"}, tables=f'[[group]]\nname = "g"\nhost_choice = "{choice}"')
    assert [each.hostname for each in join(world, "a").offers()] == [expected]


def test_plan_check_against_the_cluster_reports_empty_and_overlapping_resource_groups(world):
    world.agent("gpu01", "cpus:0.5;mem:512", kind="cpu")
    plan = load_plan({"a": ""}, tables=GROUPS)
    _, found = cluster_checks.survey(plan, cluster_checks.known_agents(world.cluster))
    assert [each.code for each in found] == ["W01", "E05", "W02"]


def test_exclusive_resource_group_does_not_share_an_agent_between_consumers(world):
    world.agent("one")
    world.agent("two")
    apply(world, {"a": "", "b": ""}, tables='[[group]]\nname = "g"\nhost_choice = "exclusive"')
    first = join(world, "a")
    offers = first.offers()
    first.launch(offers[0], world.task("t"), refuse_s=100)
    first.decline(*offers[1:], refuse_s=100)
    assert {each.hostname for each in join(world, "b").offers()} == {offers[1].hostname}


def test_reserved_resources_count_towards_a_plan_consumers_owned_slots(world):
    world.agent(resources="cpus(a):2;mem(a):64;cpus:6;mem:4096")
    apply(world, {"a": "owned = 3", "b": ""})
    assert cpus(join(world, "b").offers()) == 5


def test_offer_of_borrowed_resources_has_kind_borrow_and_a_reclaim_grace(world):
    world.agent()
    apply(world, {"a": "owned = 4, lend = true", "b": 'borrow = true, reclaim_grace = "7s"'})
    (offer,) = join(world, "b").offers()
    assert (offer.plan.Kind.Name(offer.plan.kind), offer.plan.reclaim_grace.nanoseconds / 1e9) == (
        "BORROW",
        7,
    )


def test_transaction_can_use_another_plan_consumers_slots_only_if_lent():
    world = World(allocator=PlanAllocator(AllocatorOptions()))
    agent = world.agent()
    apply(world, {"a": "owned = 3", "b": ""})
    shared = SharedFramework(world, role="b")
    assert not shared.commit(shared.claim("t1", agent)).rejections
    (rejection,) = shared.commit(shared.claim("t2", agent)).rejections
    assert "belong to other owners" in rejection.message
    apply(world, {"a": "owned = 3, lend = true", "b": "borrow = true"})
    assert not shared.commit(shared.claim("t3", agent)).rejections
    assert column(world, "borrow")["b"] == 1
    world.check()


def test_transaction_may_exceed_its_plan_target_if_a_limit_blocks_the_other_consumer():
    world = World(allocator=PlanAllocator(AllocatorOptions()))
    agent = world.agent()
    apply(world, {"a": "limit = 1", "b": "share_ratio = 0", "c": "owned = 2"})
    rival = join(world, "a")
    rival.call(type=Call.SUPPRESS)
    rival.decline(*rival.offers())
    rival.call(type=Call.WATCH_CELL, watch_cell={})
    request = Request(resources=Resources.of(cpus=2, mem=32).to_proto())
    rival.call(type=Call.REQUEST, request=Call.Request(requests=[request]))
    shared = SharedFramework(world, role="b")
    assert not shared.commit(shared.claim("t1", agent), shared.claim("t2", agent)).rejections


def test_unplanned_refuse_option_rejects_frameworks_in_roles_outside_the_plan(world):
    apply(world, {"a": ""}, 'unplanned = "refuse"')
    framework = FakeFramework(world, FrameworkInfo(name="f", user="nobody", role="z"))
    (event,) = framework.subscribe()
    assert "is not a consumer of plan 'test'" in event.error.message
    assert join(world, "a/sub").id


def test_plan_that_omits_a_role_holding_resources_is_rejected(world):
    world.agent()
    apply(world, {"a": ""})
    framework = join(world, "a")
    framework.launch(framework.offers()[0], world.task("t"))

    def codes(consumers, dropped=()):
        found = cluster_checks.check_roles(world.cluster, load_plan(consumers), dropped)
        return [each.code for each in found]

    assert codes({"b": ""}) == ["E16"]
    assert codes({"b": ""}, ["a"]) == codes({"b": 'moved_from = "a"'}) == []
    apply(world, {"b": 'moved_from = "a"'})
    assert column(world, "used")["b"] >= 1


def test_plan_sets_consumer_role_policies_and_blocks_manual_changes(world):
    world.agent()
    apply(world, {"a": "owned = 2, share_ratio = 3"})
    world.settle()
    with pytest.raises(Conflict, match="weight of role 'a' is governed by plan 'test'"):
        plans.check_policy(world.cluster, "a", RolePolicy(weight=2), "role")
    policy = plans.effective_policies(world.cluster)["a"]
    assert (policy.weight, dict(policy.guarantee)) == (3, {"cpus": 2000})


def test_plan_is_rejected_while_a_role_guarantee_exists(world):
    world.cluster.latest_policies["z"] = RolePolicy(guarantee={"cpus": 1000})
    (problem,) = cluster_checks.check_roles(world.cluster, load_plan({"a": ""}), ())
    assert problem.message.endswith("`mesos-py roles set z --no-guarantee`")


def test_a_new_plan_rescinds_offers_above_the_new_target(world):
    world.agent()
    apply(world, {"a": ""})
    framework = join(world, "a")
    assert cpus(framework.offers()) == 4
    apply(world, {"a": "limit = 1"})
    assert "RESCIND" in framework.kinds()
    assert cpus(framework.offers()) == 1


def test_last_twenty_plan_versions_survive_a_failover(world):
    for number in range(1, 23):
        apply(world, {"a": f"rank = {number}"})
    c = successor(world).cluster
    assert (c.plans.version, plans.versions(c)) == (22, list(range(22, 2, -1)))
    assert "rank = 3 " in plans.revision(c, 3).text
    with pytest.raises(NotFound, match="versions 3 to 22 are stored"):
        plans.revision(c, 2)
    with pytest.raises(Conflict, match="if_version: 21: the live plan is version 22"):
        plans.require_version(c, 21)


def test_clock_stepping_back_does_not_undo_a_plan_interval_switch(world):
    world.clock.wall_s = 16 * 3600 - 10
    apply(world, {"a": ""}, tables=EVENING)
    world.advance(20)
    world.stored()
    assert read(world).interval == "evening"
    world.clock.wall_s -= 1000
    for each in (world, successor(world)):
        each.advance(120)
        assert read(each).interval == "evening"
        assert "behind the last switch" in read(each).warnings[0]


def test_new_leader_reclaims_nothing_until_most_agents_reregister(world):
    agents = [world.agent(f"n{number}") for number in range(2)]
    apply(world, {"a": "owned = 8, lend = true", "b": "borrow = true"})
    borrower = join(world, "b")
    leader = borrower.world = successor(world)

    def come_back(agent):
        agent.world = leader
        tasks = [agent.task(f"{agent.id}-{n}", borrower, TASK_RUNNING) for n in range(4)]
        agent.register(tasks, frameworks=[borrower.info])
        leader.stored()

    come_back(agents[0])
    borrower.subscribe()
    need(join(leader, "a"), 2)
    leader.advance(10)
    assert "only 1 of 2 agents" in read(leader).warnings[0]
    assert Event.INVERSE_OFFERS not in [each.type for each in borrower.take()]
    come_back(agents[1])
    leader.advance(10)
    assert Event.INVERSE_OFFERS in [each.type for each in borrower.take()]
    assert column(leader, "target") == {"a": 2, "b": 6}


@pytest.mark.parametrize(
    ("old_hosts", "new_hosts", "warning"),
    [
        (["n1", "n2"], ["n1", "n2"], ""),
        (["n1", "n2"], ["n1", "n3"], "only 2 of 3 agents"),
        (["n1", "n1"], ["n1", "n3"], "only 2 of 3 agents"),
        (["n0", "n1"], ["n1", "n3"], "only 2 of 3 agents"),
    ],
)
def test_reclaim_resumes_once_each_unreachable_agent_has_a_new_agent_on_its_host(
    world, old_hosts, new_hosts, warning
):
    survivor = world.agent("n0")
    for port, host in enumerate(old_hosts, 6000):
        register_at(world, host, port)
    apply(world, {"a": "owned = 12, lend = true", "b": "borrow = true"})
    borrower = join(world, "b")
    leader = borrower.world = survivor.world = successor(world)
    tasks = [survivor.task(f"t{n}", borrower, TASK_RUNNING) for n in range(4)]
    survivor.register(tasks, frameworks=[borrower.info])
    leader.stored()
    new = [register_at(leader, host, port) for port, host in enumerate(new_hosts, 7000)]
    borrower.subscribe()
    leader.advance(20)
    assert "only 1 of 3 agents" in read(leader).warnings[0]

    for agent in (survivor, *new):
        agent.pong()
    leader.advance(leader.cluster.options.agent_timeout_s - 25)
    # The owner joins late because it launches nothing, so its bookings would expire.
    need(join(leader, "a"), 12)
    leader.advance(10)
    leader.stored()
    leader.advance(10)

    assert [warning in each for each in read(leader).warnings] == [True] * bool(warning)
    assert (Event.INVERSE_OFFERS in [each.type for each in borrower.take()]) == (not warning)


def test_plan_targets_shrink_by_consumer_rank_while_an_agent_is_disconnected(world):
    agents = [world.agent(f"n{number}") for number in range(2)]
    apply(world, {"a": "owned = 3", "b": "owned = 3, rank = 0"})
    for role in "ab":
        need(join(world, role), 4)
    world.settle()
    assert column(world, "target") == {"a": 4, "b": 4}
    agents[1].disconnect()
    world.settle()
    assert column(world, "target") == {"a": 1, "b": 3}
    agents[1].register()
    world.stored()
    world.settle()
    assert column(world, "target") == {"a": 4, "b": 4}
