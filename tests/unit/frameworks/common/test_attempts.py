from frameworks.common.attempts import Attempts


def test_new_task_attempt_is_numbered_after_the_highest_known_attempt():
    attempts = Attempts()
    assert attempts.begin("a") == 0
    attempts.seen(4, "b")
    assert attempts.begin("c") == 5
    assert attempts.running == {0: "a", 4: "b", 5: "c"}


def test_only_failed_attempts_count_as_failures_and_record_their_agent():
    attempts = Attempts()
    for how in ("lost", "preempted", "killed", None):
        attempts.ended(attempts.begin("a"), how)
    assert (attempts.failures, attempts.failed_on) == (0, frozenset())
    attempts.ended(attempts.begin("a"), "failed")
    assert (attempts.failures, sorted(attempts.failed_on)) == (1, ["a"])
    attempts.ended(attempts.begin("b"), "failed", counts=False)
    assert (attempts.failures, sorted(attempts.failed_on)) == (1, ["a", "b"])


def test_duplicate_or_unknown_attempt_end_is_not_counted():
    attempts = Attempts()
    number = attempts.begin("a")
    attempts.ended(number, "failed")
    attempts.ended(number, "failed")
    attempts.ended(99, "failed")
    assert attempts.failures == 1
