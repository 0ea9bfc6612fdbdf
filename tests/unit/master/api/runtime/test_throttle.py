"""Rate limits on scheduler calls, in virtual time."""

import json

import pytest

from master.api.runtime.shell import Shell
from master.api.runtime.throttle import Throttle
from master.rate_limits import Limit, RateLimits, parse_rate_limits
from mesos_py.errors import InvalidValue, Unavailable
from mesos_py.v1 import scheduler_pb2 as sched
from tests.kit.master.secured import SecuredWorld

Call = sched.Call


class Scene:
    def __init__(self, limits):
        self.world, self.limits = SecuredWorld(), limits
        self.shell = Shell(self.world.core, self.world.clock)
        self.throttle = Throttle(self.shell, self.world.outbox, lambda: self.limits)

    def send(self, framework, count=1, kind=Call.REVIVE):
        for _ in range(count):
            self.throttle.on_call(framework.link, Call(type=kind), self.shell.now())

    def advance(self, seconds):
        for _ in range(round(seconds * 128)):
            self.world.clock.advance(1 / 128)
            for queue in self.throttle._queues.values():
                if queue.timer is not None:
                    queue.timer.cancel()
                    self.throttle._drain(queue)

    @property
    def calls(self):
        return self.world.cluster.counters["calls"]


@pytest.fixture
async def scene():
    made = Scene(RateLimits({"ann": Limit(10, 30), "admin": None}, Limit(1, 5)))
    yield made
    made.throttle.stop()
    made.shell.stop()


async def test_frameworks_of_a_principal_share_its_rate_limit(scene):
    for _ in range(2):
        scene.send(scene.world.login("ann").framework(), 15)
    assert scene.calls == 1
    scene.advance(1)
    assert scene.calls == 11
    scene.send(scene.world.login("admin").framework(), 100)
    assert scene.calls == 111


async def test_full_throttle_queue_ends_the_stream_with_an_error(scene):
    framework = scene.world.login("bob").framework()
    scene.send(framework, 9)
    (error,) = [each.error.message for each in framework.take()]
    assert "principal 'bob' exceeded the rate limit of 1 calls per second" in error
    assert framework.link in scene.world.outbox.closed


async def test_rate_limited_teardown_still_runs_after_the_scheduler_disconnects(scene):
    framework = scene.world.login("ann").framework(failover_timeout=60)
    scene.send(framework, 3)
    scene.send(framework, kind=Call.TEARDOWN)
    scene.throttle.on_end(framework.link, scene.shell.now())
    scene.advance(1)
    assert framework.id in scene.world.cluster.completed_frameworks
    assert framework.link not in scene.world.cluster.callers


async def test_lifting_a_rate_limit_keeps_the_order_of_calls(scene):
    framework = scene.world.login("ann").framework()
    scene.send(framework, 2, Call.SUPPRESS)
    with pytest.raises(Unavailable, match="rate limit"):
        scene.throttle.require_slot(framework.link)
    scene.limits = RateLimits()
    scene.send(framework)
    scene.advance(0.5)
    assert not scene.world.cluster.frameworks[framework.id].suppressed
    scene.send(framework, 50)
    assert scene.calls == 53


def test_rate_limits_are_parsed_from_the_mesos_json_format():
    limits = [{"principal": "a", "qps": 55.5, "capacity": "100"}, {"principal": "b"}]
    text = json.dumps({"limits": limits, "aggregate_default_qps": 3})
    expected = RateLimits({"a": Limit(55.5, 100), "b": None}, Limit(3, 100_000))
    assert parse_rate_limits(text, "") == expected


@pytest.mark.parametrize(
    ("row", "message"),
    [
        ({"qps": 0}, "qps: 0"),
        ({"qps": "fast"}, "qps: 'fast'"),
        ({"qps": True}, "qps: True"),
        ({"qps": 1, "capacity": 0.5}, "capacity: 0.5"),
        ({"capacity": 5}, "no effect without qps"),
        ({"QPS": 5}, "did you mean 'qps'"),
    ],
)
def test_invalid_rate_limit_error_names_the_value(row, message):
    with pytest.raises(InvalidValue, match=message):
        parse_rate_limits(json.dumps({"limits": [{"principal": "a", **row}]}), "")
