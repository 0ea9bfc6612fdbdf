"""Fair sharing under a plan: within consumers, across resource kinds, and on parts of a group."""

import pytest

from bench.plans.virtual import PlannedCluster
from master.core.roles import plans, policies
from mesos_py.allocation import AllocatorOptions
from mesos_py.policy import RolePolicy
from mesos_py.resources import Resources
from tests.kit.master.plans import EAGER, Placed, consumer, plan_text, read_status

pytestmark = pytest.mark.long

CPU = Resources.of(cpus=1, mem=128)
GPU = Resources.of(cpus=1, mem=128, gpus=1)
FOUR = "cpus:4;mem:4096"
EQUALS = {"a": "", "b": ""}
TWO_GROUPS = '[[group]]\nname = "one"\nhosts = ["n1"]\n[[group]]\nname = "two"\n'
# The reclaim delay and the grace period, with a margin.
SETTLE_S = 60


def cluster_of(agents, consumers, options="", tables="", flags=EAGER):
    """Return a cluster with agents n1, n2, ... and a plan that has the default slot."""
    cluster = PlannedCluster([], options=flags)
    for number, resources in enumerate(agents, 1):
        cluster.add_agent(Resources.parse(resources), f"n{number}")
    cluster.apply(plan_text(consumers, options, tables))
    return cluster


def start(cluster, role, want, task=CPU, **need):
    load = Placed(cluster, role, want, task, **need)
    cluster.run_for(SETTLE_S)
    return load


def counts(*loads):
    return tuple(len(each.running) for each in loads)


def set_policy(cluster, role, **fields):
    policies.take_effect(cluster.core.cluster, {role: RolePolicy(**fields)}, cluster.now())


@pytest.mark.parametrize(
    "roles", [("a", "a"), ("a/x", "a/y"), ("a", "a/x"), ("x", "y"), ("*", "*")]
)
def test_two_frameworks_of_one_plan_consumer_converge_to_equal_halves(roles):
    cluster = cluster_of([FOUR], {"a": ""})
    first, second = (start(cluster, role, 4) for role in roles)
    cluster.run_for(300)
    assert (counts(first, second), len(first.killed), second.killed) == ((2, 2), 2, [])


def test_plan_consumer_share_is_divided_by_role_weight():
    cluster = cluster_of([FOUR], {"a": ""})
    set_policy(cluster, "y", weight=3)
    assert counts(start(cluster, "x", 4), start(cluster, "y", 4)) == (1, 3)


@pytest.mark.parametrize("role", ["a", "x"])
def test_frameworks_share_a_consumer_limit_or_role_limit(role):
    cluster = cluster_of([FOUR, FOUR], {"a": "limit = 4"})
    set_policy(cluster, "x", limit={"cpus": 4000})
    assert counts(start(cluster, role, 8), start(cluster, role, 8)) == (2, 2)


def test_slots_reclaimed_for_a_plan_consumer_are_split_among_its_frameworks():
    cluster = cluster_of([FOUR, FOUR], EQUALS)
    start(cluster, "a", 8)
    loads = [Placed(cluster, "b", 4, CPU) for _ in range(2)]
    cluster.run_for(300)
    assert (counts(*loads), [each.killed for each in loads]) == ((2, 2), [[], []])


@pytest.mark.parametrize("cpus", [0.5, 1, 3])
def test_plan_reclaims_for_a_consumers_first_task_even_within_the_deadband(cpus):
    cluster = cluster_of(["cpus:6;mem:4096"], EQUALS, "deadband = 0.5")
    start(cluster, "a", 12, Resources.of(cpus=0.5, mem=128))
    assert counts(start(cluster, "b", 1, Resources.of(cpus=cpus, mem=128))) == (1,)


