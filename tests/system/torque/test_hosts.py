"""A real Slurm whose nodes are on several machines, some of which are lost."""

from collections.abc import Iterator

import pytest

from tests.kit.local import LIMIT_S
from tests.kit.torque.hosts import HostBatch, HostCluster, on_hosts
from tests.kit.waiting import gone, until

pytestmark = pytest.mark.needs("root", "slurmctld", "slurmd", "munged", "qsub", "unshare", "nft")
MACHINE = "cpus:2;mem:1024;disk:0;ports:[31000-31999]"
# Each machine's hostname, and its entry in /etc/hosts, if any.
HOSTS = {
    "ant": "",
    "bee.example.org": "",
    "cat.example.org": "127.0.1.1 cat.example.org cat\n",
}


@pytest.fixture
def cluster(tmp_path) -> Iterator[HostCluster]:
    with on_hosts(tmp_path) as made:
        for hostname, hosts in HOSTS.items():
            made.host_agent(hostname, MACHINE, hosts).launch()
        for agent in made.agents:
            agent.ready()
        yield made


@pytest.mark.extended
def test_slurm_jobs_span_hosts_and_are_requeued_or_failed_on_host_loss(cluster):
    """Cover different hostname forms, a lost machine and a partitioned one."""
    with HostBatch(cluster) as batch:
        _on_all_of_them(batch)
        _lost_and_cut_off(batch)


def _on_all_of_them(batch: HostBatch) -> None:
    job = batch.submit("#!/bin/sh\nsrun hostname\n", "-l", "nodes=3:ppn=2")
    batch.wait_for_job(job, "COMPLETED")
    lines = (batch.work / f"job.sh.o{job}").read_text().split()
    assert sorted(lines) == sorted([*HOSTS] * 2)
    batch.wait_for_no_nodes()


def _lost_and_cut_off(batch: HostBatch) -> None:
    """Check that each affected job is requeued once or fails, as its submit options require."""
    cluster = batch.cluster
    again = batch.gated("again", "-l", "nodes=1:ppn=1")
    once = batch.gated("once", "-l", "nodes=1:ppn=1", "-r", "n")
    batch.wait_for_lines("again", "began")
    batch.wait_for_lines("once", "began")
    lost = _host_of(batch, once)
    # Usually both jobs share a node: it fits two, and they are submitted back to back.
    begins = ["began"] * (2 if _host_of(batch, again) == lost else 1)
    far = batch.gated("far", "-l", "nodes=1:ppn=2")
    batch.wait_for_lines("far", "began")
    cut = _host_of(batch, far)
    (left_over,) = batch.scripts_of(far)
    drops = cluster.cut(cut.partition(".")[0])
    cluster.wires.add(drops)
    cluster.lose(lost)
    batch.wait_for_job(once, "NODE_FAIL")
    # The master has reported the partitioned machine as lost too, but its job is still running
    # there.
    until(lambda: batch.job(far)["restart_cnt"] == 1, LIMIT_S)
    assert not gone(left_over)
    cluster.wires.remove(drops)
    until(lambda: gone(left_over), LIMIT_S)
    assert "ended" not in batch.lines("far")
    batch.open_gate()
    for job, mark, began in ((again, "again", begins), (far, "far", ["began"] * 2)):
        assert batch.wait_for_job(job, "COMPLETED")["restart_cnt"] == len(began) - 1
        assert batch.lines(mark) == [*began, "ended"]
    assert batch.lines("once") == ["began"]
    batch.wait_for_no_nodes()


def _host_of(batch: HostBatch, job_id: str) -> str:
    """Return the machine that hosts the node on which the job runs."""
    node = batch.job(job_id)["nodes"]
    (host,) = [each["host"] for each in batch.view()["nodes"] if each["name"] == node]
    return str(host)
