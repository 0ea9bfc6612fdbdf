"""Deployment state: success, or rollback to the last good site."""

from frameworks.webfarm.core.rollout import Rollout


def test_completed_deployment_becomes_the_rollback_target():
    rollout = Rollout.first("one")
    states = [rollout.active]
    rollout.begin("two")
    states.append(rollout.active)
    rollout.done()
    states.append(rollout.active)
    assert states == [False, True, False]
    assert (rollout.site, rollout.good_site, rollout.outcome) == ("two", "two", "done")


def test_failed_deployment_rolls_back_to_the_last_good_site():
    rollout = Rollout.first("one")
    rollout.begin("two")
    rollout.begin("three")
    rollout.failed("it did not start")
    assert (rollout.site, rollout.version) == ("one", 1)
    assert (rollout.outcome, rollout.why) == ("failed", "it did not start")
    # The version number of a failed deployment is never reused: instances may still have it.
    rollout.begin("four")
    assert (rollout.version, rollout.why) == (4, "")