def test_plan_does_not_reclaim_a_slot_that_is_owed_only_through_rounding():
    cluster = cluster_of(["cpus:3;mem:4096"], EQUALS)
    first, second = start(cluster, "b", 3), start(cluster, "a", 3)
    assert consumer(cluster, "a").target["slots"] == 2
    assert counts(first, second) == (2, 1)


def test_role_outside_the_plan_gets_one_task_in_a_small_busy_cluster():
    cluster = cluster_of([FOUR], EQUALS)
    loads = [start(cluster, role, 4) for role in ("a", "b", "*")]
    assert (sum(counts(*loads)), counts(loads[2])) == (4, (1,))


def test_small_tasks_of_many_plan_consumers_share_a_slot():
    cluster = cluster_of(["cpus:1;mem:4096"], dict.fromkeys("abcdef", ""))
    loads = [Placed(cluster, role, 1, Resources.of(cpus=0.1, mem=32)) for role in "abcdef"]
    cluster.run_for(1)
    assert counts(*loads) == (1,) * 6


@pytest.mark.parametrize(
    ("task", "tables"),
    [
        (Resources.of(cpus=0.1, mem=1024), ""),
        (Resources.of(cpus=0.1, mem=32, gpus=1), ""),
        (Resources.of(cpus=0.1, mem=32, gpus=1), '[[group]]\nname = "g"\nslots = "gpus"'),
    ],
)
def test_plan_slot_ownership_also_protects_memory_and_gpus(task, tables):
    cluster = cluster_of([f"{FOUR};gpus:4"], dict.fromkeys("ab", "owned = 2"), tables=tables)
    first, second = (start(cluster, role, 4, task) for role in "ab")
    assert (counts(first, second), first.killed) == ((2, 2), [])


def test_spare_cpus_on_a_busy_gpu_agent_are_offered_within_limits():
    cluster = cluster_of(["cpus:8;mem:4096;gpus:2"], {"a": "", "b": "limit = 5"})
    first, second = start(cluster, "a", 2, GPU), start(cluster, "b", 8)
    assert counts(first, second) == (2, 5)
    assert first.killed == []


def test_cpu_backlog_does_not_count_as_demand_in_a_gpu_group():
    tables = '[[group]]\nname = "gpu"\nwhere = "gpus > 0"\n[[group]]\nname = "cpu"'
    cluster = cluster_of([f"{FOUR};gpus:4", FOUR], EQUALS, tables=tables)
    train, _ = start(cluster, "a", 4, GPU), start(cluster, "b", 20, gpus=False)
    Placed(cluster, "b", 20, CPU, gpus=False, stated=False)
    cluster.apply(plan_text(EQUALS, 'switch = "rebalance"', tables))
    cluster.run_for(SETTLE_S)
    assert (consumer(cluster, "b").target["slots"], train.notices) == (0, [])


def test_resource_need_for_an_unknown_host_does_not_raise_the_plan_target():
    cluster = cluster_of([FOUR], EQUALS)
    first, _ = start(cluster, "a", 4), start(cluster, "b", 2, hosts=["typo"])
    row = consumer(cluster, "b")
    assert (row.target["slots"], first.notices) == (0, [])
    assert "no agent matches its size and placement" in row.reason


def test_resource_need_raises_the_plan_target_once_its_host_registers():
    cluster = cluster_of([FOUR], EQUALS)
    start(cluster, "b", 2, hosts=["late"])
    cluster.add_agent(Resources.parse(FOUR), "late")
    cluster.run_for(1)
    assert consumer(cluster, "b").target["slots"] == 2


@pytest.mark.parametrize("switch", ["drain", "rebalance"])
def test_demand_that_fits_two_resource_groups_triggers_only_one_reclaim(switch):
    cluster = cluster_of([FOUR, FOUR], EQUALS, tables=TWO_GROUPS)
    first, second = start(cluster, "a", 8), Placed(cluster, "b", 2, CPU)
    cluster.apply(plan_text(EQUALS, f'switch = "{switch}"', TWO_GROUPS))
    cluster.run_for(SETTLE_S)
    assert (counts(second), len(first.notices)) == ((2,), 2)


