"""The core's facade: streams, operator calls, allocation windows, deadlines and process pauses."""

import math

import pytest

from master.core import master
from master.core.master import (
    MANY_OFFERS,
    MAX_POSTPONE_S,
    MIN_AGENTS,
    POSTPONE_S,
    STRAINED_S,
    Master,
)
from master.core.state.cluster import Options
from mesos_py.allocation import Allocator, Failure, PolicyChanged
from mesos_py.base.ids import MasterIds
from mesos_py.base.timers import Timers
from mesos_py.errors import InvalidValue, NotFound
from mesos_py.policy import RolePolicy
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import RecordingOutbox, World

Call = agent_pb2.Call


@pytest.fixture
def world():
    made = World()
    yield made
    made.check()


class Counting(Allocator):
    """Allocator that counts its cycles, grants nothing, and raises a configured error."""

    def __init__(self):
        self.cycles = []
        self.error = None
        self.wake_s = None
        self.received = []

    def tell(self, event):
        self.received.append(event)

    def allocate(self, view, now_s):
        self.cycles.append(now_s)
        if self.error is not None:
            raise self.error
        return []

    def next_wake_s(self):
        return self.wake_s

    def explain(self, framework_id, view, now_s):
        return []

    def shares(self, view):
        return {}


class CountingWorld(World):
    def __init__(self, options):
        self.script = Counting()
        super().__init__(options, self.script)


def counting(**options):
    return CountingWorld(Options(**options))


# ---- Streams ---------------------------------------------------------------------------


def test_new_master_has_no_pending_deadline():
    outbox = RecordingOutbox()
    master = Master(
        Options(), pb.MasterInfo(id="m"), MasterIds("m", lambda: b""), outbox, Counting()
    )
    assert master.next_deadline_s() is None


@pytest.mark.parametrize("kind", [Call.UPDATE, Call.PONG, 77])
def test_call_from_an_unregistered_agent_closes_the_stream(world, kind):
    link = world.link()
    world.core.agent_call(link, Call(type=kind), world.clock.now())
    assert world.outbox.closed[link] == "the agent is not registered on this stream"


@pytest.mark.parametrize("kind", [Call.UNKNOWN, 77, -1])
def test_unknown_agent_call_type_is_dropped(world, kind):
    agent = world.agent()
    agent.call(type=kind)
    assert world.outbox.drops == [("agent-call-unknown", {"agent": agent.id, "call": kind})]
    assert world.cluster.agents[agent.id].connected


def test_disconnect_of_an_unregistered_stream_is_ignored(world):
    world.core.agent_disconnected(world.link(), world.clock.now())
    assert world.outbox.drops == []


@pytest.mark.parametrize("kind", sorted(Call.Type.values()))
def test_empty_agent_call_does_not_affect_other_agents(world, kind):
    agent, other = world.agent(), world.agent()
    agent.call(type=kind)
    assert world.cluster.agents[other.id].connected


# ---- Operators -------------------------------------------------------------------------


@pytest.mark.parametrize("weight", [0.0, -1.0, math.nan, math.inf])
def test_invalid_weight_is_refused_and_changes_nothing(weight):
    world = counting()
    with pytest.raises(InvalidValue, match=r"weights\[web\]"):
        world.core.set_weight("web", weight, world.clock.now())
    assert world.cluster.weights == {}
    assert world.script.received == []


def test_weight_for_an_invalid_role_name_is_refused():
    with pytest.raises(InvalidValue, match="role"):
        counting().core.set_weight("a b", 1.0, World().clock.now())


def test_a_weight_takes_effect_with_the_next_allocation():
    world = counting()
    world.core.set_weight("web", 2.5, world.clock.now())
    assert world.cluster.weights == {"web": 2.5}
    assert world.script.received == [PolicyChanged("web", RolePolicy(weight=2.5))]
    world.settle()
    assert len(world.script.cycles) == 1


def test_offers_are_distributed_in_proportion_to_role_weights(world):
    world.core.set_weight("heavy", 10.0, world.clock.now())
    light = world.framework("light", role="light")
    heavy = world.framework("heavy", role="heavy")
    for _ in range(22):
        world.agent(resources="cpus:1;mem:100")
    world.settle()
    counts = [len(framework.offers()) for framework in (light, heavy)]
    assert counts == [2, 20]


