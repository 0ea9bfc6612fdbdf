"""Check that no request breaks /v2, and that its cache and events agree with the records."""

import json
import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from frameworks.jobs.core.spec import intake
from frameworks.jobs.marathon.api.adapter import Adapter
from frameworks.jobs.marathon.api.calls import Call
from mesos_py.errors import MesosPyError
from mesos_py.security.caller import UNRESTRICTED
from tests.kit.job_world.definitions import FULL_SERVICE, SECRETS
from tests.kit.job_world.marathon import CHECKED, FULL_APP, PERSISTENT, Marathon, app
from tests.property.jobs.test_inputs import AWKWARD, mutations, paths, replaced

pytestmark = pytest.mark.long

GROUP = {
    "id": "shop",
    "enforceRole": True,
    "apps": [app("db")],
    "groups": [{"id": "front", "dependencies": ["../db"], "apps": [app(dependencies=["/web"])]}],
}
REQUESTS = [
    ("POST", "/apps", FULL_APP),
    ("PUT", "/apps/web", FULL_APP),
    (
        "PUT",
        "/apps",
        [app(ports=[0], uris=["/a"], dependencies=["db"], role="a", user="b", **CHECKED)],
    ),
    ("PATCH", "/apps/web", {"version": "1"}),
    ("POST", "/tasks/delete", {"ids": ["a"]}),
    ("POST", "/apps", app("b", readinessChecks=[{"portName": "default"}], backoffFactor=1)),
    ("PUT", "/apps/web", PERSISTENT | {"role": "db"}),
    ("POST", "/groups", GROUP),
    ("PUT", "/groups", {"apps": [], "groups": [GROUP]}),
    ("PUT", "/groups", {"scaleBy": 2}),
    ("PUT", "/groups/shop", {"version": "1"}),
    ("PATCH", "/groups", {"enforceRole": False}),
]


def check_request(method, path, body):
    world = Marathon(0).create(app(instances=0))
    read, before = world.stream(), dict(world.shell.records)
    if (status := world.send(method, path, body).status) >= 400:
        assert status < 500
        assert world.shell.records == before
    read()
    for version in world.get("/groups/versions"):
        world.get(f"/groups/versions/{version}")
    for each in world.get("/apps")["apps"]:
        world.put(each, each["id"][1:], force=True)
        assert world.app(each["id"][1:])["version"] == each["version"]


def check_service(job):
    world = Marathon(0)
    try:
        world.apply(job, secrets=SECRETS)
    except MesosPyError:
        return
    for each in world.get("/apps")["apps"]:
        world.put(each, each["id"][1:], force=True)
        assert world.definition(job["name"]) == intake.read(job).document


@given(st.sampled_from(REQUESTS), st.data())
def test_any_body_is_applied_or_refused_without_a_change(route, data):
    method, path, body = route
    check_request(method, path, data.draw(mutations(body)))


@given(mutations(FULL_SERVICE))
def test_any_service_is_an_app_that_can_be_put_back_unchanged(job):
    check_service(job)


@pytest.mark.extended
@pytest.mark.parametrize("value", AWKWARD, ids=lambda each: ascii(each)[:20])
def test_awkward_value_in_every_field_is_applied_or_refused(value):
    for method, path, body in REQUESTS:
        for field in paths(body):
            check_request(method, path, replaced(body, field, value))
    for field in paths(FULL_SERVICE):
        check_service(replaced(FULL_SERVICE, field, value))


def random_request(world, choose):
    path, force = f"/apps/{choose('ab')}", {"force": choose([True, True, False])}
    task = choose([each.task_id for each in world.alive()] or ["none"])
    commands = ["v1", "v2", "run_s=1 code=1", "healthy_s=3"]
    body = app("a", choose(commands), instances=choose(range(4)), **choose([CHECKED, {}]))
    return choose(
        [
            ("PUT", path, body, force),
            ("PUT", "/apps", [body, body | {"id": "b"}], force),
            ("POST", f"{path}/restart", None, force),
            ("DELETE", path, None, force),
            ("PUT", "/groups", {"apps": [body | {"id": choose("ab")}]}, force),
            ("PUT", "/groups", {"apps": [body, app("b", dependencies=["a"])]}, force),
            ("PUT", "/groups", {"scaleBy": choose([0, 0.5])}, force),
            ("PUT", "/groups", {"version": choose(world.get("/groups/versions"))}, force),
            ("DELETE", f"/deployments/{choose(world.deployments() or 'x')}", None, force),
            ("POST", "/tasks/delete", {"ids": [task]}, force | {"scale": choose([True, False])}),
        ]
    )


@pytest.mark.parametrize(
    "seed", [0, 1, *(pytest.param(each, marks=pytest.mark.extended) for each in range(2, 100))]
)
def test_replies_and_events_match_the_stored_jobs(seed):
    world, choose, reported = Marathon(2, seed=seed), random.Random(seed).choice, {}
    read, started, ended = world.stream(), set(), set()
    for _ in range(40):
        method, path, body, query = random_request(world, choose)
        reply = world.send(method, path, body, **query)
        assert reply.status in (200, 201, 202, 404, 409), reply
        started.add(reply.headers.get("Marathon-Deployment-Id"))
        world.run_for(choose([0, 0.5, 3, 8]))

        core = world.shell.load()
        call = Call(core, UNRESTRICTED, "GET", "/v2/apps/*", {})
        assert world.get("/apps/*") == json.loads(Adapter(core.state).handle(call).body)
        # Each request lets the scheduler advance, so the events are read last.
        listed, events = world.deployments(), read()
        reported |= {each["taskId"]: each["taskStatus"] for each in events if "taskStatus" in each}
        ended |= {each["id"] for each in events if "id" in each}
        running = {task for task, state in reported.items() if state == "TASK_RUNNING"}
        assert running == {each["task_id"] for each in world.endpoints()}
        assert started - ended <= {None, *listed}

    world.ok("PUT", "/apps", [app(each, "v3", instances=2) for each in "ab"], force=True)
    world.finish()
    assert world.commands() == ["v3"] * 4
