"""Failover, recovery and the task life cycle under host and network faults.

Each master, agent and scheduler runs on its own simulated host; see `tests/kit/chaos`.
"""

from __future__ import annotations

import random

import pytest

from tests.kit.chaos.cluster import ChaosCluster
from tests.kit.chaos.ledger import boottime_s
from tests.kit.chaos.wires import both_ways, lossy
from tests.kit.chaos.workload import Plan

pytestmark = pytest.mark.needs("root", "nft", "unshare", "nsenter")

HEARTBEAT_S = 1.0


def agents_of(cluster: ChaosCluster) -> list[str]:
    """Return the agents' states as reported by a responding master."""
    view = cluster.view()
    return [] if view is None else [agent.state for agent in view.agents]


def pids(cluster: ChaosCluster) -> dict[str, int]:
    """Return the PIDs of running tasks, which have not written their end marker yet."""
    return {run.task_id: run.pid for run in cluster.runs() if run.ended is None}


@pytest.mark.extended
def test_2000_short_tasks_all_complete_despite_packet_loss_and_partitions(tmp_path):
    plan = Plan("", "", short=2000, long=0, seconds=0.2, cpus=0.25)
    with ChaosCluster(tmp_path, plan) as cluster:
        cluster.wires.add(lossy(50))
        master = cluster.masters[0].host
        for number, agent in enumerate(cluster.agents):
            cluster.wait_for("update", 100 + 500 * number, state="FINISHED", limit_s=120)
            cut = both_ways(master, agent.host)
            cluster.wires.add(cut)
            cluster.sleep(10)
            cluster.wires.remove(cut)
        # Check that the fault really dropped packets.
        assert cluster.wires.dropped() > 0
        cluster.wires.remove(lossy(50))
        cluster.wait_for("done", limit_s=120)
        cluster.verify()
        assert cluster.count("launch") >= 2000


@pytest.mark.extended
def test_scheduler_recovers_from_a_blackholed_first_connect_and_a_dead_link(tmp_path):
    plan = Plan("", "", short=100_000, long=1, seconds=0.2)
    flags = {"heartbeat": f"{HEARTBEAT_S:g}s"}
    with ChaosCluster(tmp_path, plan, master_flags=flags, start_scheduler=False) as cluster:
        cut = both_ways(cluster.masters[0].host, cluster.scheduler.host)
        cluster.wires.add(cut)
        cluster.scheduler.launch()
        # Long enough for the first one or two attempts to time out.
        cluster.sleep(8)
        assert cluster.count("registered", pid=cluster.scheduler.process.pid) == 0
        cluster.wires.remove(cut)
        cluster.wait_for("update", state="FINISHED")

        begun, known = boottime_s(), cluster.count("disconnected")
        cluster.wires.add(cut)
        cluster.wait_for("disconnected", known + 1)
        cluster.sleep(max(0.0, begun + 15 - boottime_s()))
        healed = boottime_s()
        cluster.wires.remove(cut)
        cluster.wait_until(lambda: cluster.runs_since(healed))
        cluster.verify()


@pytest.mark.extended
def test_master_paused_for_30_s_marks_no_agent_unreachable(tmp_path):
    with ChaosCluster(tmp_path, Plan("", "", short=100_000, long=4, seconds=0.5)) as cluster:
        cluster.wait_for("update", 5, state="FINISHED")
        cluster.wait_until(lambda: len([r for r in cluster.runs() if "long" in r.task_id]) == 4)
        before = pids(cluster)
        cluster.masters[0].pause()
        cluster.sleep(30)
        cluster.masters[0].resume()
        resumed = boottime_s()
        cluster.wait_until(lambda: cluster.runs_since(resumed))
        # Wait for longer than the timeout after which agents are marked unreachable.
        cluster.sleep(10)
        assert cluster.count("update", state="UNREACHABLE") == 0
        kept = {task: pid for task, pid in before.items() if task.startswith("long")}
        assert kept.items() <= pids(cluster).items()
        cluster.wait_until(lambda: agents_of(cluster) == ["connected"] * 2)
        cluster.verify()


@pytest.mark.extended
def test_long_tasks_survive_20_master_and_scheduler_failovers(tmp_path):
    rng = random.Random(4)
    with ChaosCluster(tmp_path, Plan("", "", short=100_000, long=4, seconds=0.5)) as cluster:
        cluster.wait_until(lambda: len([r for r in cluster.runs() if "long" in r.task_id]) == 4)
        before = {task: pid for task, pid in pids(cluster).items() if task.startswith("long")}
        for _ in range(20):
            daemon = rng.choice([cluster.masters[0], cluster.scheduler])
            seen = cluster.count("registered")
            cluster.take_down(daemon.name, "kill")
            cluster.bring_up(daemon.name)
            cluster.wait_for("registered", seen + 1)
            cluster.sleep(rng.uniform(0, 1))
        assert before.items() <= pids(cluster).items()
        cluster.verify()
        assert [run.task_id for run in cluster.runs() if "long" in run.task_id] == [*before]


@pytest.mark.extended
def test_tasks_finishing_during_agent_downtime_are_reported_and_not_rerun(tmp_path):
    plan = Plan("", "", short=100_000, long=2, seconds=2.0)
    with ChaosCluster(tmp_path, plan, agents=1) as cluster:
        cluster.wait_for("update", 2, state="FINISHED")
        cluster.wait_until(lambda: len(pids(cluster)) >= 6)
        running = pids(cluster)
        cluster.take_down("agent0", "kill")
        # Wait until all short tasks have exited on their own.
        cluster.wait_until(lambda: all(task.startswith("long") for task in pids(cluster)))
        cluster.bring_up("agent0")
        for task_id in running:
            if not task_id.startswith("long"):
                cluster.wait_for("update", task=task_id, state="FINISHED")
        cluster.verify()


@pytest.mark.extended
def test_full_agent_disk_loses_no_terminal_status_update(tmp_path):
    plan = Plan("", "", short=100_000, long=2, seconds=0.5)
    with ChaosCluster(tmp_path, plan, disks=["agent0"]) as cluster:
        cluster.wait_for("update", 10, state="FINISHED")
        disk = cluster.disk("agent0")
        disk.fill()
        cluster.sleep(10)
        disk.free()
        freed = boottime_s()
        cluster.wait_until(lambda: cluster.finished_on("agent0", freed))
        cluster.verify()
