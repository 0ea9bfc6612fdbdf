"""An owner cannot release or sidestep an operator's hold."""

import pytest

from mesos_py.errors import Forbidden
from tests.kit.job_world.submissions import SubmissionWorld
from tests.kit.job_world.world import batch
from tests.unit.frameworks.jobs.core.test_owners import with_tenants


@pytest.fixture
def world():
    """A cluster in which `admin` holds submission 1 of `ann`, who sends the next requests."""
    world = with_tenants(SubmissionWorld(1))
    world.principal = "ann"
    world.submit(body={"hold": True, "job_name": "work"})
    world.principal = "admin"
    world.act(1, "hold")
    world.principal = "ann"
    return world


@pytest.mark.parametrize(("action", "body"), [("release", {}), ("defer", {"start_at": 1})])
def test_owner_cannot_lift_the_hold_even_after_holding_it_again(world, action, body):
    world.act(1, "hold")
    world.fail_over()

    with pytest.raises(Forbidden, match="held by admin, and only an operator can release it"):
        world.act(1, action, **body)

    world.run_for(10)
    assert (world.get(1)["held_by"], world.launches()) == ("admin", [])


@pytest.mark.parametrize(
    "sidestep",
    [
        lambda world: (world.act(1, "cancel"), world.run_for(1), world.post("work", "start")),
        lambda world: world.apply(batch(command="run_s=6")),
        lambda world: world.apply(batch(schedule={"every": "1m"})),
        lambda world: (world.act(1, "cancel"), world.run_for(1), world.act(1, "requeue")),
        lambda world: (world.post("work", "stop"), world.post("work", "start", failed=True)),
        lambda world: world.act(1, "update", job={"timeout": "1h"}),
    ],
)
def test_no_run_of_the_job_starts_until_an_operator_releases_it(world, sidestep):
    sidestep(world)
    world.run_for(70)
    assert world.launches() == []

    world.principal = "another admin"
    world.act(1, "release")
    world.until(world.launches)


def test_owner_releases_a_later_hold_of_their_own(world):
    world.principal = "admin"
    world.act(1, "defer", start_at=world.now().wall_s + 3600)
    world.principal = "ann"
    world.act(1, "hold")
    world.act(1, "release")
    assert world.finish(1) == "succeeded"
