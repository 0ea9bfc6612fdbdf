"""When a job competes for offers and when it backs off."""

import pytest

from frameworks.common.gang import GangRequest
from frameworks.mpi.core.contention import (
    CONTEND_S,
    MAX_DOUBLINGS,
    ContentionBackoff,
    Transition,
)
from mesos_py import Resources

ASK = GangRequest(4, Resources.of(cpus=1))
ENOUGH = Resources.of(cpus=4)
HALF = Resources.of(cpus=2)


def test_mpi_job_with_a_sufficient_share_keeps_competing_for_offers():
    contest = ContentionBackoff(ASK, beyond_guarantee=False)
    assert [contest.poll(ENOUGH, float(now_s), 0.5) for now_s in range(100)] == [None] * 100
    assert (contest.contending, contest.shortfall(ENOUGH)) == (True, "")


def test_mpi_job_with_half_the_needed_share_alternately_backs_off_and_competes():
    contest = ContentionBackoff(ASK, beyond_guarantee=False)
    assert "needs 4 cpus in all" in contest.shortfall(HALF)
    assert "guaranteed nothing" in contest.shortfall(Resources())
    turns = []
    for tick in range(200):
        turn = contest.poll(HALF, tick / 10, 0.5)
        if turn is not None:
            turns.append((tick / 10, turn))
        assert contest.contending == (not turns or turns[-1][1] is Transition.CONTEND)
    assert turns[0][0] == pytest.approx(CONTEND_S * 1.5, abs=0.2)
    assert {turn for _, turn in turns[::2]} == {Transition.WITHDRAW}
    assert {turn for _, turn in turns[1::2]} == {Transition.CONTEND}


def test_mpi_job_allowed_to_exceed_its_guarantee_does_not_back_off_for_lack_of_share():
    contest = ContentionBackoff(ASK, beyond_guarantee=True)
    assert contest.poll(Resources(), 1000.0, 0.5) is None
    assert contest.shortfall(Resources()) == ""


def test_offer_contention_backoff_doubles_up_to_a_limit():
    contest = ContentionBackoff(ASK, beyond_guarantee=True)
    pauses, now_s = [], 0.0
    for _ in range(MAX_DOUBLINGS + 2):
        contest.back_off(now_s, 1.0, 0.5)
        assert not contest.contending
        began_s = now_s
        while contest.poll(ENOUGH, now_s, 0.0) is not Transition.CONTEND:
            now_s += 0.125
        pauses.append(now_s - began_s)
    assert pauses == [1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 32.0]


def test_resumed_mpi_job_ends_its_backoff_and_competes_for_offers_again():
    contest = ContentionBackoff(ASK, beyond_guarantee=True)
    contest.back_off(0.0, 100.0, 0.5)
    contest.resume()
    assert (contest.contending, contest.poll(ENOUGH, 1000.0, 0.5)) == (True, None)


@pytest.mark.parametrize(("reserved", "share"), [(ENOUGH, Resources()), (HALF, HALF)])
def test_reservations_count_towards_the_mpi_jobs_share(reserved, share):
    contest = ContentionBackoff(ASK, beyond_guarantee=False)
    contest.reserved = reserved
    assert contest.shortfall(share) == ""
