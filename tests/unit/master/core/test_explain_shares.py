"""Explanations of the share and rank of roles and frameworks."""

import pytest

from master.core import explain
from mesos_py.allocation import AllocatorOptions, Standing
from mesos_py.errors import NotFound
from mesos_py.policy import RolePolicy
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import World
from tests.kit.master.standings import FixedStandingsAllocator

MULTI_ROLE = pb.FrameworkInfo.Capability(type=pb.FrameworkInfo.Capability.MULTI_ROLE)


@pytest.fixture
def allocator():
    return FixedStandingsAllocator(AllocatorOptions())


@pytest.fixture
def world(allocator):
    return World(allocator=allocator)


def standing(role, framework_id="", position=1, contenders=1, **fields):
    chosen = {"share": 0.25, "weighted_share": 0.25, "weight": 1.0, **fields}
    return Standing(
        role=role, framework_id=framework_id, position=position, contenders=contenders, **chosen
    )


def role_findings(world, role):
    return explain.role_findings(world.cluster, role, world.clock.now())


def test_explain_lists_shares_from_ancestor_role_down_to_framework(world, allocator):
    framework = world.framework("f", roles=["a/b"], capabilities=[MULTI_ROLE])
    own = standing("a/b", framework.id, 2, 3, lacking={"cpus": 1500})
    allocator.fixed_standings = (
        own,
        standing("a/b", weight=2.0, weighted_share=0.125),
        standing("a", priority=7),
        standing("c"),
        standing("a/b", "somebody else"),
    )
    record = world.cluster.frameworks[framework.id]
    listed = explain.framework_standings(world.cluster, record)
    assert [(each.role, each.framework_id) for each in listed] == [
        ("a", ""),
        ("a/b", ""),
        ("a/b", framework.id),
    ]
    assert role_findings(world, "a/b")[:2] == [
        "role 'a' has a usage of 25.0%, rank 1 of 1 roles, priority 7",
        "role 'a/b' has a usage of 25.0%, 12.5% at weight 2, rank 1 of 1 roles",
    ]
    assert listed[-1] == own
    assert explain.usage_findings(world.cluster, record) == [
        f"user {record.info.user!r} holds 0.0% of the cluster"
    ]


def test_explain_role_lists_subroles_then_frameworks_by_rank(world, allocator):
    world.framework("f", roles=["a/b"], capabilities=[MULTI_ROLE])
    allocator.fixed_standings = (
        standing("a/c", position=0, contenders=1),
        standing("a/b", position=1),
        standing("a"),
        standing("a", "g", 2, 2),
        standing("a", "h", 1, 2),
        standing("b"),
    )
    listed = explain.role_standings(world.cluster, "a")
    assert [(each.role, each.framework_id) for each in listed] == [
        ("a", ""),
        ("a/b", ""),
        ("a/c", ""),
        ("a", "h"),
        ("a", "g"),
    ]


def test_role_that_accepts_no_offers_is_reported_without_a_rank(world, allocator):
    world.framework("f", role="a")
    allocator.fixed_standings = (standing("a", position=0, contenders=2),)
    assert role_findings(world, "a")[0] == ("role 'a' has a usage of 25.0%")


def test_explain_role_reports_guarantee_limits_and_dedicated_agents(world):
    world.agent(resources="cpus:4;mem:400")
    framework = world.framework("f", role="a/b")
    framework.start("t", text="cpus:2;mem:100")
    now = world.clock.now()
    guarantee, limit = {"cpus": 3000}, {"cpus": 2000}
    ruled = RolePolicy(
        guarantee=guarantee, agents=frozenset({"nowhere"}), need_limit={"cpus": 1000}
    )
    world.core.set_policy("a/b", ruled, now)
    world.core.set_policy("a", RolePolicy(limit=limit), now)
    found = role_findings(world, "a/b")
    assert found[:5] == [
        "it is guaranteed cpus:3, and lacks cpus:1 of that",
        "the limit of role 'a' is reached: cpus:2",
        "each of its frameworks may declare needs of up to cpus:1",
        "dedicated agents: nowhere",
        "dedicated but not registered: nowhere",
    ]
    world.core.set_policy("a", RolePolicy(limit={"cpus": 5000}), now)
    assert "the limit of role 'a' is cpus:5" in role_findings(world, "a/b")


def test_explain_role_reports_why_each_framework_is_waiting(world):
    busy = world.framework("busy", role="a")
    away = world.framework("away", role="a", failover_timeout=60)
    away.disconnect()
    found = role_findings(world, "a")
    assert (
        f"framework 'busy' ({busy.id}): no agent is registered with the master (no-agents)" in found
    )
    assert f"framework 'away' ({away.id}) is not connected" in found


def test_explain_of_an_empty_role_lists_its_subroles(world):
    world.framework("f", roles=["a/b/c", "a/d"], capabilities=[MULTI_ROLE])
    found = role_findings(world, "a")
    assert found == ["subroles: a/b/c, a/d", "no framework is in the role itself"]


def test_explain_of_an_unknown_role_raises_not_found(world):
    with pytest.raises(NotFound, match="'b'"):
        role_findings(world, "b")
