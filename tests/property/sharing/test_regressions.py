"""Shrunk scenarios in which the master has broken a rule before."""

from math import inf

import pytest

from tests.kit.sharing.generator import generate
from tests.kit.sharing.runner import run
from tests.kit.sharing.scenario import Job, Role, Scenario

SMALL, MEDIUM, LARGE = (1, 2, 0), (2, 4, 0), (4, 8, 0)


def stream(user, count, *run_s, **fields):
    return Job(user, count, MEDIUM, run_s=run_s, repeats=True, **fields)


SCENARIOS = {
    "single-task-keeps-its-booking": Scenario(
        (MEDIUM, MEDIUM),
        (
            Job("ann", 1),
            Job("bob", 1, MEDIUM, start_s=2031, run_s=(2287,), limit_s=4574),
            Job("ann", 1, MEDIUM, start_s=2211),
            Job("bob", 1, MEDIUM, start_s=2687),
        ),
    ),
    "only-waiting-need-books": Scenario(
        (LARGE, LARGE),
        (
            stream("ann", 5, 9688, limit_s=10801),
            Job("eve", 7, start_s=8, run_s=(11634,), gang=True),
        ),
        length_s=3600,
    ),
    "claimant-with-victims-leaves-booked-resources-alone": Scenario(
        (LARGE, MEDIUM, LARGE),
        (
            Job("bob", 2, MEDIUM),
            Job("bob", 1, MEDIUM, run_s=(48544,), limit_s=48545),
            Job("ann", 3, MEDIUM, start_s=1383, gang=True),
            Job("cy", 1, start_s=1554),
        ),
    ),
    "gang-behind-its-owners-tasks-keeps-its-booking": Scenario(
        (LARGE, MEDIUM),
        (
            Job("ann", 2, MEDIUM, role="b", run_s=(5380,), limit_s=10760),
            Job("ann", 3, MEDIUM, role="b", gang=True),
            Job("cy", 1, MEDIUM, start_s=2600),
        ),
    ),
    "backlog-does-not-take-a-ready-booking": Scenario(
        (LARGE, LARGE),
        (
            stream("ann", 3, 8810),
            stream("bob", 3, 8706),
            Job("eve", 1, start_s=6624, run_s=(7910,), scheduler="jobs"),
        ),
        length_s=3600,
    ),
    "second-booking-does-not-take-the-first-ones-agent": Scenario(
        (MEDIUM, LARGE),
        (stream("bob", 4, 9489, 10484, 10009), Job("eve", 1, LARGE, start_s=11503, run_s=(10295,))),
        length_s=3600,
    ),
    "task-larger-than-its-share-finishes-beside-a-backlog": Scenario(
        (LARGE,),
        (stream("ann", 2, 10504, role="b"), Job("eve", 1, LARGE, run_s=(12255,))),
        (Role("b", weight=3),),
        length_s=3600,
    ),
    "user-in-a-busy-role-gets-a-booking": Scenario(
        (MEDIUM, LARGE),
        (
            stream("ann", 5, 8428, 9810, 8936, role="b"),
            stream("bob", 5, 10100, 7670, 9588, start_s=9),
            Job("eve", 1, LARGE, start_s=11, run_s=(8776,)),
        ),
        (Role("b", weight=2),),
        length_s=3600,
    ),
    "engines-with-a-whole-task-to-spare-lose-first": Scenario(
        (LARGE, LARGE),
        (
            Job("cy", 9, preemptible=True),
            Job("bob", 9, start_s=63, preemptible=True),
            Job("ann", 9, start_s=176, preemptible=True),
        ),
        steady=True,
    ),
    "batch-work-that-has-waited-does-not-overtake-its-users-service": Scenario(
        (LARGE, LARGE),
        (
            Job("bob", 2, LARGE),
            Job("ann", 2, MEDIUM, role="c", start_s=1161),
            Job("ann", 1, role="c", start_s=1184, min_ready=1),
        ),
    ),
    "gang-finds-the-large-victim-that-small-ones-would-rule-out": Scenario(
        (LARGE, MEDIUM),
        (
            Job("cy", 2, role="c"),
            Job("cy", 3, role="c", gang=True),
            Job("eve", 3, role="b", start_s=21, gang=True),
        ),
        (Role("a", guarantee=SMALL), Role("b", weight=3)),
    ),
    "parent-cannot-preempt-on-its-subroles-guarantee": Scenario(
        (LARGE, LARGE),
        (Job("ann", 3), Job("eve", 2, role="b", start_s=27855)),
        (Role("b/x", guarantee=LARGE),),
    ),
    "one-users-engines-share": Scenario(
        (LARGE,), (Job("cy", 4, preemptible=True), Job("cy", 1, start_s=15, preemptible=True))
    ),
    "kill-under-a-limit-is-used": Scenario(
        ((8, 16, 0), LARGE),
        (Job("bob", 3), Job("ann", 5, start_s=49), Job("bob", 2, (2, 1, 0), start_s=27)),
        (Role("a", limit=(11, inf, inf)),),
    ),
    "gang-beyond-its-share-does-not-make-the-master-poll": Scenario(
        (LARGE, LARGE),
        (
            Job("ann", 2, LARGE, preemptible=True),
            Job("bob", 2, LARGE, start_s=100, gang=True, priority=1),
        ),
    ),
    "job-that-guarantees-leave-no-room-does-not-poll": Scenario(
        (LARGE,),
        (Job("bob", 2, MEDIUM, role="b", gang=True, scheduler="jobs"),),
        (Role("a", guarantee=SMALL),),
    ),
}


@pytest.mark.parametrize("scenario", SCENARIOS.values(), ids=SCENARIOS)
def test_scenario_breaks_no_rule(scenario):
    result = run(scenario)

    assert not result.violation, result.report()


# Generated scenarios that reach a rare case and are too large to write out.
SEEDS = {
    "gang-search-spares-a-large-victim": 1522,
    "ending-task-counts-before-own-work": 1697,
    "ending-tasks-on-every-agent-spare-a-gang": 3371,
    "limit-is-free-only-when-the-victim-has-exited": 101032,
    "preempted-job-does-not-take-its-place-back": 202757,
    "plan-limit-scales-the-demand": 2253,
    "owner-at-a-rounded-target-is-no-victim": 2245,
    "ended-task-no-longer-covers-its-need": 2425,
    "impossible-need-does-not-unbind-a-booking": 2758,
    "backfill-is-not-left-to-the-offers": 3031,
    "victim-on-another-agent-makes-headroom": 3034,
    "idle-guarantee-of-a-subrole-counts-as-held": 3144,
}


@pytest.mark.parametrize("seed", SEEDS.values(), ids=SEEDS)
def test_generated_scenario_breaks_no_rule(seed):
    result = run(generate(seed))

    assert not result.violation, result.report()
