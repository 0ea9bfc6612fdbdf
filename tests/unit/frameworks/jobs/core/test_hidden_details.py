"""Replies leave out the jobs and roles for which the caller has no permission."""

from types import SimpleNamespace

from frameworks.jobs.core.api.submissions.submitting import time_limits
from mesos_py.security.authorization.actions import Action
from mesos_py.v1.types_pb2 import TimeLimits
from tests.kit.denials import caller_without, denying
from tests.kit.job_world.nights import Nights
from tests.kit.job_world.world import batch


def test_time_limits_are_shown_only_for_a_role_that_the_caller_may_use():
    state = SimpleNamespace(time_limits=dict.fromkeys(("a", "b"), TimeLimits(max_seconds=60)))
    caller = caller_without(Action.REGISTER_FRAMEWORKS, on=["b"])
    assert [time_limits(state, caller, role).get("maximum") for role in "ab"] == [60, None]


def test_dry_run_names_only_the_dependent_jobs_that_the_caller_may_view():
    world = Nights(batch("first"), batch("private", user="bob", after=["first"]))
    world.run_for(30)
    for hidden in ("eve", "bob"):
        world.policy.authorizer = denying(Action.VIEW_FRAMEWORKS, on=[hidden])
        reply = world.apply(batch("first", "run_s=6"), dry_run=True)
        assert ("private" in str(reply["warnings"])) == (hidden != "bob")
