import pytest

from frameworks.torque.core.feasibility import Bounds, infeasibility_reason
from frameworks.torque.core.records import Job, Size

AGENTS = [Size(4, 1000), Size(2, 4000)]


def verdict(job, **bounds) -> str:
    given = {"max_nodes": 10, "share": Size(100, 100_000), "limit": None, "agents": AGENTS}
    made = Bounds(**{"one_per_agent": False, **given, **bounds})
    return infeasibility_reason(Job("1", "n", "u", "waiting", **job), made)


@pytest.mark.parametrize(
    ("job", "bounds", "why"),
    [
        ({"cpus": 4, "mem_mb": 1000}, {}, ""),
        ({"nodes": 11}, {}, "asks for 11 nodes, but --max-nodes is 10"),
        ({"nodes": 2, "cpus": 2}, {"share": Size(3, 10)}, "asks for 4 cpus, no more than 3 are"),
        ({"mem_mb": 11}, {"share": Size(3, 10)}, "asks for 11 MB of memory, no more than 10 are"),
        ({"cpus": 3}, {"limit": Size(2, 900)}, "asks for 3 cpus, its role is limited to 2"),
        ({"mem_mb": 901}, {"limit": Size(2, 900)}, "MB of memory, its role is limited to 900"),
        ({"cpus": 2, "mem_mb": 900}, {"limit": Size(2, 900)}, ""),
        ({"cpus": 5}, {}, "asks for 5 cpus on a node, the largest agent has 4"),
        ({"mem_mb": 4001}, {}, "asks for 4001 MB of memory on a node, the largest agent has 4000"),
        ({"cpus": 3, "mem_mb": 2000}, {}, "asks for 1 nodes with 3 cpus and 2000 MB each, the"),
        ({"cpus": 2, "nodes": 3, "mem_mb": 500}, {}, ""),
        ({"cpus": 2, "nodes": 3}, {"one_per_agent": True}, "the cluster has room for 2"),
        ({"nodes": 6, "packable": True}, {"one_per_agent": True, "max_nodes": 2}, ""),
        ({"nodes": 6, "packable": True}, {"max_nodes": 1}, "6 slots with 1 cpus and 0 MB each"),
        ({"cpus": 2, "nodes": 4}, {}, "the cluster has room for 3"),
    ],
)
def test_infeasible_job_gets_a_reason_and_a_feasible_one_does_not(job, bounds, why):
    message = verdict(job, **bounds)
    assert why in message
    assert bool(message) == bool(why)


def test_batch_job_is_not_reported_infeasible_while_agents_or_share_are_unknown():
    assert verdict({"cpus": 5}, agents=None) == ""
    assert verdict({"cpus": 5}, agents=[]) == ""
    assert verdict({"cpus": 4}, share=None) == ""
