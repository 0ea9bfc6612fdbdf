"""Test /v2/groups."""

import pytest

from frameworks.jobs.marathon.api import group_store
from tests.kit.job_world.definitions import FULL_SERVICE, SECRETS
from tests.kit.job_world.invariants import SECRET
from tests.kit.job_world.marathon import CHECKED, Marathon, app
from tests.kit.job_world.world import batch

pytestmark = pytest.mark.long

DB, WEB = "/shop/back/db", "/shop/front/web"


def shop(**db):
    front = {"id": "front", "dependencies": ["../back"], "apps": [app()]}
    return {"id": "/shop", "groups": [front, {"id": "back", "apps": [app("db", **db)]}]}


def actions(steps):
    return [
        [(a["action"].removesuffix("Application"), a["app"]) for a in s["actions"]] for s in steps
    ]


def put(world, body, path="/shop"):
    reply = world.ok("PUT", f"/groups{path}", body)
    world.finish()
    return reply


@pytest.fixture
def world():
    world = Marathon()
    put(world, shop())
    return world


def test_group_is_one_deployment_that_keeps_its_order_across_a_failover():
    world = Marathon()

    reply = world.send("POST", "/groups", shop(cmd="healthy_s=8", **CHECKED))
    world.fail_over()
    world.run_for(3)

    (listed,) = world.get("/deployments")
    assert (reply.status, reply.headers["Location"]) == (201, "/v2/groups/shop")
    assert (listed["id"], listed["currentStep"]) == (reply.content["deploymentId"], 2)
    assert actions(listed["steps"]) == [
        [("Start", DB), ("Start", WEB)],
        [("Scale", DB)],
        [("Scale", WEB)],
    ]
    assert world.alive(WEB[1:]) == []
    world.finish()
    assert world.get("/groups/shop/front")["dependencies"] == ["/shop/back"]
    assert world.get("/groups/shop/versions") == [reply.content["version"]]


def test_unchanged_app_waits_for_the_correction_of_its_dependency():
    world = Marathon()
    world.ok("POST", "/groups", shop(cpus=9))

    reply = world.ok("PUT", "/groups", shop(cmd="healthy_s=8", **CHECKED), force=True)
    world.run_for(5)

    assert (world.deployments(), world.alive(WEB[1:])) == ([reply["deploymentId"]], [])
    world.finish()


def test_embed_selects_the_parts_of_a_group(world):
    own = {"id", "version", "dependencies"}

    assert world.get("/groups").keys() == own | {"apps", "groups", "pods"}
    assert world.get("/groups", embed="group.groups")["groups"][0].keys() == own | {"groups"}
    assert world.get("/groups/shop/back", embed="group.apps,group.apps.tasks")["apps"][0]["tasks"]
    assert [each["id"] for each in world.get("/groups/shop/apps")] == [DB, WEB]


def test_original_or_echoed_group_changes_nothing(world):
    before = dict(world.shell.records)

    for body in (shop(), world.get("/groups/shop") | {"version": None}):
        put(world, body)

    assert world.shell.records == before


@pytest.mark.parametrize(
    ("body", "ids"),
    [
        ({"apps": [app("new")]}, [DB, WEB, "/shop/new"]),
        ({"groups": [{"id": "back"}]}, [DB]),
        ({"groups": [{"id": "back", "apps": []}, {"id": "front", "apps": None}]}, [WEB]),
        ({"id": "inner", "apps": [app()], "groups": []}, [DB, WEB, "/shop/inner/web"]),
    ],
)
def test_put_replaces_only_the_lists_that_it_has(world, body, ids):
    put(world, body)

    assert world.ids() == ids


def test_renamed_app_starts_once_the_old_one_has_stopped(world):
    (old,) = world.alive(DB[1:])

    world.ok("PUT", "/groups/shop/back", {"apps": [app("new")]})
    world.run_for(3)
    assert (old.alive, world.alive("shop/back/new"), len(world.deployments())) == (True, [], 1)

    world.run_for(10)
    assert (old.alive, world.deployments()) == (False, [])


@pytest.mark.parametrize(("path", "expected"), [("../back/db", DB), ("web", WEB), ("../web", WEB)])
def test_relative_dependency_of_an_app_is_resolved(world, path, expected):
    put(world, {"apps": [app(), app("new", dependencies=[path])]}, "/shop/front")

    assert world.app("shop/front/new")["dependencies"] == [expected]


def test_scale_by_rounds_up_and_restarts_nothing(world):
    put(world, {"scaleBy": 2.1})

    assert len(world.alive()) == len(world.launches()) == 6


def test_dry_run_lists_the_steps_and_changes_nothing(world):
    before = dict(world.shell.records)
    body = {"groups": [{"id": "back", "apps": [app("db", "v2")]}]}

    reply = world.ok("PUT", "/groups/shop", body, dryRun=True)

    assert actions(reply["steps"]) == [[("Stop", WEB)], [("Restart", DB)]]
    assert world.shell.records == before


