"""When a job competes for offers and when it backs off."""

from frameworks.mpi.core.contention import MAX_DOUBLINGS, ContentionBackoff


def test_mpi_job_without_a_collision_keeps_competing_for_offers():
    contest = ContentionBackoff()
    assert (contest.poll(1000.0), contest.contending) == (False, True)


def test_offer_contention_backoff_doubles_up_to_a_limit():
    contest = ContentionBackoff()
    pauses, now_s = [], 0.0
    for _ in range(MAX_DOUBLINGS + 2):
        contest.back_off(now_s, 1.0, 0.5)
        assert not contest.contending
        began_s = now_s
        while not contest.poll(now_s):
            now_s += 0.125
        pauses.append(now_s - began_s)
    assert pauses == [1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 32.0]


def test_resumed_mpi_job_ends_its_backoff_and_competes_for_offers_again():
    contest = ContentionBackoff()
    contest.back_off(0.0, 100.0, 0.5)
    contest.resume()
    assert (contest.contending, contest.poll(1000.0)) == (True, False)
