"""The adaptive offer timeout, and the backoff for unresponsive frameworks."""

import pytest

from master.allocator.drf import DrfAllocator
from master.core.state.cluster import Options
from master.core.state.offer_timeout import MAX_DUTY_CYCLE, OfferTimeout
from mesos_py.allocation import FrameworkChanged
from mesos_py.model.task_states import TASK_FINISHED, TASK_RUNNING
from mesos_py.policy import RolePolicy
from mesos_py.v1 import scheduler_pb2 as sched
from tests.kit.master.core import World
from tests.kit.master.scripted import ScriptedWorld


def rescinded(framework):
    return [e for e in framework.take() if e.type == sched.Event.RESCIND]


# ---- The rule -----------------------------------------------------------------------


def test_offer_timeout_doubles_on_expiry_up_to_the_maximum():
    patience = OfferTimeout(2.0, 30.0)
    given = []
    for _ in range(6):
        given.append(patience.timeout_s)
        patience.expired(patience.timeout_s, 1.0, 0.0)
    assert given == [2, 4, 8, 16, 30, 30]


def test_simultaneous_expiries_double_the_offer_timeout_only_once():
    patience = OfferTimeout(2.0, 30.0)
    for _ in range(100):
        patience.expired(2.0, 1.0, 50.0)
    assert patience.timeout_s == 4
    assert patience.silent_until_s == pytest.approx(50 + 4 * 24)


def test_fast_responses_halve_the_offer_timeout_down_to_its_initial_value():
    patience = OfferTimeout(2.0, 30.0)
    for given in (2.0, 4.0, 8.0):
        patience.expired(given, 1.0, 0.0)
    for _ in range(100):
        patience.answered(16.0, 1.0, 0.0)
    assert patience.timeout_s == 8
    patience.answered(8.0, 1.0, 0.0)
    patience.answered(4.0, 1.0, 0.0)
    patience.answered(2.0, 0.1, 0.0)
    assert patience.timeout_s == 2


def test_offer_timeout_adapts_so_a_consistently_slow_framework_loses_only_one_offer():
    patience = OfferTimeout(2.0, 30.0)
    lost = 0
    for _ in range(50):
        given = patience.timeout_s
        if given < 3:
            patience.expired(given, 1.0, 0.0)
            lost += 1
        else:
            patience.answered(given, 3.0, 0.0)
    assert lost == 1


@pytest.mark.parametrize(
    ("first", "most", "begins", "later"),
    [(2.0, 0.5, 0.5, 0.5), (0.0, 30.0, 30.0, 30.0), (2.0, 0.0, 0.0, 0.0), (2.0, 3.0, 2.0, 3.0)],
)
def test_offer_timeout_never_exceeds_the_maximum(first, most, begins, later):
    patience = OfferTimeout(first, most)
    assert patience.timeout_s == begins
    patience.expired(begins, 1.0, 0.0)
    assert patience.timeout_s == later


def test_unresponsive_framework_holds_offers_for_a_bounded_fraction_of_the_time():
    patience = OfferTimeout(2.0, 30.0)
    now = patience.expired(2.0, 1.0, 2.0)
    assert now is not None
    began, held = 2.0, 0.0
    for _ in range(20):
        given = patience.timeout_s
        held, now = held + given, now + given
        assert held / (now - began) <= MAX_DUTY_CYCLE + 1e-9
        until = patience.expired(given, 1.0, now)
        assert until is not None
        now = until


def test_framework_that_answered_another_offer_is_not_unresponsive():
    patience = OfferTimeout(2.0, 30.0)
    patience.answered(2.0, 0.5, 10.0)
    assert patience.expired(2.0, 9.5, 11.5) is None
    assert not patience.silent
    assert patience.timeout_s == 4.0
    assert patience.expired(4.0, 11.0, 15.0) is not None
    assert patience.silent


def advance(world, seconds, *agents):
    """Advance the clock while the agents respond to pings."""
    whole, rest = divmod(seconds, 10)
    for step in [10] * int(whole) + [rest]:
        world.advance(step)
        for agent in agents:
            agent.pong()


class AlwaysWanted(DrfAllocator):
    def may_want(self, framework_id, offered, view, now_s):
        return True


def contended_world():
    """Build a world with a rival that wants every offer, but whose limit lets it have none."""
    world = World(allocator=AlwaysWanted())
    world.core.set_policy("rival", RolePolicy(limit={"cpus": 0}), world.clock.now())
    world.framework("rival", role="rival")
    return world


