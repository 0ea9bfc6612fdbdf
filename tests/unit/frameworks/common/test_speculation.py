import math

from frameworks.common.speculation import (
    AttemptProgress,
    max_speculative,
    quantile,
    slow_agents,
    stragglers,
)


def test_stragglers_are_ordered_by_longest_remaining_time():
    paces = [
        AttemptProgress(0, 0.5, 10.0),
        AttemptProgress(1, 0.1, 10.0),
        AttemptProgress(2, 0.05, 10.0),
    ]
    assert stragglers(paces, [8.0] * 9, after_s=5.0) == [2, 1, 0]


def test_nearly_finished_attempt_is_not_a_straggler():
    # 90% done after 30 s: 3.3 s remain, and a new attempt would take 10 s.
    assert stragglers([AttemptProgress(0, 0.9, 30.0)], [10.0] * 9, after_s=5.0) == []


def test_attempt_as_fast_as_the_finished_ones_is_not_a_straggler():
    paces = [AttemptProgress(n, 0.2, 5.0) for n in range(3)] + [AttemptProgress(3, 0.01, 5.0)]
    assert stragglers(paces, [4.0], after_s=5.0) == [3, 0, 1, 2]
    assert stragglers(paces[:3], [25.0] * 9, after_s=5.0) == []


def test_attempt_without_progress_is_a_straggler_at_twice_the_usual_time():
    assert stragglers([AttemptProgress(0, 0.0, 15.0, 15.0)], [10.0] * 3, after_s=5.0) == []
    assert stragglers([AttemptProgress(0, 0.0, 20.0, 20.0)], [10.0] * 3, after_s=5.0) == [0]


def test_stalled_attempt_becomes_a_straggler_within_twice_the_usual_task_duration():
    """Cover stalls after reading all input at once, at the last line and halfway."""
    for stopped_s, progress, at_s in ((1, 0.9, 20), (9.9, 0.99, 20), (9.9, 1, 20), (5, 0.5, 11)):
        found = [
            now_s
            for now_s in range(1, 100)
            if stragglers(
                [AttemptProgress(0, progress, now_s, now_s - stopped_s)], [10.0] * 3, after_s=5.0
            )
        ]
        assert min(found) == at_s, (stopped_s, progress)


def test_long_attempt_is_not_stuck_while_it_makes_progress():
    # At this rate it finishes in 4.4 s, and a new attempt takes 10 s.
    assert stragglers([AttemptProgress(0, 0.9, 40.0, 9.0)], [10.0] * 3, after_s=5.0) == []
    # It counts as stuck once it has stalled for as long as other attempts take in total.
    assert stragglers([AttemptProgress(0, 0.9, 41.0, 10.0)], [10.0] * 3, after_s=5.0) == [0]


def test_short_attempt_is_stuck_only_after_stalling_for_the_minimum_time():
    assert stragglers([AttemptProgress(0, 0.9, 4.9, 4.8)], [1.0] * 3, after_s=5.0) == []
    assert stragglers([AttemptProgress(0, 0.9, 5.1, 4.9)], [1.0] * 3, after_s=5.0) == []
    assert stragglers([AttemptProgress(0, 0.9, 5.2, 5.0)], [1.0] * 3, after_s=5.0) == [0]


def test_straggler_list_puts_the_longest_stalled_attempts_before_merely_slow_ones():
    paces = [
        AttemptProgress(0, 0.01, 30.0),
        AttemptProgress(1, 0.5, 30.0, 15.0),
        AttemptProgress(2, 0.9, 30.0, 20.0),
    ]
    assert stragglers(paces, [10.0] * 9, after_s=5.0) == [2, 1, 0]


def test_no_stragglers_are_found_before_any_attempt_has_finished():
    assert stragglers([AttemptProgress(0, 0.0, 1000.0)], [], after_s=5.0) == []


def test_attempt_younger_than_the_minimum_time_is_not_a_straggler():
    assert stragglers([AttemptProgress(0, 0.01, 4.9)], [1.0] * 3, after_s=5.0) == []


def test_attempts_remaining_time_is_extrapolated_from_progress():
    assert AttemptProgress(0, 0.25, 10.0).left_s == 30.0
    assert AttemptProgress(0, 0.0, 10.0).left_s == math.inf


def test_speculative_attempts_are_capped_but_one_is_always_allowed():
    assert [max_speculative(n, 0.1) for n in (0, 1, 19, 20, 100)] == [1, 1, 1, 2, 10]


def test_slow_agents_are_detected_relative_to_other_agents():
    finished = [("a", 10.0), ("b", 11.0), ("c", 50.0), ("c", 40.0)]
    assert slow_agents(finished) == {"c"}
    assert slow_agents([("c", 50.0)]) == set()


def test_quantile_returns_the_element_at_the_given_rank():
    assert [quantile([3.0, 1.0, 2.0, 4.0], share) for share in (0, 0.25, 0.5, 1)] == [1, 2, 3, 4]
