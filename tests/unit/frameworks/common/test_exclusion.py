from frameworks.common.exclusion import ExclusionList


def test_agent_is_excluded_temporarily_after_reaching_the_failure_limit():
    blame = ExclusionList(limit=2, window_s=60.0)
    assert not blame.failed("a", 0.0)
    assert not blame
    assert blame.failed("a", 10.0)
    assert blame.excluded("a", 69.9)
    assert not blame.excluded("b", 10.0)
    assert blame.until_s("a") == 70.0
    assert not blame.expire(69.9)
    assert blame.expire(70.0)
    assert not blame.excluded("a", 70.0)
    assert blame.agents() == set()


def test_failures_outside_the_window_do_not_count_toward_exclusion():
    blame = ExclusionList(limit=2, window_s=60.0)
    blame.failed("a", 0.0)
    assert not blame.failed("a", 61.0)
    assert blame.failures("a") == 2
    assert blame.failed("a", 62.0)


def test_failure_count_resets_when_an_exclusion_expires():
    blame = ExclusionList(limit=2, window_s=60.0)
    blame.failed("a", 0.0)
    blame.failed("a", 1.0)
    blame.expire(61.0)
    assert not blame.failed("a", 61.0)


def test_agent_exclusions_can_be_lifted():
    blame = ExclusionList(limit=1, window_s=60.0)
    blame.failed("a", 0.0)
    blame.failed("b", 0.0)
    blame.lift(["a", "unknown"])
    assert not blame.excluded("a", 1.0)
    assert blame.excluded("b", 1.0)


def test_near_simultaneous_failures_count_once_toward_agent_exclusion():
    """Model a worker that dies with all its attempts, which its agent reports one by one."""
    blame = ExclusionList(limit=2, window_s=60.0)
    for number in range(16):
        assert not blame.failed("a", 1.0 + number / 100)
    assert blame.failures("a") == 1
    assert blame.failed("a", 2.0)