# ---- In the core ----------------------------------------------------------------------


def test_unresponsive_framework_gets_no_offers_until_the_backoff_ends():
    world = contended_world()
    agent = world.agent()
    framework = world.framework()
    assert len(framework.offers()) == 1
    world.advance(2.0)
    assert len(rescinded(framework)) == 1
    advance(world, 4 * 24 - 1, agent)
    assert framework.offers() == []
    world.advance(1)
    (offer,) = framework.offers()
    world.advance(3.9)
    assert rescinded(framework) == []
    world.advance(0.2)
    assert len(rescinded(framework)) == 1
    assert offer.id.value in world.cluster.ended_offers
    world.check()


def accept_late(framework, offer):
    framework.launch(offer, framework.world.task("t1"))


@pytest.mark.parametrize(
    "say",
    [
        accept_late,
        lambda framework, offer: framework.decline(offer, refuse_s=0.0),
        lambda framework, _: framework.call(type=sched.Call.REVIVE),
        lambda framework, _: framework.call(type=sched.Call.REQUEST),
        lambda framework, _: framework.subscribe(),
    ],
    ids=["accept", "decline", "revive", "request", "subscribe"],
)
def test_call_from_an_unresponsive_framework_ends_its_offer_backoff(say):
    world = contended_world()
    world.agent()
    framework = world.framework(failover_timeout=100.0)
    (offer,) = framework.offers()
    world.advance(3)
    assert framework.offers() == []
    say(framework, offer)
    assert len(framework.offers()) == 1
    assert ("silent", framework.id) not in world.cluster.timers
    world.check()


def test_status_acknowledgement_does_not_end_the_offer_backoff():
    world = contended_world()
    agent = world.agent()
    framework = world.framework()
    framework.start("t1")
    uuid = agent.report("t1", TASK_RUNNING, framework)
    framework.offers()
    world.advance(3)
    framework.acknowledge(agent, "t1", uuid)
    assert framework.offers() == []


def test_teardown_or_disconnect_cancels_the_offer_backoff_timer():
    for end in ("teardown", "disconnect"):
        world = contended_world()
        world.agent()
        framework = world.framework(failover_timeout=10.0)
        framework.offers()
        world.advance(3)
        if end == "teardown":
            framework.call(type=sched.Call.TEARDOWN)
        else:
            framework.disconnect()
        assert ("silent", framework.id) not in world.cluster.timers
        world.advance(1000)
        world.check()


def test_explain_reports_unanswered_offers_as_the_skip_reason():
    world = contended_world()
    world.agent()
    framework = world.framework()
    framework.offers()
    world.advance(3)
    now_s = world.clock.monotonic_s
    (skip,) = world.cluster.allocator.explain(framework.id, world.cluster.ledger, now_s)
    assert skip.code == "silent"
    assert "left offers unanswered" in skip.message


def test_decline_filter_survives_the_offer_backoff():
    world = contended_world()
    first = world.agent("a")
    second = world.agent("b")
    framework = world.framework()
    offers = framework.offers()
    (declined,) = [offer for offer in offers if offer.agent_id.value == first.id]
    framework.decline(declined, refuse_s=1000.0)
    advance(world, 120, first, second)
    (again,) = framework.offers()
    assert again.hostname == "b"


@pytest.mark.parametrize("leaves", [True, False])
def test_resubscribe_during_offer_backoff_clears_decline_filters(leaves):
    world = contended_world()
    first = world.agent("a")
    world.agent("b")
    framework = world.framework(failover_timeout=100.0)
    offers = framework.offers()
    framework.decline(*(o for o in offers if o.agent_id.value == first.id), refuse_s=1000.0)
    world.advance(3)
    if leaves:
        framework.disconnect()
    framework.subscribe()
    assert {offer.hostname for offer in framework.offers()} == {"a", "b"}


@pytest.mark.long
def test_unresponsive_framework_costs_a_busy_one_at_most_5_percent_of_throughput():
    """Keep 95% of the busy framework's throughput, with one agent and one-second tasks."""
    world = World()
    agent = world.agent()
    busy = world.framework("busy")
    world.framework("silent")
    done = 0
    for number in range(600):
        agent.pong()
        for offer in busy.offers():
            name = f"t{number}"
            busy.launch(offer, world.task(name, text="cpus:4;mem:4096"))
            world.advance(1)
            busy.acknowledge(agent, name, agent.report(name, TASK_FINISHED, busy))
            done += 1
            break
        else:
            world.advance(1)
    assert done >= 0.95 * 600
    world.check()


