"""Faults of every kind in a cluster whose parts are hosts of their own."""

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
def test_without_faults_all_work_is_done_and_nothing_is_left(tmp_path, masters, zookeepers):
    plan = Plan("", "", short=40, long=2, seconds=0.2)
    # Nobody is to lose the lead, whatever else the machine does.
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
@pytest.mark.parametrize("seed", [1350])
@pytest.mark.extended
def test_a_round_of_random_faults_loses_nothing(tmp_path, seed):
    output: list[str] = []
    size = Size(length_s=40, masters=3, zookeepers=3, secure=True)
    found = round_of_faults(tmp_path, seed, size, output.append)
    assert not found, "\n".join([*found, *output, f"once more: make chaos MINUTES=0 SEED={seed}"])