def test_operator_teardown_removes_the_framework_and_closes_its_stream(world):
    framework = world.framework()
    world.core.teardown(framework.id, world.clock.now())
    ended = world.cluster.completed_frameworks[framework.id]
    assert ended.unregistered is not None
    assert world.outbox.closed[framework.link] == "the framework was torn down by an operator"
    with pytest.raises(NotFound, match="has already ended"):
        world.core.teardown(framework.id, world.clock.now())
    with pytest.raises(NotFound, match="unknown"):
        world.core.teardown("nobody", world.clock.now())


def test_operator_kill_is_sent_to_the_agent_with_its_policy(world):
    agent, framework = world.agent(), world.framework()
    framework.start("t1")
    agent.take()
    task = world.cluster.frameworks[framework.id].tasks["t1"]
    policy = pb.KillPolicy(grace_period=pb.DurationInfo(nanoseconds=5))
    world.core.kill_task(task, policy, world.clock.now())
    (event,) = agent.take()
    assert event.kill_task.task_id.value == "t1"
    assert event.kill_task.kill_policy == policy


# ---- Allocation ------------------------------------------------------------------------


def test_changes_within_the_allocation_window_trigger_one_allocation_cycle():
    world = counting(allocation_window_s=0.01)
    for _ in range(5):
        world.agent()
    assert world.script.cycles == []
    start = world.clock.monotonic_s
    world.advance(0.5)
    assert world.script.cycles == [pytest.approx(start + 0.01)]
    assert world.cluster.counters["allocation_cycles"] == 1


def test_an_idle_master_allocates_nothing():
    world = counting()
    world.agent()
    world.settle()
    world.advance(60)
    assert len(world.script.cycles) == 1


def test_slow_allocation_cycle_delays_the_next_in_proportion_to_its_duration():
    world = counting(allocation_window_s=0.01, allocation_load=0.2)
    readings = iter([0.0, 2.0, 10.0, 10.1])
    world.agent()
    world.clock.advance(0.01)
    world.core.tick(world.clock.now(), lambda: next(readings))
    world.agent()
    # The cycle took 2 s, so the next one may start 10 s after its start.
    assert world.core.next_deadline_s() == pytest.approx(world.clock.monotonic_s + 10)
    world.clock.advance(9.9)
    world.core.tick(world.clock.now(), lambda: next(readings))
    assert len(world.script.cycles) == 1
    world.clock.advance(0.1)
    world.core.tick(world.clock.now(), lambda: next(readings))
    assert len(world.script.cycles) == 2


def test_allocation_is_postponed_for_a_bounded_time_during_an_input_backlog():
    world = counting(allocation_window_s=0.01)
    world.agent()
    waited_s = 0.0
    while not world.script.cycles:
        due_s = world.core.next_deadline_s()
        assert due_s > world.clock.monotonic_s
        waited_s += due_s - world.clock.monotonic_s
        world.clock.advance(due_s - world.clock.monotonic_s)
        world.core.tick(world.clock.now(), behind=True)
    assert POSTPONE_S <= waited_s <= POSTPONE_S + 0.03
    # The next cycle is postponed just as long.
    world.agent()
    world.clock.advance(0.01)
    world.core.tick(world.clock.now(), behind=True)
    assert len(world.script.cycles) == 1
    world.clock.advance(0.01)
    world.core.tick(world.clock.now())
    assert len(world.script.cycles) == 2


def test_allocation_is_postponed_longer_with_many_outstanding_offers():
    world = counting(allocation_window_s=0.01)
    world.agent()
    world.cluster.offers.update({f"o{n}": None for n in range(MANY_OFFERS + 1)})
    begun_s = world.clock.monotonic_s
    while not world.script.cycles:
        world.clock.advance(world.core.next_deadline_s() - world.clock.monotonic_s)
        world.core.tick(world.clock.now(), behind=True)
    assert MAX_POSTPONE_S <= world.clock.monotonic_s - begun_s <= MAX_POSTPONE_S + 0.03


def test_offer_expiry_is_delayed_for_a_bounded_time_during_an_input_backlog():
    world = World(Options(offer_timeout_s=5.0, first_offer_timeout_s=1.0))
    world.agent()
    framework = world.framework()
    framework.offers()
    (offer,) = world.cluster.offers.values()
    while world.cluster.offers:
        deadline_s = world.core.next_deadline_s()
        assert deadline_s is not None
        world.clock.advance(deadline_s - world.clock.monotonic_s)
        world.core.tick(world.clock.now(), behind=True)
    assert 6.0 <= world.clock.monotonic_s - offer.made_s <= 6.5