@pytest.mark.parametrize("roles", ["ab", "aa"])
def test_gpu_only_workloads_share_the_gpu_agent_equally(roles):
    cluster = cluster_of([f"{FOUR};gpus:4", FOUR, FOUR, FOUR], EQUALS)
    first, second = (start(cluster, role, 4, GPU) for role in roles)
    cluster.run_for(300)
    assert (counts(first, second), len(first.killed)) == ((2, 2), 2)


@pytest.mark.parametrize(("held", "started"), [(8, 2), (6, 0)])
def test_tasks_pinned_to_a_host_displace_only_a_plan_consumer_above_its_target(held, started):
    cluster = cluster_of([FOUR, FOUR], EQUALS)
    first = start(cluster, "a", held)
    full = next(host for host, count in first.hosts().items() if count == 4)
    second = start(cluster, "b", 2, hosts=[full])
    assert (counts(first, second), len(first.killed)) == ((6, started), started)


def test_resource_need_that_fits_a_free_reservation_causes_no_reclaim():
    cluster = cluster_of([], EQUALS)
    cluster.add_agent(Resources.parse_reserved(f"{FOUR};cpus(b):1;mem(b):1024"))
    first, _ = start(cluster, "a", 4), start(cluster, "b", 1)
    assert (counts(first), first.notices) == ((4,), [])


def test_plan_does_not_take_a_consumer_far_below_its_target_for_another_share():
    cluster = cluster_of([FOUR], EQUALS)
    first = start(cluster, "a", 1, Resources.of(cpus=4, mem=128))
    second = start(cluster, "b", 1)
    cluster.run_for(600)
    assert (counts(first, second), first.notices) == ((1, 0), [])


def test_owner_reclaims_a_task_that_is_larger_than_its_consumers_surplus():
    cluster = cluster_of([FOUR], {"a": "borrow = true", "b": "owned = 1, lend = true"})
    first = start(cluster, "a", 1, Resources.of(cpus=4, mem=128))
    second = start(cluster, "b", 1)
    cluster.run_for(600)
    assert (counts(first, second), len(first.killed), second.killed) == ((0, 1), 1, [])


def test_share_is_reclaimed_from_old_tasks_only_after_the_fair_share_wait():
    cluster = cluster_of([FOUR], EQUALS, flags=AllocatorOptions(fair_share_wait_s=600.0))
    first, second = start(cluster, "a", 4), start(cluster, "b", 4)
    cluster.run_for(500)
    assert first.notices == []
    assert "protected from preemption" in consumer(cluster, "b").reason
    cluster.run_for(100)
    assert counts(first, second) == (2, 2)


def test_frameworks_of_one_user_do_not_reclaim_from_each_other():
    cluster = cluster_of([FOUR], EQUALS)
    first, second = (start(cluster, "a", 4, user="ann") for _ in range(2))
    assert (counts(first, second), first.notices) == ((4, 0), [])


@pytest.mark.parametrize("tables", ["", TWO_GROUPS])
def test_capacity_for_a_gang_is_reclaimed_in_one_round_on_separate_agents(tables):
    pace = "max_kills_per_s = 1\nmax_reclaim_per_round = 0.01"
    cluster = cluster_of([FOUR] * 3, EQUALS, pace, tables)
    first, gang = start(cluster, "a", 12), start(cluster, "b", 3, gang=True, per_agent=1)
    assert gang.hosts() == {"n1": 1, "n2": 1, "n3": 1}
    assert (len(first.killed), len({at_s for at_s, _, _ in first.notices})) == (3, 1)


