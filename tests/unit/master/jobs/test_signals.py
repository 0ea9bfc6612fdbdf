"""Errors of a submission's signal."""

import pytest

from master.jobs import signals
from mesos_py.errors import Conflict, Unavailable
from mesos_py.model.job_requests import content_of, json_response
from tests.kit.job_world.world import World, batch


@pytest.mark.parametrize(("reachable", "error"), [(0, Unavailable), (1, Conflict)])
def test_error_names_the_missed_task_and_invites_a_retry_only_if_none_was_sent(reachable, error):
    world = World()
    job = batch(command="forever", instances=reachable + 1, cpus=4)
    world.request("POST", "/submissions", {"job": job})
    world.run_for(5)
    reply = world.request("POST", "/submissions/1:signal", {"signal": "USR1"})
    c, (framework_id, task_id) = world.core.cluster, reply["tasks"][0]
    del c.frameworks[framework_id].tasks[task_id]

    with pytest.raises(error, match=f"sent to {reachable} of {reachable + 1} tasks.*{task_id}"):
        content_of(signals.send(c, json_response(reply)))
