"""Faults of every kind in a cluster whose components run on separate simulated hosts."""

from __future__ import annotations

import pytest

from tests.kit import zookeeper
from tests.kit.chaos.cluster import ChaosCluster
from tests.kit.chaos.run import Size, round_of_faults
from tests.kit.chaos.workload import Plan

pytestmark = pytest.mark.needs("root", "nft", "unshare", "nsenter", *zookeeper.NEEDS)


@pytest.mark.parametrize(
    ("masters", "zookeepers"), [(1, 0), pytest.param(3, 3, marks=pytest.mark.extended)]
)
@pytest.mark.extended
def test_without_faults_all_tasks_finish_and_nothing_leaks(tmp_path, masters, zookeepers):
    plan = Plan("", "", short=40, long=2, seconds=0.2)
    # The leader must keep its session even on a busy machine.
    patient = {"zk_session_timeout": "30s"} if zookeepers else {}
    with ChaosCluster(
        tmp_path, plan, masters=masters, zookeepers=zookeepers, master_flags=patient, secure=True
    ) as cluster:
        cluster.wait_for("update", 40, state="FINISHED")
        cluster.verify()
        assert len(cluster.runs()) == 42
        assert any(entry.get("state") == "FINISHED" for entry in cluster.shared_ledger())
        assert len(cluster.terms()) == 1


# With this seed the leader is killed, isolated and paused, and the shared scheduler is cut off.
@pytest.mark.extended
@pytest.mark.parametrize("seed", [14514])
def test_round_of_random_faults_violates_no_cluster_invariant(tmp_path, seed):
    output: list[str] = []
    size = Size(length_s=40, masters=3, zookeepers=3, secure=True)
    found = round_of_faults(tmp_path, seed, size, output.append)
    assert not found, "\n".join([*found, *output, f"once more: make chaos MINUTES=0 SEED={seed}"])
