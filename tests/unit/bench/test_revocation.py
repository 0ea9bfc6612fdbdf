"""The published scenarios in virtual time, compared with their expected results."""

import pytest

from bench.revocation.scenario import EXPECTED, REACTIVE_S, WORKLOADS
from bench.revocation.simulated import Simulation, options
from master.allocator.drf import DrfAllocator

pytestmark = pytest.mark.long

CASES = [pytest.param(*key, id=f"{key[0]}: {key[1].name}") for key in EXPECTED]


def run(scenario, reading, revocation=True, greedy=True, **more):
    allocator = DrfAllocator(options(revocation=revocation))
    simulation = Simulation(allocator, needs=revocation, **more)
    return simulation.run(scenario, reading, greedy=greedy)


def mean(values):
    return sum(values) / len(values)


@pytest.mark.parametrize(("scenario", "reading"), CASES)
@pytest.mark.extended
def test_without_revocation_a_latency_sensitive_framework_waits_for_a_greedy_one(scenario, reading):
    story = run(scenario, reading, revocation=False)
    least, average, most = EXPECTED[scenario, reading].without
    latencies = story.latencies()
    assert min(latencies) == least
    assert mean(latencies) == pytest.approx(average, abs=0.15)
    assert max(latencies) == most
    assert story.killed() == []
    assert story.reactive()[0].start_s == 180


@pytest.mark.parametrize(("scenario", "reading"), CASES)
@pytest.mark.extended
def test_revocation_keeps_a_frameworks_mean_latency_within_10_percent_of_running_alone(
    scenario, reading
):
    story = run(scenario, reading)
    alone = run(scenario, reading, greedy=False).latencies()
    assert set(alone) == {REACTIVE_S}
    assert mean(story.latencies()) <= 1.1 * mean(alone)
    first = next(reading.arrivals(scenario))
    # Demand must stay unmet for the revocation delay first.
    assert story.reactive()[0].start_s == pytest.approx(first + 1.0)


@pytest.mark.parametrize(("scenario", "reading"), CASES)
def test_revocation_kills_only_enough_greedy_framework_tasks_to_meet_the_initial_demand(
    scenario, reading
):
    story = run(scenario, reading)
    expected = EXPECTED[scenario, reading]
    killed = story.killed()
    assert len(killed) == expected.kills
    assert {one.framework for one in killed} == {"greedy"}
    # The revocation delay adds one second per kill to the published figure.
    assert story.lost_s() == pytest.approx(expected.lost_s + expected.kills)
    first = next(reading.arrivals(scenario))
    last_new = first + (reading.need / reading.tasks - 1) * reading.every_s
    assert max(one.end_s for one in killed) <= last_new + 1.0


@pytest.mark.parametrize("grace_s", [0.5, 1.5])
def test_revocation_grace_period_delays_only_the_first_tasks(grace_s):
    story = run("A", WORKLOADS[0], grace_s=grace_s)
    waited = [one.start_s - one.wanted_s for one in story.reactive()]
    assert waited[:4] == pytest.approx([1.0 + grace_s] * 4)
    assert len(story.killed()) == 4
    assert mean(story.latencies()) <= 1.1 * REACTIVE_S


@pytest.mark.parametrize("response_s", [0.5, 1.0, 5.0])
@pytest.mark.parametrize(("scenario", "reading"), CASES)
@pytest.mark.extended
def test_slow_offer_responses_cause_no_extra_revocation_kills(scenario, reading, response_s):
    story = run(scenario, reading, response_s=response_s)
    assert len(story.killed()) == EXPECTED[scenario, reading].kills
    assert mean(story.latencies()) <= 1.1 * REACTIVE_S


def test_greedy_framework_keeps_its_guaranteed_slots():
    story = run("A", WORKLOADS[0])
    assert all(story.goodput("greedy", at_s) >= 4 for at_s in range(181, 1000))
    # All slots are in use, except briefly between consecutive tasks.
    used = [story.goodput("greedy", t) + story.goodput("reactive", t) for t in range(200, 1000)]
    assert mean(used) >= 7.9


@pytest.mark.extended
def test_revocation_simulation_is_deterministic():
    assert run("B", WORKLOADS[1]).runs == run("B", WORKLOADS[1]).runs