@pytest.mark.parametrize("pause_s", [0, 30])
@pytest.mark.parametrize("by_version", [False, True])
def test_rollback_restores_changed_and_removed_members(world, pause_s, by_version):
    first = world.get("/groups/shop")["version"]
    groups = [{"id": "back", "apps": [app("db", cpus=9)]}, {"id": "new", "apps": [app()]}]
    reply = world.ok("PUT", "/groups/shop", {"groups": groups})
    world.run_for(pause_s)
    world.fail_over()

    if by_version:
        world.ok("PUT", "/groups/shop", {"version": first}, force=True)
    else:
        world.ok("DELETE", f"/deployments/{reply['deploymentId']}")
    world.finish()

    back, front = world.get("/groups/shop")["groups"]
    assert (back["apps"][0]["cpus"], front["dependencies"]) == (0.1, ["/shop/back"])
    assert (world.ids(), len(world.alive())) == ([DB, WEB], 2)
    assert WEB not in str(world.get(f"/groups/shop/versions/{reply['version']}"))


def test_version_is_withdrawn_once_an_apps_definition_is_pruned(world):
    first = world.get("/groups/shop")["version"]
    for number in range(12):
        put(world, shop(cmd=f"v{number + 2}"))

    reply = world.send("PUT", "/groups/shop", {"version": first})

    assert (reply.status, DB in reply.content["message"]) == (404, True)
    assert first not in world.get("/groups/shop/versions")


def test_removed_app_leaves_no_secret_and_cannot_be_restored():
    world = Marathon(0)
    world.apply(FULL_SERVICE, secrets=SECRETS)
    first = world.get("/groups/shop")["version"]

    world.ok("PUT", "/groups/shop", {"apps": []}, force=True)
    world.finish()

    assert SECRET not in str(world.shell.records)
    assert world.send("PUT", "/groups/shop", {"version": first}).status == 404


def test_groups_and_their_history_are_limited(world, monkeypatch):
    monkeypatch.setattr(group_store, "MAX_GROUPS", 3)
    monkeypatch.setattr(group_store, "MAX_PAST_BYTES", 10)
    first = world.get("/groups/shop")["version"]

    put(world, {"apps": []}, "/shop/back")

    assert world.send("PUT", "/groups/shop", {"version": first}).status == 404
    assert world.send("POST", "/groups", {"id": "more"}).status == 413


def test_delete_needs_force_during_a_deployment_and_spares_other_jobs(world):
    world.create(app("shopping"))
    world.apply(batch("shop/backup", paused=True))
    world.put({"cpus": 9}, DB[1:])
    assert world.send("DELETE", "/groups/shop").status == 409

    reply = world.ok("DELETE", "/groups/shop", force=True)
    assert world.deployments() == [reply["deploymentId"]]
    world.finish()

    assert world.names() == ["shop/backup", "shopping"]
    assert not any(key.startswith(group_store.PREFIX) for key in world.shell.records)


def test_empty_group_reports_success_and_lasts_until_an_app_replaces_it():
    world = Marathon()
    read = world.stream(event_type="deployment_success,group_change_success")

    reply = world.ok("POST", "/groups/a", {"id": "b"})
    assert [each.get("id") or each["groupId"] for each in read()] == [reply["deploymentId"], "/a/b"]
    world.fail_over()
    assert world.get("/apps/a/b/*") == {"*": []}

    world.create(app("a"))
    assert world.get("/groups")["groups"] == []


def test_enforced_role_applies_to_new_apps(world):
    world.ok("PATCH", "/groups/shop", {"enforceRole": True})

    assert world.ok("POST", "/apps", app("shop/a"))["role"] == "shop"
    assert world.send("POST", "/apps", app("shop/b", role="other")).status == 422


@pytest.mark.parametrize(
    ("method", "path", "body", "status"),
    [
        ("POST", "", shop(), 409),
        ("POST", "", {"id": DB}, 409),
        ("POST", "", app(), 422),
        ("POST", "", [], 400),
        ("POST", "", {"id": "Shop"}, 422),
        ("PUT", f"{DB}/inner", {}, 422),
        ("PUT", "/shop", {"apps": [app("back")]}, 422),
        ("PUT", "/shop", {"apps": [app("/elsewhere")]}, 422),
        ("PUT", "/shop", {"apps": [app(), app()]}, 422),
        ("PUT", "/shop", {"groups": [], "apps": [app(), app("b", tty=True)]}, 422),
        ("PUT", "/shop", {"groups": [{"apps": []}]}, 422),
        ("PUT", "/shop", {"scaleBy": 2, "apps": [app()]}, 422),
        ("PUT", "/shop", {"scaleBy": -1}, 422),
        ("PUT", "/shop", shop(dependencies=["/shop/front"]), 422),
        ("PUT", "/shop/back", {"dependencies": ["../front"]}, 422),
        ("PUT", "/shop", {"version": "2001-01-01T00:00:00.000Z"}, 404),
        ("PATCH", "/shop/back", {"enforceRole": True}, 422),
        ("PUT", "/none", {"scaleBy": 2}, 404),
        ("GET", "/none/versions", None, 404),
        ("GET", DB, None, 404),
        ("DELETE", DB, None, 404),
    ],
)
def test_refused_request_changes_nothing(world, method, path, body, status):
    before = dict(world.shell.records)

    assert world.send(method, f"/groups{path}", body).status == status
    assert world.shell.records == before
