"""Reclaim and limits on owned hosts under random plans, on the real master core."""

import random
from collections import Counter

import pytest

from bench.plans.virtual import slots
from master.core import invariants
from tests.kit.master.plans import EAGER, Placed, planned
from tests.kit.seeds import seeds

pytestmark = [pytest.mark.long, pytest.mark.parametrize("seed", seeds(12))]

BORROWER = 'borrow = true, reclaim_grace = "2s"'


def random_cluster(rng, extra=lambda: ""):
    """Return a cluster with two owners and two borrowers, and the slots of each owner's hosts."""
    sizes = [rng.choice([4, 8]) for _ in range(rng.randint(4, 6))]
    hosts = [(f"node{number}", size) for number, size in enumerate(sizes, 1)]
    rng.shuffle(hosts)
    split = rng.randint(1, 2)
    owned = {"web": dict(hosts[:split]), "lab/ml": dict(hosts[split : split + 1])}
    consumers = {"lab": f"share_ratio = {rng.randint(1, 3)}"}
    for path, names in owned.items():
        consumers[path] = f"owned_hosts = {list(names)}, lend = true, owned = 0"
    for path in ("batch", "lab/etl"):
        consumers[path] = f"{BORROWER}, share_ratio = {rng.randint(1, 3)}{extra()}"
    options = f'units = "{rng.choice(["slots", "resources"])}"\nreclaim_delay = "1s"\n'
    options += f'order = "{rng.choice(["default", "reclaim-first"])}"'
    return planned(sizes, consumers, options, flags=EAGER), owned


def test_reclaim_for_an_owner_touches_only_its_own_hosts(seed):
    rng = random.Random(seed)
    cluster, owned = random_cluster(rng)
    # One borrower, so that no task is preempted for another borrower's share.
    borrower = Placed(cluster, rng.choice(["batch", "lab/etl"]), 100, slots(rng.choice([1, 2])))
    cluster.run_for(rng.choice([2, 120]))
    for path, hosts in owned.items():
        size = rng.choice([1, 2, 4])
        count = rng.randint(1, sum(hosts.values()) // size)
        before, noticed = dict(borrower.host_of), len(borrower.notices)
        owner = Placed(cluster, path, count, slots(size), gang=rng.random() < 0.3)
        cluster.run_for(30)
        assert len(owner.running) == count
        assert owner.hosts().keys() <= hosts.keys()
        victims = [task_id for _, task_id, _ in borrower.notices[noticed:]]
        assert victims
        assert {before[task_id] for task_id in victims} <= hosts.keys()
        invariants.check(cluster.core.cluster)


def test_limits_hold_across_owned_hosts_and_preemptions_stop_under_steady_demand(seed):
    rng, limits = random.Random(seed), []

    def limit():
        limits.append(rng.randint(10, 60))
        return f', limit = "{limits[-1]}%"'

    cluster, owned = random_cluster(rng, limit)
    total = cluster.core.cluster.ledger.cluster_total()["cpus"]
    loads, wanted = {}, Counter()
    for path in rng.sample(["batch", "lab/etl", *owned], 4):
        wanted[path] = rng.randint(1, 30)
        loads[path] = Placed(cluster, path, wanted[path], slots(1), stated=rng.random() < 0.7)
        for _ in range(10):
            cluster.run_for(2)
            for name, percent in zip(("batch", "lab/etl"), limits, strict=True):
                held = cluster.core.cluster.ledger.held_by_role(name).get("cpus", 0)
                assert held <= total * percent / 100
    cluster.run_for(120)
    kills = sum(len(each.killed) for each in loads.values())
    cluster.run_for(120)
    assert sum(len(each.killed) for each in loads.values()) == kills
    for path, hosts in owned.items():
        assert len(loads[path].running) >= min(wanted[path], sum(hosts.values()))
