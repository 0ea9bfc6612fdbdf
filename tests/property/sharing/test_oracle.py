"""The oracle's own parts: its shares, its detection of a faulty master, and its shrinker."""

import math

import pytest

from tests.kit.sharing import scenario as scenarios
from tests.kit.sharing.checks.usage import divide
from tests.kit.sharing.cluster import Cluster
from tests.kit.sharing.generator import generate
from tests.kit.sharing.runner import run
from tests.kit.sharing.scenario import HOUR_S, Job, Role, Scenario, describe
from tests.kit.sharing.shrink import shrink

AGENTS = ((4, 8, 0), (4, 8, 0))


def newcomer(*, preemptible=False, **fields):
    """Return a cluster that one user fills, and in which another user later asks for half."""
    jobs = Job("ann", 8, preemptible=preemptible), Job("bob", 4, start_s=HOUR_S)
    return Scenario(AGENTS, jobs, **fields)


@pytest.mark.parametrize(
    ("claims", "parts"),
    [
        ([(1, 0, 99), (1, 0, 99), (1, 0, 99)], [4, 4, 4]),
        ([(1, 0, 2), (1, 0, 99), (1, 0, 99)], [2, 5, 5]),
        ([(3, 0, 99), (1, 0, 99)], [9, 3]),
        ([(1, 8, 99), (1, 1, 99), (1, 0, 99)], [8, 2, 2]),
        ([(1, 0, 3), (1, 0, 4)], [3, 4]),
    ],
)
def test_division_is_weighted_max_min_fair_above_the_floors(claims, parts):
    assert divide(12, claims) == pytest.approx(parts)


@pytest.mark.parametrize(
    ("scenario", "cause"),
    [
        (newcomer(preemptible=True), "fair share"),
        (newcomer(fair_share_wait_s=HOUR_S), "fair-share wait"),
    ],
)
def test_oracle_accepts_kills_that_give_a_new_user_a_share(scenario, cause):
    result = run(scenario)

    assert not result.violation, result.report()
    assert result.reached[f"cause: {cause}"] == 4


@pytest.mark.parametrize(
    ("scenario", "options", "rule"),
    [
        (newcomer(preemptible=True), {"victims": "off"}, "preemptible-work-yields"),
        (newcomer(), {"fair_share_wait_s": HOUR_S}, "kill-has-cause"),
        (newcomer(fair_share_wait_s=HOUR_S), {"fair_share_wait_s": 60}, "kill-has-cause"),
        (newcomer(), {"short_share": 0.5}, "nothing-idles"),
    ],
)
def test_oracle_reports_a_master_whose_flags_break_a_rule(scenario, options, rule):
    assert run(scenario, **options).violation.rule == rule


def test_shrinker_keeps_only_what_a_wait_without_explanation_needs(monkeypatch):
    monkeypatch.setattr(Cluster, "explain", lambda *_: [])
    result = run(newcomer(roles=(Role("a", weight=2),)))

    small = shrink(result)

    assert small.violation.rule == "wait-is-explained"
    assert (len(small.scenario.agents), small.scenario.roles) == (1, ())
    assert sum(job.count for job in small.scenario.jobs) == 5


def test_same_seed_gives_the_same_timeline():
    assert run(generate(1)).timeline == run(generate(1)).timeline


def test_printed_scenario_is_python_source_for_the_same_scenario():
    for seed in range(50):
        source = describe(generate(seed))

        assert eval(source, vars(scenarios) | {"inf": math.inf}) == generate(seed)