@pytest.mark.parametrize("switch", ["drain", "rebalance"])
@pytest.mark.parametrize(("count", "per_agent"), [(5, 0), (3, 1), (9, 0)])
def test_gang_that_cannot_be_completed_causes_no_reclaim(count, per_agent, switch):
    cluster = cluster_of([FOUR, FOUR], EQUALS)
    first, _ = start(cluster, "a", 8), start(cluster, "b", count, gang=True, per_agent=per_agent)
    cluster.apply(plan_text(EQUALS, f'switch = "{switch}"'))
    cluster.run_for(SETTLE_S)
    assert first.notices == []
    assert f"the {count} tasks" in consumer(cluster, "b").reason


def test_free_capacity_is_held_for_a_gang_during_the_reclaim():
    cluster = cluster_of([FOUR, FOUR], {**EQUALS, "c": "share_ratio = 0"})
    first = start(cluster, "a", 7)
    gang = Placed(cluster, "b", 4, CPU, gang=True)
    cluster.run_for(10)
    late = start(cluster, "c", 1)
    assert (counts(gang, late), len(first.killed), late.killed) == ((4, 0), 3, [])


def test_plan_consumer_status_reports_declined_agents():
    cluster = cluster_of([FOUR], EQUALS)
    load = Placed(cluster, "a", 1, CPU)
    load.task = Resources.of(cpus=9)
    cluster.run_for(2)
    assert (
        "the framework declined the agents that have room for it" in consumer(cluster, "a").reason
    )


def test_plan_consumer_status_reports_placement_constraints():
    cluster = cluster_of([FOUR, FOUR], EQUALS)
    start(cluster, "a", 4, hosts=["n1"])
    Placed(cluster, "b", 1, CPU, hosts=["n1"])
    cluster.run_for(2)
    assert "tasks are about to be preempted for it" in consumer(cluster, "b").reason
    assert "only 1 of the group's 2 agents" in consumer(cluster, "a").reason


def test_plan_consumer_status_reports_fragmented_resources():
    cluster = cluster_of([FOUR, FOUR], EQUALS)
    for host in ("n1", "n2"):
        start(cluster, "a", 2, hosts=[host])
    start(cluster, "b", 1, Resources.of(cpus=3, mem=128))
    assert "no single agent has 3 CPUs, 128 MB free" in consumer(cluster, "b").reason


def test_explain_describes_a_plan_consumer_in_plain_words():
    cluster = cluster_of([FOUR], EQUALS)
    start(cluster, "a", 4)
    Placed(cluster, "b", 1, CPU)
    cluster.run_for(2)
    c = cluster.core.cluster
    report = c.allocator.report(c.ledger, cluster.loop.now_s)

    (over,), (under,) = report.of_role("a"), report.of_role("b")
    assert over == "consumer a in group 'all' uses 4 slots, and is entitled to 3 slots"
    assert "uses 0 slots, and is entitled to 1 slot: it has yet to get 1 slot" in under

    start(cluster, "a", 4)
    cluster.run_for(SETTLE_S)
    assert "it gets 3 slots of the shared resources" in consumer(cluster, "a").reason


def test_role_limit_set_outside_the_plan_is_enforced_and_reported():
    cluster = cluster_of([FOUR], EQUALS)
    set_policy(cluster, "a", limit={"cpus": 1000})
    assert counts(start(cluster, "a", 4)) == (1,)
    assert plans.effective_policies(cluster.core.cluster)["a"].limit == {"cpus": 1000}
    assert "role 'a' is limited to 1 CPU" in consumer(cluster, "a").reason
    assert "`mesos-py roles set a --no-limit`" in read_status(cluster).warnings[0]


def test_plan_does_not_reclaim_gpu_tasks_from_a_consumer_below_its_cpu_share():
    cluster = cluster_of(["cpus:6;mem:12288;gpus:2"], EQUALS)
    training = start(cluster, "a", 2, GPU)
    batch = start(cluster, "b", 6)
    cluster.run_for(300)
    assert (counts(training, batch), training.killed) == ((2, 4), [])
