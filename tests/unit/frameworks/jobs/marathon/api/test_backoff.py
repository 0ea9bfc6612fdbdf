"""Test the `backoff` table, and the fields of an app that set it."""

import pytest

from frameworks.jobs.core.spec import parse_job
from mesos_py.errors import InvalidValue
from tests.kit.job_world.marathon import Marathon, app
from tests.kit.job_world.world import batch, service, system


@pytest.mark.parametrize(
    ("table", "delays"),
    [
        ({}, [1, 2, 4, 300]),
        ({"delay": "2s", "factor": 3, "max_delay": "10s"}, [2, 6, 10, 10]),
        ({"factor": 1}, [1, 1, 1, 1]),
        ({"delay": "10m"}, [600] * 4),
    ],
)
def test_delay_grows_by_the_factor_up_to_the_maximum(table, delays):
    backoff = parse_job(service(backoff=table)).backoff

    assert [backoff.delay_s(each) for each in (0, 1, 2, 10**6)] == delays


@pytest.mark.parametrize(
    ("job", "field"),
    [
        (service(backoff={"delay": "0s"}), "backoff.delay"),
        (service(backoff={"factor": 0.5}), "backoff.factor"),
        (service(backoff={"delay": "5s", "max_delay": "1s"}), "backoff.max_delay"),
        (batch(backoff={}), "backoff"),
    ],
)
def test_invalid_backoff_names_its_field(job, field):
    with pytest.raises(InvalidValue) as caught:
        parse_job(job)

    assert caught.value.field == field


@pytest.mark.parametrize("kind", [service, system])
def test_new_backoff_shows_in_the_diff_and_applies_without_a_restart(kind):
    world, job = Marathon(1), kind(backoff={"delay": "40s"})
    world.deploy(kind())
    (process,) = world.alive()

    assert [each["field"] for each in world.apply(job)["diff"]] == ["backoff.delay"]
    world.run_for(20)
    assert (world.alive(), world.definition(job["name"])) == ([process], job)

    process.exit(1)
    world.run_for(39)
    assert world.alive() == []
    world.run_for(3)
    assert len(world.alive()) == 1


def test_worker_with_a_factor_of_one_restarts_at_a_steady_rate():
    world = Marathon().create(app(cmd="run_s=4 code=0", backoffFactor=1))

    world.run_for(100)

    assert len(world.launches()) >= 18
