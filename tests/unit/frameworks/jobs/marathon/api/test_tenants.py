"""Test what tenants and load balancers may see and change."""

import pytest

from mesos_py.security.authorization import grants
from tests.kit.job_world.marathon import FULL_APP, Marathon, app

LISTINGS = ("/apps", "/apps/*", "/tasks", "/deployments", "/queue")


@pytest.fixture
def world():
    world = Marathon(1, authenticate_frameworks=True)
    tenants = {name: grants.user_grants(name, [f"{name}s"], [name]) for name in ("ann", "bob")}
    world.set_acls(admin=grants.ADMIN, balancer=grants.METRICS, **tenants)
    world.principal = "ann"
    return world.create(FULL_APP)


def test_app_runs_with_its_owners_role_and_user_whoever_replaces_it(world):
    world.principal = "admin"
    world.put(app(), "shop/api", partialUpdate=False)

    status = world.status("shop/api")
    assert (status["owner"], status["role"], status["user"]) == ("ann", "anns", "ann")


@pytest.mark.parametrize("field", [{"user": "root"}, {"role": "bobs"}])
def test_tenant_cannot_exceed_its_grants(world, field):
    assert world.send("POST", "/apps", app(**field)).status == 403


@pytest.mark.parametrize(
    ("principal", "sees_app", "sees_passwords"),
    [("ann", True, True), ("balancer", True, False), ("bob", False, False)],
)
def test_replies_and_events_follow_the_acls(world, principal, sees_app, sees_passwords):
    world.principal = principal
    read = world.stream()
    world.principal = "ann"
    world.put({"cpus": 9}, "shop/api")
    version = world.app("shop/api")["version"]
    world.run_for(1)
    world.principal = principal

    texts = [str(each) for each in (read(), *map(world.get, LISTINGS))]

    assert {"shop/api" in each for each in texts} == {sees_app}
    assert any("hunter2" in each for each in texts) == sees_passwords
    assert bool(world.ids(cmd="hunter")) == sees_passwords
    assert (world.send("GET", f"/apps/shop/api/versions/{version}").status == 200) == sees_passwords


@pytest.mark.parametrize(("principal", "status"), [("bob", 404), ("balancer", 403)])
def test_others_cannot_change_an_app(world, principal, status):
    deployment, task = world.put({"cpus": 9}, "shop/api"), world.alive()[0].task_id
    world.principal, before = principal, dict(world.shell.records)

    for method, path in (
        ("PATCH", "/apps/shop/api"),
        ("POST", "/apps/shop/api/restart"),
        ("DELETE", "/apps/shop/api"),
        ("DELETE", "/apps/shop/api/tasks"),
        ("DELETE", f"/apps/shop/api/tasks/{task}"),
        ("DELETE", f"/deployments/{deployment}"),
        ("DELETE", "/queue/shop/api/delay"),
    ):
        assert world.send(method, path, {}).status == status, path
    assert world.send("PUT", "/apps/shop/api", {"instances": 0}, force=True).status == 403
    world.send("POST", "/tasks/delete", {"ids": [task]})
    assert world.shell.records == before
