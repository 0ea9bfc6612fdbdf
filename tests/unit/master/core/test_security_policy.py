"""Distribution of the security policy to agents."""

import pytest

from master.core import security_policy
from master.core.state.cluster import Options
from mesos_py.v1 import agent_pb2
from mesos_py.v1.security_pb2 import Revision, Status
from tests.kit.master.core import World

POLICY = agent_pb2.Event.SECURITY_POLICY
FILES = Status(digest="files")


@pytest.fixture
def world():
    return World(Options(durable=True))


def join(world, status=FILES):
    agent = world.agent()
    agent.register(security_policy=status)
    return agent


def store(world, version, packed=b"x"):
    revision = Revision(version=version, digest=f"d{version}", packed=packed)
    security_policy.store(world.cluster, revision, lambda: None, world.clock.now())


def received(agent):
    agent.world.advance(0.2)
    return [each.security_policy.version for each in agent.take(POLICY)]


def is_current(agent):
    c = agent.world.cluster
    return security_policy.is_current(c, c.agents[agent.id])


def test_security_policy_is_sent_only_once_it_is_durable(world):
    agent = join(world)
    store(world, 1)
    assert received(agent) == []
    world.stored()
    assert (received(agent), is_current(agent)) == ([1], False)
    status = Status(version=1, digest="d1")
    agent.call(type=agent_pb2.Call.UPDATE_SECURITY_POLICY, update_security_policy=status)
    assert is_current(agent)


@pytest.mark.parametrize(
    ("status", "versions", "current"),
    [
        (Status(version=2, digest="d2"), [], True),
        (Status(version=1, digest="d1"), [2], False),
        (Status(version=2, digest="of another cluster"), [2], False),
        (FILES, [2], False),
        (Status(), [], False),
        (None, [], False),
    ],
)
def test_registering_agent_gets_the_security_policy_if_it_can_use_it(
    world, status, versions, current
):
    store(world, 2)
    world.stored()
    agent = join(world, status)
    assert (received(agent), is_current(agent)) == (versions, current)


def test_agent_security_policy_is_compared_with_the_leaders_files_if_none_is_stored(world):
    world.cluster.security.files_digest = "files"
    agents = [join(world, each) for each in (FILES, Status(digest="old"), None)]
    assert [is_current(each) for each in agents] == [True, False, None]
    assert [received(each) for each in agents] == [[], [], []]


def test_agent_with_another_clusters_security_policy_is_reset_to_its_local_files(world):
    assert received(join(world, Status(version=7, digest="d7"))) == [0]


def test_large_security_policy_is_sent_to_a_few_agents_at_a_time(world):
    agents = [join(world) for _ in range(25)]
    store(world, 1, b"x" * 400_000)
    world.stored()
    counts = []
    for seconds in (0.05, 0.1, 0.1):
        world.advance(seconds)
        counts.append(sum(len(each.take(POLICY)) for each in agents))
    assert counts == [10, 10, 5]