def test_offers_answered_promptly_are_never_rescinded():
    world = World()
    world.agent()
    frameworks = [world.framework(name) for name in ("a", "b")]
    for _ in range(100):
        for framework in frameworks:
            if offers := framework.offers():
                framework.decline(*offers, refuse_s=0.0)
        world.advance(0.5)
    assert world.cluster.counters["offers_rescinded"] == 0


def test_allocator_is_notified_once_of_an_unresponsive_framework():
    world = ScriptedWorld()
    world.framework("rival")
    framework = world.framework()
    for name in ("a", "b", "c"):
        world.grant(framework, world.agent(name))
    world.script.received.clear()
    world.advance(3)
    rows = [each.framework for each in world.script.received if isinstance(each, FrameworkChanged)]
    assert [(row.active, row.silent) for row in rows] == [(False, True)]


def test_zero_offer_timeout_never_rescinds_unanswered_offers():
    world = World(Options(offer_timeout_s=0.0))
    world.agent()
    framework = world.framework()
    framework.offers()
    world.advance(60)
    assert rescinded(framework) == []


def test_expired_offer_of_a_responsive_framework_counts_as_declined():
    world = contended_world()
    first, second = world.agent(), world.agent()
    framework = world.framework()
    offers = {offer.agent_id.value: offer for offer in framework.offers()}
    world.advance(1.0)
    framework.launch(offers[first.id], world.task("t1"), refuse_s=3600.0)
    world.advance(1.5)
    assert "RESCIND" in framework.kinds()
    record = world.cluster.frameworks[framework.id]
    assert not record.silent
    # The filter lasts twice the 2 s that the offer was held, or the default decline duration.
    world.advance(4.0)
    assert framework.offers() == []
    world.advance(1.5)
    assert [offer.agent_id.value for offer in framework.offers()] == [second.id]
    world.check()


# ---- Offers that no other framework wants -----------------------------------------------


@pytest.mark.parametrize("delay_s", [3, 15, 29])
def test_a_lone_framework_may_accept_its_first_offer_late(delay_s):
    world = World()
    agent = world.agent()
    framework = world.framework()
    (offer,) = framework.offers()
    advance(world, delay_s, agent)
    accept_late(framework, offer)
    assert "RUN_TASKS" in agent.orders()
    assert rescinded(framework) == []


@pytest.mark.parametrize(
    "reason", ["suppressed", "disconnected", "filter", "declined", "limit", "dedicated"]
)
def test_unanswered_offer_is_not_rescinded_if_no_other_framework_wants_it(reason):
    world = World()
    agent = world.agent("a")
    other = world.framework("other", role="other", failover_timeout=100.0)
    (first,) = other.offers()
    slow = world.framework(role="slow")
    match reason:
        case "suppressed":
            other.decline(first, refuse_s=0.0)
            other.call(type=sched.Call.SUPPRESS)
        case "disconnected":
            other.disconnect()
        case "filter" | "declined":
            other.decline(first, refuse_s=100.0 if reason == "filter" else 1.0)
        case "limit":
            world.core.set_policy("other", RolePolicy(limit={"cpus": 0}), world.clock.now())
        case "dedicated":
            world.core.set_policy("slow", RolePolicy(agents=frozenset("a")), world.clock.now())
    assert len(slow.offers()) == 1
    advance(world, 20, agent)
    assert rescinded(slow) == []


def test_offers_are_not_rescinded_when_both_frameworks_are_slow_to_respond():
    world = World()
    both = [world.framework(name) for name in "fg"]
    agents = [world.agent(), world.agent()]
    assert [len(each.offers()) for each in both] == [1, 1]
    advance(world, 20, *agents)
    assert world.cluster.counters["offers_rescinded"] == 0


@pytest.mark.parametrize("revives", [False, True])
def test_offer_held_past_its_timeout_is_rescinded_when_another_framework_wants_it(revives):
    world = World()
    world.agent()
    other = world.framework("other")
    other.decline(*other.offers(), refuse_s=100.0)
    slow = world.framework()
    world.advance(9)
    if revives:
        other.call(type=sched.Call.REVIVE)
    else:
        other = world.framework("new")
    world.advance(2)
    assert len(rescinded(slow)) == 1
    assert len(other.offers()) == 1
