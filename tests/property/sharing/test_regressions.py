"""Check scenarios in which the master has broken the sharing promise before."""

import pytest

from master.simulator.events import EventLoop
from tests.kit.sharing import report
from tests.kit.sharing.books import Books
from tests.kit.sharing.cluster import Cluster
from tests.kit.sharing.generator import generate
from tests.kit.sharing.runner import run, set_up
from tests.kit.sharing.scenario import Agent, Framework, Job, Plan, Policy, Scenario

SEEDS = {
    "share-is-max-min-by-demand": 5307,
    "own-shares-come-before-role-shares": 999,
    "leftover-memory-uses-no-share": 4886,
    "hold-on-a-drained-agent-ends": 5177,
    "hold-is-not-offered-in-fragments": 5091,
    "holds-on-one-agent-are-charged-once": 5186,
    "passing-a-hold-spares-revoked-resources": 1136,
    "revocation-shrinks-with-its-hold": 6899,
    "revocation-ends-without-headroom": 2037,
    "cancelled-revocation-frees-nothing": 7703,
    "running-members-count-against-per-agent": 5730,
    "reservation-combines-with-free-cpus": 5244,
    "limit-holds-across-a-failover": 6594,
    "passed-hold-becomes-a-turn": 5276,
    "old-scheduler-is-not-revoked-repeatedly": 9408,
    "mutual-revocation-ends": 6965,
    "revoked-gang-pauses": 7230,
    "plan-rounds-do-not-alternate": 3274,
    "plan-transactions-do-not-deadlock": 8500,
    "plan-siblings-settle": 2242,
    "plan-spares-redundant-victims": 3346,
    "plan-offers-gpus-beside-a-reservation": 2089,
    "plan-offers-every-agent": 5464,
    "plan-ignores-reserved-leftovers": 148,
}


@pytest.mark.parametrize("seed", SEEDS.values(), ids=SEEDS)
def test_regression_scenario_passes_all_fairness_checks(seed):
    result = run(generate(seed))

    assert not result.failures, report.details(result)


def test_zero_weight_role_cannot_take_resources_held_for_a_gang():
    def framework(role, count, start_s, keep_s=0.0, **job):
        jobs = (Job((1, 1, 0), count, start_s, **job),)
        return Framework(role, role, "offers", jobs, keep_s=keep_s)

    frameworks = (
        framework("batch", 6, 0, run_s=(25,), limit_s=28),
        framework("big", 10, 3, keep_s=1.5, gang=True),
        framework("long", 3, 10),
    )
    policies = (
        Policy("big", borrow=True),
        Policy("batch", guarantee=(6, 12, 0), lend=True),
        Policy("long", weight=0),
    )
    agents = tuple(Agent(f"h{number}", (4, 8, 0), "r1") for number in range(3))
    scenario = Scenario(0, "plan", 30, agents, frameworks, policies, plan=Plan("cpus:1", 5, 30))

    books = Books(scenario, loop := EventLoop())
    cluster = Cluster(books, loop)
    set_up(cluster, scenario)
    cluster.run_for(26)

    assert [work.running for work in books.works] == [0, 10, 2]
