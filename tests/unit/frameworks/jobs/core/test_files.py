"""Jobs with `files` in the scheduler and its APIs."""

import pytest

from frameworks.jobs.core.control.tasks import template_of
from mesos_py.errors import InvalidValue
from tests.kit.job_world.marathon import Marathon
from tests.kit.job_world.world import batch, service

DIGEST = "a" * 64
FILES = {"files": ["app.py"], "files_digest": DIGEST, "user": "ann"}
MOUNTED = {"source": "a", "path": "/etc/a"}


def stored(job):
    world = Marathon(0)
    world.apply(job, files_user="ann")
    return world


def task_of(world):
    return template_of(world.shell.load().state.jobs["web"].current)


def test_raw_request_is_refused_unless_the_files_were_sent_for_its_user():
    world = stored(service(**FILES))
    assert world.apply(service(**FILES, cpus=2))["changed"]
    with pytest.raises(InvalidValue, match="needs files_digest"):
        world.apply(service(files=["app.py"]))
    for change in ({"user": "bob"}, {"files_digest": "b" * 64}):
        with pytest.raises(InvalidValue, match="were not sent for user"):
            world.apply(service(**FILES | change))


def test_marathon_edit_keeps_the_files_and_cannot_change_their_user():
    world = stored(service(**FILES | {"files": [MOUNTED]}, image="x"))
    world.put({"fetch": [{"uri": "/data"}]}, "web", force=True)
    assert [each.value for each in task_of(world).command.uris] == ["/data", f"upload:{DIGEST}"]
    assert [each.container_path for each in task_of(world).container.volumes] == ["/etc/a"]
    with pytest.raises(AssertionError, match="were not sent"):
        world.put({"user": "bob"}, "web", force=True)


@pytest.mark.parametrize(
    ("fields", "directories"),
    [
        ({}, ["/mnt/mesos/sandbox"]),
        ({"docker": {"parameters": ["workdir=/app"]}}, ["/app"]),
        ({"files": [MOUNTED]}, []),
        ({"command": None}, []),
    ],
)
def test_only_the_jobs_own_command_starts_beside_its_files(fields, directories):
    job = service(**FILES, image="x") | fields
    task = task_of(stored({key: value for key, value in job.items() if value}))
    assert [each.value for each in task.container.docker.parameters] == directories


def test_idle_job_with_delete_after_keeps_its_files():
    world = stored(batch(**FILES, paused=True, delete_after="1d"))
    (job,) = world.shell.load().state.jobs.values()
    assert job.pins == {f"jobs/upload/{DIGEST}/ann"}
