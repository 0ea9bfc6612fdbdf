"""The agents that retries avoid."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_py import Avoidance, CellView, Offer, Resources, agent_sizes, match_offers
from mesos_py.cell.view import CellAgent
from mesos_py.scheduler.avoidance import FIRST_WAIT_S, UNKNOWN_WAIT_S, describe_avoided
from mesos_py.v1.types_pb2 import AgentInfo


def failed_on(own, others=""):
    avoidance = Avoidance()
    for task, agents in (("task", own), ("other", others)):
        for agent in agents:
            avoidance.failed(task, agent, 0.0)
    return avoidance


@pytest.mark.parametrize(
    ("own", "others", "suitable", "avoided"),
    [
        ("", "a", "ab", ""),
        ("a", "", "ab", "a"),
        ("a", "", "a", ""),
        ("a", "b", "abc", "ab"),
        ("a", "b", "ab", "a"),
        ("ab", "", "ab", ""),
        ("aba", "", "ab", "a"),
    ],
)
def test_retry_uses_the_agents_with_the_fewest_failures(own, others, suitable, avoided):
    assert failed_on(own, others).avoided("task", 0, set(suitable)) == set(avoided)


@given(st.text("abcd"), st.text("abcd"), st.text("abcd"), st.text("abcd", min_size=1))
def test_retry_never_avoids_every_suitable_agent(own, others, cleared, suitable):
    avoidance = failed_on(own, others)
    for agent in cleared:
        avoidance.succeeded("other", agent)
    assert set(suitable) - avoidance.avoided("task", 0, set(suitable))


def test_success_clears_an_agent_only_for_tasks_that_did_not_fail_there():
    avoidance = failed_on("a", "b")
    for agent in "ab":
        avoidance.succeeded("third", agent)
    assert avoidance.avoided("task", 0, set("abc")) == {"a"}


def test_wait_runs_out_and_then_doubles():
    avoidance, both = failed_on("a"), set("ab")
    assert not avoidance.avoided("task", FIRST_WAIT_S, both)
    avoidance.failed("task", "a", FIRST_WAIT_S)
    assert avoidance.avoided("task", 3 * FIRST_WAIT_S - 1, both)
    assert not avoidance.avoided("task", 3 * FIRST_WAIT_S, both)


def test_wait_continues_only_while_the_job_occupies_a_better_agent():
    avoidance, both = failed_on("a"), set("ab")
    assert avoidance.avoided("task", 1e6, both, ["b"])
    assert avoidance.avoided("task", 1e6 + 1, both)
    assert not avoidance.avoided("task", 2e6, both, ["a", "drained"])


def test_wait_is_short_if_the_agents_are_unknown():
    assert failed_on("a").avoided("task", 0, None) == {"a"}
    assert not failed_on("a").avoided("task", UNKNOWN_WAIT_S, None)


def test_agent_sizes_include_busy_agents_but_not_closed_ones_or_foreign_reservations():
    total = Resources.parse_reserved("cpus:1;cpus(web):2;cpus(ads):4")
    busy = CellAgent("busy", AgentInfo(), total, ("web",), "", None, Resources(), 0)
    agents = busy, busy._replace(id="x", roles=()), busy._replace(id="y", inactive="draining")
    assert agent_sizes(CellView({a.id: a for a in agents})) == {"busy": Resources.of(cpus=3)}


def test_wait_reason_lists_at_most_three_hosts():
    assert "a, b, c and 2 more," in describe_avoided("edcbaa")


def test_match_offers_passes_over_an_item_that_avoids_the_agent():
    size, avoidance = Resources.of(cpus=1), failed_on("a")
    offer = Offer(agent_id={"value": "a"}, resources=size.to_proto())
    found = match_offers(
        [offer], ["task", "new"], lambda _: size, avoid=lambda key: avoidance.avoided(key, 0, None)
    )
    assert found == ([(offer, ["new"])], ["task"])
