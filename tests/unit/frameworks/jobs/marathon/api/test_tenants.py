"""Test what tenants and load balancers may see and change."""

import pytest

from mesos_py.errors import Conflict
from mesos_py.security.authorization import grants
from tests.kit.job_world.marathon import FULL_APP, Marathon, app
from tests.kit.job_world.world import service

LISTINGS = ("/apps", "/apps/*", "/tasks", "/deployments", "/queue", "/groups", "/groups/apps")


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
        ("DELETE", "/groups/shop"),
        ("DELETE", "/queue/shop/api/delay"),
    ):
        assert world.send(method, path, {}).status == status, path
    assert world.send("PUT", "/apps/shop/api", {"instances": 0}, force=True).status == 403
    world.send("POST", "/tasks/delete", {"ids": [task]})
    assert world.shell.records == before


def test_tenants_share_a_group_without_reaching_each_others_apps(world):
    world.principal = "bob"

    world.ok("POST", "/groups", {"id": "shop", "apps": [app()]})
    assert "shop/api" not in str(world.get("/groups"))
    world.ok("PUT", "/groups", {"apps": [], "groups": []}, force=True)
    world.ok("DELETE", "/groups")

    world.principal = "admin"
    assert world.ids() == ["/shop/api"]


@pytest.mark.parametrize("principal", ["bob", "balancer"])
def test_others_can_neither_change_a_group_nor_read_its_history(world, principal):
    version = world.ok("PUT", "/groups/shop", {"dependencies": ["/db"]})["version"]
    world.ok("PUT", "/groups/shop", {"apps": []})
    world.finish()
    world.principal, before = principal, dict(world.shell.records)

    for method, path, body in (
        ("GET", f"/versions/{version}", None),
        ("PUT", "", {"version": version}),
        ("PUT", "", {"dependencies": ["/other"]}),
        ("PATCH", "", {"enforceRole": True}),
        ("DELETE", "", None),
    ):
        assert world.send(method, f"/groups/shop{path}", body).status in (403, 404), body
    assert world.shell.records == before


def test_read_only_login_cannot_create_an_empty_group(world):
    world.principal = "balancer"

    assert world.send("POST", "/groups", {"id": "empty"}).status == 403


def test_administrators_group_rollback_is_audited_and_keeps_the_owner(world):
    world.principal, audit = "admin", []
    version = world.get("/groups/shop")["version"]
    world.ok("PUT", "/groups/shop", {"apps": []})
    world.finish()
    world.policy.audit = audit.append

    world.ok("PUT", "/groups/shop", {"version": version})

    assert world.status("shop/api")["owner"] == "ann"
    assert [each["action"] for each in audit] == ["job_apply", "group_update"]


@pytest.mark.parametrize(
    "claim",
    [
        {"ports": [10000]},
        {"ports": [8080]},
        {"ports": [8080], "requirePorts": True},
        {"labels": {"HAPROXY_0_PORT": "8080"}},
    ],
)
def test_tenant_cannot_take_another_owners_service_port(world, claim):
    world.create(app("site", ports=[8080]))
    world.principal = "bob"

    reply = world.send("POST", "/apps", app(**claim))

    assert reply.status == 409
    assert not any(each in reply.content["message"] for each in ("ann", "site", "shop"))


def test_service_port_is_held_during_an_update_and_no_rollback_takes_it_back(world):
    world.create(app(ports=[8080]))
    world.put({"cmd": "v2", "ports": [8081]})
    world.principal = "bob"
    assert world.send("POST", "/apps", app("new", ports=[8080])).status == 409
    world.run_for(30)
    world.create(app("new", ports=[8080]))

    world.principal = "ann"
    with pytest.raises(Conflict, match="service port 8080"):
        world.post("web", "rollback")


def test_tenants_may_bind_one_host_port_but_not_publish_it(world):
    def apply(name, **port):
        world.principal, ports = name, [{"name": "http", "host": 31080, **port}]
        world.apply(service(name, role=f"{name}s", user=name, ports=ports))

    apply("ann")
    apply("bob")
    with pytest.raises(Conflict):
        apply("bob", service=31080)


def test_another_owners_router_and_host_name_get_warnings(world):
    labels = {"traefik.http.routers.web.rule": "Host(`shop.example`)"}
    world.create(app(labels=labels))
    world.principal = "bob"

    warning = world.send("POST", "/apps", app("mine", labels=labels)).headers["Warning"]

    assert "router 'web'" in warning
    assert "host name 'shop.example'" in warning