def test_unanswered_offer_expires_once_the_input_backlog_clears():
    world = World(Options(offer_timeout_s=5.0, first_offer_timeout_s=1.0))
    world.agent()
    (offer,) = world.framework().offers()
    world.framework("rival")
    world.clock.advance(1)
    world.core.tick(world.clock.now(), behind=True)
    assert offer.id.value in world.cluster.offers
    world.clock.advance(STRAINED_S / 2)
    world.core.tick(world.clock.now())
    assert offer.id.value in world.cluster.offers
    world.clock.advance(STRAINED_S / 2)
    world.core.tick(world.clock.now())
    assert offer.id.value not in world.cluster.offers


def test_overloaded_master_limits_offers_but_still_offers_to_a_new_framework(monkeypatch):
    monkeypatch.setattr(master, "MANY_OFFERS", 30)
    world = World()
    for _ in range(100):
        world.agent()

    def cycle(**tick):
        world.clock.advance(POSTPONE_S)
        world.core.tick(world.clock.now(), **tick)
        return len(world.cluster.offers)

    cycle()
    world.framework("busy")
    assert [cycle(behind=True), cycle(behind=True), cycle()] == [0, 30, 30 + MIN_AGENTS]
    newcomer = world.framework("newcomer")
    assert cycle(behind=True) < cycle(behind=True) == 30 + 2 * MIN_AGENTS
    assert len(world.cluster.frameworks[newcomer.id].offers) == MIN_AGENTS
    world.clock.advance(STRAINED_S - POSTPONE_S / 2)
    world.cluster.timers = Timers()  # no offer expires
    assert cycle() == 100


def test_total_and_longest_allocation_cycle_durations_are_recorded():
    world = counting(allocation_window_s=0.01)
    readings = iter([0.0, 2.0, 10.0, 10.5])
    for _ in range(2):
        world.agent()
        world.clock.advance(60)
        world.core.tick(world.clock.now(), lambda: next(readings))
    assert world.cluster.allocation.seconds == 2.5
    assert world.cluster.allocation.longest_s == 2.0


def test_allocation_runs_at_the_wake_time_the_allocator_requests():
    world = counting()
    world.agent()
    world.settle()
    world.script.wake_s = world.clock.monotonic_s + 5
    assert world.core.next_deadline_s() == world.script.wake_s
    world.clock.advance(5)
    world.core.tick(world.clock.now())
    world.script.wake_s = None
    world.settle()
    assert len(world.script.cycles) == 2


def test_allocation_is_retried_one_second_after_the_allocator_raises():
    world = counting()
    world.agent()
    world.script.error = ZeroDivisionError("a plug-in's fault")
    world.clock.advance(0.01)
    with pytest.raises(ZeroDivisionError):
        world.core.tick(world.clock.now())
    assert world.core.next_deadline_s() == world.clock.monotonic_s + 1
    world.script.error = None
    world.advance(1)
    assert len(world.script.cycles) == 2


def test_allocator_failure_to_process_a_record_is_logged_once_per_occurrence():
    world = counting()
    world.script.failures = lambda: {"m-0000": Failure(world.failed, "RuntimeError: odd")}
    for world.failed in (1, 1, 2):
        world.cluster.request_allocation(world.clock.now())
        world.settle()
    expected = ("allocator-record-failed", {"record": "m-0000", "why": "RuntimeError: odd"})
    assert world.outbox.drops == [expected, expected]


def test_timer_that_raises_does_not_lose_other_timers():
    world = World()
    first, second = world.agent(), world.agent()
    world.cluster.timers.set(("heartbeat", "nobody"), world.clock.monotonic_s + 10)
    world.clock.advance(10)
    with pytest.raises(KeyError):
        world.core.tick(world.clock.now())
    world.clock.advance(5)
    world.core.tick(world.clock.now())
    for agent in (first, second):
        assert len(agent.take(agent_pb2.Event.PING)) == 1


# ---- When this process was stopped ----------------------------------------------------------


def stop(world, seconds):
    """Simulate SIGSTOP, then SIGCONT `seconds` later, with no input read in between."""
    world.clock.advance(seconds)
    world.core.tick(world.clock.now())


def test_a_pause_of_the_master_makes_no_agent_unreachable(world):
    agents = [world.agent() for _ in range(20)]
    world.advance(15)
    stop(world, 30)
    assert world.outbox.drops == [("late-wake-up", {"seconds": 15.0})]
    stop(world, 300)
    stop(world, 3600)
    assert all(world.cluster.agents[agent.id].connected for agent in agents)
    assert world.cluster.counters["agents_unreachable"] == 0


