"""Whose sandboxes and tasks go when the disk fills."""

import pytest

from agent.sandboxes.collector import Limits, age_limit_s
from agent.sandboxes.pressure import Holding, Ledger

ALICE, BOB, CAROL = 1, 2, 3
DAY = 86_400
RESULT = Holding(("result",), BOB, 0.0001, DAY)


def array(uid, count, size, age_s=0):
    return [Holding((str(n),), uid, size, age_s + 1 - n / count) for n in range(count)]


def aged(usage, completed, running=(), unknown=0.0):
    ledger = Ledger(completed, running, 0.01, unknown)
    return ledger.aged(usage, lambda usage, _: age_limit_s(Limits(), usage))


def relieve(needed, completed, running=(), *, may_evict=True, unknown=0.0):
    return Ledger(completed, running, 0.01, unknown).relieve(needed, 0, may_evict=may_evict)


@pytest.mark.parametrize("count", [90, 45_000])
def test_collection_takes_the_oldest_of_the_heaviest_tenant_until_there_is_room(count):
    greedy = array(ALICE, count, 0.9 / count)
    chosen = aged(0.955, [RESULT, *array(BOB, 5, 0.01, DAY), *greedy])
    assert chosen == greedy[: len(chosen)]
    assert 0.0549 < sum(each.size for each in chosen) < 0.061


def test_greedy_tenant_does_not_shorten_the_age_limit_of_a_modest_one():
    modest, greedy = array(BOB, 3, 0.01, DAY), array(ALICE, 85, 0.01)
    assert not aged(0.88, modest + greedy)
    assert not aged(0.88, modest, running=greedy)
    assert not aged(0.88, modest, unknown=0.85)
    assert aged(0.88, modest) == modest


def test_tiny_result_survives_when_removing_it_cannot_help():
    assert not aged(1.0, [RESULT])
    assert relieve(0.05, [RESULT]) == ([], [])
    assert relieve(0.05, [RESULT], array(ALICE, 1, 0.99), may_evict=False) == ([], [])


def test_spared_sandboxes_go_when_that_returns_the_agent_to_service():
    small = array(ALICE, 4, 0.002)
    assert relieve(0.003, [RESULT, *small]) == (small[:2], [])
    assert relieve(0.003, [RESULT, *small], unknown=0.5) == ([], [])


def test_eviction_takes_the_tenant_that_is_furthest_above_its_allocation():
    many = array(ALICE, 20, 0.03)
    completed = [RESULT, *array(BOB, 3, 0.02)]
    assert relieve(0.05, completed, [*array(CAROL, 1, 0.2), *many]) == ([], many[:2])


def test_large_completed_array_goes_before_any_task_is_evicted():
    completed = array(CAROL, 20, 0.02)
    assert relieve(0.03, completed, array(ALICE, 1, 0.55)) == (completed[:2], [])


@pytest.mark.parametrize(
    ("needed", "excess", "unknown"), [(0.001, 0.005, 0), (0.05, 0.02, 0), (0.05, 0.2, 0.7)]
)
def test_task_is_not_evicted_for_a_trifle_in_vain_or_on_a_guess(needed, excess, unknown):
    assert relieve(needed, [], array(BOB, 1, excess), unknown=unknown) == ([], [])


def results(uid, count, size):
    return [each._replace(is_result=True) for each in array(uid, count, size, DAY)]


def test_results_do_not_age_as_the_disk_fills():
    assert not aged(0.99, results(ALICE, 9, 0.1))


def test_shortage_takes_other_sandboxes_and_then_the_oldest_results_of_the_heaviest_user():
    heavy, other = results(ALICE, 5, 0.1), array(CAROL, 1, 0.001)
    chosen = relieve(0.15, [*results(BOB, 3, 0.1), *heavy, *other])
    assert chosen == (other + heavy[:2], [])


def test_small_old_results_stay_if_a_large_one_must_go_anyway():
    large = Holding(("large",), ALICE, 0.5, 60, is_result=True)
    assert relieve(0.05, [*results(ALICE, 3, 0.01), large]) == ([large], [])


@pytest.mark.parametrize(("stored", "is_stopped"), [(0.1, True), (0.4, False)])
def test_run_is_stopped_only_if_it_outweighs_its_users_results(stored, is_stopped):
    old, run = results(ALICE, 1, stored), [Holding(("run",), ALICE, 0.3, is_result=True)]
    assert relieve(0.05, old, run, may_evict=False) == (([], run) if is_stopped else (old, []))
