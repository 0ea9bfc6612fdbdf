"""The oracle's arithmetic, and detection of a faulty master by each of its checks."""

import math
from dataclasses import replace

import pytest

from tests.kit.sharing import report
from tests.kit.sharing.cluster import Cluster
from tests.kit.sharing.generator import generate
from tests.kit.sharing.runner import run
from tests.kit.sharing.scenario import Agent, Framework, Job, Policy, Scenario
from tests.kit.sharing.schedulers.base import ModelScheduler
from tests.kit.sharing.shares import max_min
from tests.kit.sharing.shrink import shrink

AGENTS = (Agent("h0", (4, 8, 0), "r1"), Agent("h1", (4, 8, 0), "r2"))
FILLER = Framework("filler", "a", "offers", (Job((1, 1, 0), 8),))


def newcomer_scenario(**job):
    """Return a full cluster in which another role asks for its half."""
    newcomer = Framework("newcomer", "b", "offers", (Job((1, 1, 0), 4, start_s=5, **job),))
    return Scenario(0, "drf", 60, AGENTS, (FILLER, newcomer))


@pytest.mark.parametrize(
    ("weight", "rivals", "share"),
    [
        (1, [], 12),
        (1, [(1, math.inf), (1, math.inf)], 4),
        (1, [(1, 2), (1, math.inf)], 5),
        (3, [(1, 12)], 9),
        (1, [(2, 4), (1, 5)], 4),
    ],
)
def test_max_min_fairness_gives_unused_shares_to_competitors_with_unmet_demand(
    weight, rivals, share
):
    assert max_min(12, weight, rivals) == share


def test_fairness_checker_accepts_preemption_that_gives_a_new_framework_its_share():
    result = run(newcomer_scenario())

    assert not result.failures, report.details(result)
    assert result.applied["2 kill"] == 4


def test_fairness_checker_reports_starvation_when_revocation_is_off():
    assert "1 starved-fair-share" in run(newcomer_scenario(), victims="off").failures


def test_fairness_checker_reports_preemption_on_behalf_of_unplaceable_tasks(monkeypatch):
    request = ModelScheduler._request

    def without_hosts(*args):
        message = request(*args)
        message.ClearField("hosts")
        return message

    monkeypatch.setattr(ModelScheduler, "_request", without_hosts)

    assert "2 kill-for-nobody" in run(newcomer_scenario(hosts=("typo",))).failures


def test_fairness_checker_reports_resources_left_idle_despite_demand():
    scenario = Scenario(0, "drf", 60, AGENTS, (replace(FILLER, kind="old"),))

    assert "3 idle" in run(scenario, short_share=0.5).failures


def test_fairness_checker_reports_explain_output_that_wrongly_cites_a_role_limit(monkeypatch):
    monkeypatch.setattr(Cluster, "explain", lambda *_: ["role 'a' is at its limit (limit)"])
    greedy = replace(FILLER, jobs=(Job((1, 1, 0), 9),))

    assert "4 false-limit" in run(Scenario(0, "drf", 60, AGENTS, (greedy,))).failures


def test_scenario_shrinking_drops_frameworks_and_policies_unrelated_to_the_failure(monkeypatch):
    monkeypatch.setattr(Cluster, "explain", lambda *_: [])
    scenario = replace(newcomer_scenario(), policies=(Policy("a", weight=2),))

    small = shrink(scenario, "4 no-cause")

    assert (len(small.frameworks), small.policies) == (1, ())


def test_same_seed_produces_the_same_fairness_scenario_timeline():
    assert run(generate(1)).timeline == run(generate(1)).timeline
