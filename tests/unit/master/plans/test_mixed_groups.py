"""Slots in a group whose agents have different proportions of CPUs, memory and GPUs."""

import pytest

from bench.plans.virtual import PlannedCluster
from mesos_py.resources import Resources
from tests.kit.master.plans import Placed, consumer, plan_text

CPU = Resources.of(cpus=1, mem=128)
GPU = Resources.of(cpus=1, mem=128, gpus=1)
# It takes 3.75 slots of the large agent.
LARGE_TASK = Resources.of(cpus=1, mem=60 * 1024)
SMALL = "cpus:4;mem:4096"
ONE_GPU = [f"{SMALL};gpus:1", SMALL, SMALL, SMALL]
FOUR_GPUS = [f"{SMALL};gpus:4", SMALL, SMALL, SMALL]
UNEQUAL_MEMORY = [SMALL, "cpus:4;mem:65536"]
# The agents, and tasks that take at most four slots on the best of them.
WORKLOADS = {
    "one GPU": (ONE_GPU, GPU, 1),
    "four GPUs": (FOUR_GPUS, GPU, 4),
    "one large task": (UNEQUAL_MEMORY, LARGE_TASK, 1),
    "four large tasks": (UNEQUAL_MEMORY, Resources.of(cpus=1, mem=15 * 1024), 4),
}
each_workload = pytest.mark.parametrize(
    ("agents", "task", "count"), WORKLOADS.values(), ids=WORKLOADS
)


def cluster_of(agents, consumers, tables=""):
    cluster = PlannedCluster([])
    for number, resources in enumerate(agents, 1):
        cluster.add_agent(Resources.parse(resources), f"n{number}")
    cluster.apply(plan_text(consumers, tables=tables))
    return cluster


@each_workload
@pytest.mark.parametrize("stated", [True, False])
@pytest.mark.parametrize(
    ("mine", "theirs"),
    [
        ("owned = 4", "owned = REST"),
        ("owned = 4, share_limit = 0", ""),
        ("limit = 4", ""),
        ("share_limit = 4", ""),
        ("", "owned = REST"),
        ("borrow = true, share_limit = 0, borrow_limit = 4", "owned = 4, lend = true"),
    ],
)
def test_tasks_run_if_they_fit_their_consumers_slots_on_some_agent(
    agents, task, count, mine, theirs, stated
):
    rest = str(4 * len(agents) - 4)
    cluster = cluster_of(agents, {"a": mine, "b": theirs.replace("REST", rest)})
    load = Placed(cluster, "a", count, task, stated=stated)
    cluster.run_for(20)
    assert len(load.running) == count
    assert consumer(cluster, "a").used["slots"] <= 4


@pytest.mark.long
@each_workload
def test_owner_reclaims_its_slots_on_the_agent_that_its_tasks_need(agents, task, count):
    cluster = cluster_of(agents, {"a": "owned = 4, lend = true", "b": "borrow = true"})
    Placed(cluster, "b", 4 * len(agents), CPU)
    cluster.run_for(120)
    owner = Placed(cluster, "a", count, task)
    cluster.run_for(41)
    assert len(owner.running) == count


def test_idle_owner_keeps_its_slots_in_a_mixed_group():
    cluster = cluster_of(UNEQUAL_MEMORY, {"a": "owned = 3", "b": ""})
    other = Placed(cluster, "b", 8, CPU)
    cluster.run_for(120)
    owner = Placed(cluster, "a", 3, CPU)
    cluster.run_for(1)
    assert (len(owner.running), len(other.running), other.notices) == (3, 5, [])


def test_limit_in_slots_also_caps_gpus_in_a_mixed_group():
    cluster = cluster_of(FOUR_GPUS, {"a": "limit = 2"})
    load = Placed(cluster, "a", 4, Resources.of(cpus=0.1, mem=32, gpus=1))
    cluster.run_for(20)
    assert len(load.running) == 2


def test_owner_can_fill_the_larger_agent_if_all_agents_have_the_same_number_of_slots():
    tables = '[[group]]\nname = "g"\nslots = 1'
    agents = [SMALL, "cpus:16;mem:65536"]
    cluster = cluster_of(agents, {"a": "owned = 1", "b": "owned = 1"}, tables)
    large = Placed(cluster, "a", 1, Resources.of(cpus=16, mem=1024))
    cluster.run_for(5)
    small = Placed(cluster, "b", 1, Resources.of(cpus=4, mem=1024))
    cluster.run_for(120)
    assert (len(large.running), len(small.running), large.notices) == (1, 1, [])
