"""GET /jobs:resolve reveals only the tasks that the caller may see."""

import json

import pytest

from mesos_py.model.job_requests import make_request
from mesos_py.model.work_names import RESOLVE_PATH
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import JOB_TOKEN_LOGIN, Caller, Login, Policy
from tests.kit.denials import deny


@pytest.mark.parametrize("action", [Action.VIEW_FRAMEWORKS, Action.VIEW_TASKS])
@pytest.mark.parametrize("name", ["live-task", "done-task", "ended-task"])
async def test_hidden_task_resolves_like_a_missing_one(scene, action, name):
    path = f"/jobs/v1{RESOLVE_PATH}?name={name}&user=eve"
    assert json.loads((await scene.get(path))[1])["tasks"][0]["task_id"] == name
    deny(scene.guard, action)
    assert json.loads((await scene.get(path))[1]) == {"work": None}


async def test_credential_of_a_job_resolves_no_task(scene):
    request = make_request("GET", RESOLVE_PATH, {"name": "live-task"})
    owner = Caller(Policy(), Login("ann", "token"))
    confined = Caller(Policy(), Login("ann", JOB_TOKEN_LOGIN, scope=1))
    assert b"live-task" in (await scene.master.jobs.forward(owner, request)).body
    assert json.loads((await scene.master.jobs.forward(confined, request)).body) == {"work": None}
