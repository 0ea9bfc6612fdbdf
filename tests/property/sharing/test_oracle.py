"""The oracle's own parts: its shares, its detection of a faulty master, and its shrinker."""

import math
from dataclasses import replace

import pytest

from master.simulator.events import EventLoop
from tests.kit.sharing import scenario as scenarios
from tests.kit.sharing.cluster import Cluster
from tests.kit.sharing.generator import generate
from tests.kit.sharing.runner import run
from tests.kit.sharing.scenario import HOUR_S, Job, Plan, Role, Scenario, describe
from tests.kit.sharing.shares import Shares, divide
from tests.kit.sharing.shrink import shrink
from tests.kit.sharing.state import State

AGENTS = ((4, 8, 0), (4, 8, 0))


def newcomer_at(start_s):
    """Return a cluster that one user fills, and in which another user then asks for half."""
    return Scenario(AGENTS, (Job("ann", 8), Job("bob", 4, start_s=start_s)))


def cpu_shares(*jobs, **fields):
    """Return the lowest and the highest share of CPUs that each job's owner may have."""
    state = State(Scenario(AGENTS, jobs, **fields), EventLoop())
    for work in state.works:
        state.arrive(work)
    shares = Shares(state)
    return [(shares.low(x.owner)[0], shares.high(x.owner)[0]) for x in state.works]


@pytest.mark.parametrize(
    ("claims", "parts"),
    [
        ([(1, 0, 99), (1, 0, 99), (1, 0, 99)], [4, 4, 4]),
        ([(1, 0, 2), (1, 0, 99), (1, 0, 99)], [2, 5, 5]),
        ([(3, 0, 99), (1, 0, 99)], [9, 3]),
        ([(1, 8, 99), (1, 1, 99), (1, 0, 99)], [8, 2, 2]),
        ([(1, 0, 3), (1, 0, 4)], [3, 4]),
        ([(1, 12, 99), (1, 12, 99)], [6, 6]),
    ],
)
def test_division_is_weighted_max_min_fair_above_the_floors(claims, parts):
    assert divide(12, claims) == pytest.approx(parts)


def test_shares_are_exact_for_tasks_that_can_run_anywhere():
    jobs = Job("ann", 9), Job("bob", 9), Job("bob", 9), Job("cy", 9, role="b")

    assert cpu_shares(*jobs, roles=(Role("a", weight=3),)) == [(3, 3), (3, 3), (3, 3), (2, 2)]


def test_share_with_a_guarantee_ranges_from_a_floor_to_an_addition_but_is_exact_under_a_plan():
    jobs, roles = (Job("ann", 9), Job("bob", 9, role="b")), (Role("a", guarantee=(2, 4, 0)),)

    assert cpu_shares(*jobs, roles=roles) == [(4, 5), (3, 4)]
    assert cpu_shares(*jobs, roles=roles, plan=Plan()) == [(5, 5), (3, 3)]


def test_users_pinned_to_one_agent_are_owed_only_their_parts_of_it():
    assert cpu_shares(Job("ann", 9, hosts=(0,)), Job("bob", 9, hosts=(0,)))[0][0] == 2


@pytest.mark.parametrize(("start_s", "cause"), [(10, "cheap"), (HOUR_S, "waited")])
def test_oracle_accepts_kills_that_give_a_new_user_a_share(start_s, cause):
    result = run(newcomer_at(start_s))

    assert not result.violation, result.report()
    assert result.reached[f"cause: fair share, {cause}"] == 4


@pytest.mark.parametrize(
    ("start_s", "options", "rule"),
    [
        (10, {"victims": "off"}, "share-starts"),
        (HOUR_S, {"fair_share_wait_s": 1e9}, "share-starts"),
        (HOUR_S, {"fair_share_wait_s": HOUR_S}, "kill-has-cause"),
        (HOUR_S, {"short_share": 0.5}, "nothing-idles"),
    ],
)
def test_oracle_reports_a_master_whose_flags_break_a_rule(start_s, options, rule):
    assert run(newcomer_at(start_s), **options).violation.rule == rule


def test_shrinker_keeps_only_what_a_wait_without_explanation_needs(monkeypatch):
    monkeypatch.setattr(Cluster, "explain", lambda *_: [])
    result = run(replace(newcomer_at(HOUR_S), roles=(Role("a", weight=2),)))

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
