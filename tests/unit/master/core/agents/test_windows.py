"""Maintenance as the allocator sees it: windows on the monotonic clock."""

import math

import pytest

from master.core.state.cluster import Options
from mesos_py.allocation import AgentChanged, Window
from tests.kit.master.calendar import maintain
from tests.kit.master.scripted import Scripted, ScriptedWorld


def windows(script):
    return [each for each in script.received if isinstance(each, AgentChanged)][-1].agent.windows


@pytest.mark.parametrize(("for_s", "length_s"), [(60, 60), (None, math.inf)])
def test_maintenance_is_published_as_a_window(for_s, length_s):
    world = ScriptedWorld()
    world.agent("a")
    maintain(world, "a", 100, for_s)
    start_s = world.clock.monotonic_s + 100
    expected = Window("", "", pytest.approx(start_s), pytest.approx(start_s + length_s))
    assert windows(world.script) == (expected,)
    maintain(world, "b", 100)
    assert windows(world.script) == ()


def test_window_follows_a_jump_of_the_wall_clock():
    world = ScriptedWorld()
    world.agent("a")
    maintain(world, "a", 1000)
    [before] = windows(world.script)
    world.clock.wall_s += 600
    world.advance(20)
    assert windows(world.script)[0].start_s == pytest.approx(before.start_s - 600)


def test_new_leader_publishes_the_window_on_its_own_clock():
    world = ScriptedWorld(Options(durable=True))
    agent = world.agent("a")
    maintain(world, "a", 1000)
    script = Scripted()
    agent.world = successor = world.successor(allocator=script)
    successor.clock.monotonic_s = 5.0
    agent.register()
    assert windows(script)[0].start_s == pytest.approx(1005)