def test_master_pause_restarts_the_agent_reregistration_timeout(world):
    agent, framework = world.agent(), world.framework(failover_timeout=1e6)
    framework.start("t1")
    agent.disconnect()
    world.advance(74)
    stop(world, 120)
    assert world.cluster.agents[agent.id].unreachable is None
    world.advance(74)
    assert world.cluster.agents[agent.id].unreachable is None
    world.advance(2)
    assert world.cluster.agents[agent.id].unreachable is not None


def test_master_pause_resets_the_unanswered_ping_count(world):
    agent = world.agent()
    world.advance(75)
    assert world.cluster.agents[agent.id].pings_unanswered == 5
    stop(world, 30)
    world.advance(59)
    assert world.cluster.agents[agent.id].connected
    world.advance(30)
    assert world.cluster.agents[agent.id].unreachable is not None


def test_master_pause_restarts_the_offer_timeout():
    world = World(Options(first_offer_timeout_s=30.0))
    world.agent()
    framework = world.framework()
    (offer,) = framework.offers()
    world.advance(29)
    stop(world, 60)
    assert offer.id.value in world.cluster.offers
    world.advance(29)
    assert offer.id.value in world.cluster.offers
    world.advance(2)
    assert offer.id.value not in world.cluster.offers


@pytest.mark.parametrize(("timeout", "left"), [(10.0, 10.0), (80.0, 75.0), (1000.0, 925.0)])
def test_master_pause_extends_the_framework_failover_timeout(world, timeout, left):
    """Restore the time that the framework had left (the master's timers locate the start of the
    pause to within 15 s), and at least the full failover timeout or, if that is long, the agent
    timeout.
    """
    world.agent()
    framework = world.framework(failover_timeout=timeout)
    framework.disconnect()
    world.advance(min(60.0, timeout - 1))
    stop(world, timeout + 100)
    world.advance(left - 1)
    assert framework.id in world.cluster.frameworks
    world.advance(17)
    assert framework.id not in world.cluster.frameworks


def test_short_master_pause_extends_the_agent_timeout_by_the_delay(world):
    agent = world.agent()
    agent.disconnect()
    world.advance(74)
    stop(world, 3)  # 2 s past the agent's deadline
    assert world.cluster.agents[agent.id].unreachable is None
    world.advance(1.9)
    assert world.cluster.agents[agent.id].unreachable is None
    world.advance(0.2)
    assert world.cluster.agents[agent.id].unreachable is not None


def test_repeated_short_master_pauses_still_let_an_unresponsive_agent_time_out(world):
    agent = world.agent()
    pauses = 0
    while (deadline_s := world.core.next_deadline_s()) is not None:
        stop(world, deadline_s - world.clock.monotonic_s + 2)
        world.settle()
        pauses += 1
        assert pauses < 20
    assert world.cluster.agents[agent.id].unreachable is not None


def test_slightly_late_master_wake_up_is_not_reported_as_a_pause(world):
    world.agent()
    stop(world, 15.9)
    assert world.outbox.drops == []


@pytest.mark.parametrize("step_s", [3600.0, -3600.0])
def test_wall_clock_step_does_not_time_out_agents_or_frameworks(world, step_s):
    agent, framework = world.agent(), world.framework(failover_timeout=60.0)
    framework.offers()
    framework.disconnect()
    world.clock.wall_s += step_s
    world.core.tick(world.clock.now())
    world.advance(15)
    assert framework.id in world.cluster.frameworks
    assert world.cluster.agents[agent.id].connected
    assert world.outbox.drops == []


# ---- One bad record --------------------------------------------------------------------------


def test_allocator_error_on_one_framework_does_not_block_offers_to_others(world):
    class Broken(dict):
        def get(self, key, default=None):
            raise RuntimeError("a record that cannot be read")

    broken, sound = world.framework("broken"), world.framework("sound")
    world.cluster.frameworks[broken.id].constraints = Broken()
    record = world.cluster.frameworks[broken.id]
    world.cluster.publish_framework(record, world.clock.now())
    for _ in range(5):
        world.agent()
    world.settle()
    assert len(sound.offers()) == 5
    assert world.cluster.allocator.failures()[broken.id].count >= 1
    assert sched.Event.OFFERS not in [event.type for event in broken.take()]
