"""The master refuses agents below the version floor, and leaves their tasks alone."""

import pytest

from master.core.state.cluster import Options
from mesos_py.model.task_features import TASK_FEATURES
from mesos_py.v1 import agent_pb2
from mesos_py.version import VERSION, is_too_old
from tests.kit.master.core import World


@pytest.mark.parametrize(
    ("version", "expected"),
    [
        *((each, True) for each in ("0.1.0", "0.3.0.dev0", "0.4.0.dev0")),
        *((each, False) for each in ("0.5.0.dev0", "0.10.0", "1.0.0", VERSION, "", "bench")),
    ],
)
def test_only_releases_before_the_floor_are_too_old(version, expected):
    assert is_too_old(version) is expected


def test_old_agent_is_refused_and_not_marked_unreachable_while_it_retries():
    world = World(Options(durable=True))
    agent = world.agent("north")
    leader = world.successor()
    agent.world = leader

    for _ in range(4):
        (event,) = agent.register(version="0.4.0.dev0")
        assert "upgrade it when they have ended" in event.refused.message
        assert not event.refused.final
        assert not event.refused.shut_down
        leader.advance(leader.cluster.options.agent_timeout_s / 2)
        assert agent.id in leader.cluster.expected

    assert agent.register()[0].type == agent_pb2.Event.REGISTERED


def test_agent_with_an_old_warden_is_refused():
    world = World(Options(durable=True))
    agent = world.agent("north")
    agent.world = world.successor()
    agent.info.task_features.extend(each for each in TASK_FEATURES if each != "kill_mode")

    (event,) = agent.register()

    assert "warden is older" in event.refused.message
    assert not event.refused.final
