"""The job scheduler's checks, each against a caller who lacks only that one permission."""

import json
from unittest.mock import Mock

import pytest

from frameworks.jobs.core.api import proposals
from frameworks.jobs.core.state.state import SHAPE_WIDTH
from frameworks.jobs.marathon.api.batch import Batch
from mesos_py.errors import Forbidden, InvalidValue, NotFound
from mesos_py.security.authorization.acl_file import parse_acls
from mesos_py.security.authorization.actions import OBJECT_KEY, Action
from tests.kit.job_world.marathon import Marathon, app
from tests.kit.job_world.world import batch, service

pytestmark = pytest.mark.long

VIEW = [Action.VIEW_FRAMEWORKS, Action.VIEW_TASKS]


@pytest.fixture
def world():
    """Run the service `web` of the principal `ann` as the user `first`."""
    made = Marathon(1)
    made.principal = "ann"
    made.deploy(service(user="first"))
    return made


def act_without(world, *actions, on="first", principal="eve", **more):
    """Act as a principal that lacks `actions` on one object and is not a monitoring identity."""
    denied = {Action.VIEW_CONTAINERS: "anyone", **dict.fromkeys(actions, on)}
    acls = {
        action: [
            {"principals": {"values": [principal]}, OBJECT_KEY[action]: {"type": "NONE"}}
            if action is Action.WATCH_CELL_STATE
            else {"principals": {"type": "NONE"}, OBJECT_KEY[action]: {"values": [target]}}
        ]
        for action, target in denied.items()
    }
    world.policy.authorizer = parse_acls(json.dumps(acls | more), "acls")
    world.principal = principal


@pytest.mark.parametrize("action", VIEW)
def test_hidden_job_is_unknown_even_to_a_caller_who_may_stop_it(world, action):
    next(iter(world.shell.core.state.frameworks.values())).orphans["t1"] = "S0"
    assert world.request("GET", "/jobs")["orphans"]
    act_without(world, action)
    listing = world.request("GET", "/jobs")
    assert (listing["jobs"], listing["orphans"]) == ([], [])
    with pytest.raises(NotFound):
        world.post("web", "stop")
    with pytest.raises(NotFound):
        world.request("GET", "/endpoints", job="web")


@pytest.mark.parametrize("action", VIEW)
def test_warning_about_a_second_job_does_not_reveal_a_hidden_job(world, action):
    nobody = [{"principals": {"type": "ANY"}, "framework_principals": {"type": "NONE"}}]
    act_without(world, teardown_frameworks=nobody)
    assert "'ann' also runs" in str(world.apply(service(user="first"), dry_run=True)["warnings"])
    act_without(world, action, teardown_frameworks=nobody)
    assert not world.apply(service(user="first"), dry_run=True)["warnings"]


@pytest.mark.parametrize("action", VIEW)
def test_warning_about_a_volume_does_not_reveal_a_hidden_job(world, action):
    volume = {"id": "data", "path": "data", "size": "100MB"}
    world.deploy(service("db", user="first", volume=volume))
    copy = service("copy", user="second", volume="data", role="volumes")
    act_without(world)
    assert "job 'db'" in str(world.apply(copy, dry_run=True)["warnings"])
    act_without(world, action)
    assert not world.apply(copy, dry_run=True)["warnings"]


@pytest.mark.parametrize(
    ("action", "target", "message"),
    [
        (Action.VIEW_TASKS, "first", "'web@ann': unknown"),
        (Action.TEARDOWN_FRAMEWORKS, "ann", "teardown_frameworks"),
        (Action.RUN_TASKS, "first", "run_tasks on 'first'"),
        (Action.WATCH_CELL_STATE, "*", "watch_cell_state"),
    ],
)
def test_redefining_another_principals_job_needs_each_permission(world, action, target, message):
    act_without(world, action, on=target)
    with pytest.raises(NotFound if action in VIEW else Forbidden, match=message):
        world.apply(service(user="second"), owner="ann")
    act_without(world)
    assert world.apply(service(user="second"))["changed"]


@pytest.mark.parametrize(
    ("action", "target"),
    [*((each, "first") for each in VIEW), (Action.TEARDOWN_FRAMEWORKS, "ann")],
)
def test_caller_who_may_not_change_a_job_gets_a_job_of_their_own(world, action, target):
    act_without(world, action, on=target)
    assert world.apply(service(user="second"))["name"] == "web@eve"
    assert world.status()["version"] == 1


@pytest.mark.parametrize(
    ("action", "target", "message"),
    [
        (Action.VIEW_TASKS, "first", "another owner uses this name"),
        (Action.TEARDOWN_FRAMEWORKS, "ann", "teardown_frameworks"),
    ],
)
def test_principal_that_cannot_be_part_of_a_name_is_refused(world, action, target, message):
    act_without(world, action, on=target, principal="eve:stop")
    with pytest.raises(Forbidden, match=message):
        world.apply(service(user="second"))


def test_apply_does_not_warn_of_a_hidden_job_with_the_same_name(world):
    act_without(world, Action.VIEW_TASKS)
    world.apply(service(user="second"))
    act_without(world, Action.VIEW_TASKS, on="second", principal="deputy")
    assert "--owner" not in str(world.apply(service(user="first"))["warnings"])


def test_deleting_a_hidden_job_does_not_bind_references_to_its_owner(world):
    act_without(world, Action.VIEW_FRAMEWORKS)
    world.apply(service("child", user="second", after=["web"]))
    world.principal = "ann"
    world.delete("web")
    world.run_for(30)
    world.principal = "bob"
    world.deploy(service(user="second"))
    world.run_for(5)
    assert world.alive("child")


def test_versions_that_ran_as_a_hidden_user_are_omitted(world):
    world.deploy(service(user="second"))
    assert len(world.get("/apps/web/versions")["versions"]) == 2
    act_without(world, Action.VIEW_TASKS)
    assert [each["version"] for each in world.request("GET", "/jobs/web:history")["versions"]] == [
        2
    ]
    assert len(world.get("/apps/web/versions")["versions"]) == 1


@pytest.mark.parametrize("withdrawn", [(), (Action.VIEW_TASKS,)])
def test_deletion_warns_only_of_visible_dependents(world, withdrawn):
    world.apply(service("child", user="second", after=["web"]))
    act_without(world, *withdrawn, on="second")
    assert bool(world.delete("web")["warnings"]) == (not withdrawn)


@pytest.mark.parametrize("withdrawn", [(), (Action.VIEW_FRAMEWORKS,)])
def test_job_does_not_start_after_a_job_that_its_owner_may_not_view(world, withdrawn):
    act_without(world, *withdrawn)
    world.apply(service("child", user="second", after=["web"]))
    world.run_for(5)
    assert bool(world.alive("child")) == (not withdrawn)


def test_restoring_an_apps_version_needs_the_rights_to_launch_that_version(world):
    # The user comes from the defaults, so the restored definition does not name it.
    world.deploy(service("other"), defaults={"user": "first"})
    world.deploy(service("other", user="second"))
    oldest = min(world.get("/apps/other/versions")["versions"])
    act_without(world, Action.RUN_TASKS)
    assert world.send("PUT", "/apps/other", {"version": oldest}).status == 403
    act_without(world)
    assert world.send("PUT", "/apps/other", {"version": oldest}).status == 200


def test_app_with_the_name_of_a_hidden_job_does_not_reveal_its_type(world, monkeypatch):
    world.apply(batch("work", user="first"))
    assert "a batch job" in str(world.send("POST", "/apps", app("work")).content)
    act_without(world, Action.VIEW_TASKS)
    # Skip the earlier check in `Batch.put`, to test the one behind it.
    monkeypatch.setattr(proposals, "require_editor", Mock(side_effect=[None, Forbidden("taken")]))
    reply = world.send("POST", "/apps", app("work"))
    assert (reply.status, "batch" in str(reply.content)) == (403, False)


def test_monitoring_identity_cannot_change_an_app_that_it_may_list_but_not_view(world):
    act_without(world, Action.VIEW_TASKS, view_containers=[])
    assert world.ids() == ["/web"]
    assert world.send("DELETE", "/apps/web").status == 404
    assert world.status()["state"] == "running"


def test_app_cannot_take_the_name_of_another_owners_app_that_is_being_deleted(world):
    world.delete("web")
    for principal, status in (("eve", 409), ("ann", 201)):
        world.principal = principal
        assert world.send("POST", "/apps", app(user="first")).status == status


def test_app_gets_the_first_role_and_user_that_no_earlier_rule_denies(world):
    def rules(key):
        denial = {"principals": {"type": "NONE"}, key: {"values": ["a"]}}
        return [denial, {"principals": {"values": ["eve"]}, key: {"values": ["a", "b"]}}]

    act_without(world, register_frameworks=rules("roles"), run_tasks=rules("users"))
    world.ok("POST", "/apps", app("new"))
    assert (world.status("new")["role"], world.status("new")["user"]) == ("b", "b")


def test_owner_who_lost_the_right_to_a_user_can_still_see_and_stop_its_job(world):
    act_without(world, *VIEW, Action.RUN_TASKS, principal="ann")
    assert [each["name"] for each in world.request("GET", "/jobs")["jobs"]] == ["web"]
    with pytest.raises(Forbidden, match="name: 'web'"):
        world.apply(service(user="second"))
    world.post("web", "stop")
    assert world.shell.core.state.jobs["web"].stopped


@pytest.mark.parametrize("action", VIEW)
def test_template_gets_no_endpoint_of_a_job_that_its_owner_may_not_see(world, action):
    world.deploy(service(user="first", ports=[{"name": "http"}]))
    world.principal = "eve"
    count = {"path": "n", "text": '{{ endpoints("web") | length }}', "on_change": "none"}
    world.deploy(service("lb", user="second", templates=[count]))
    assert world.alive("lb")[0].rendered == ["1"]

    act_without(world, action)
    reply = world.apply(service("late", user="second", templates=[count]))
    world.run_for(61)

    assert reply["warnings"] == ["templates[0]: job 'web' does not exist, so it has no endpoints"]
    assert world.alive("late")[0].info.templates.endpoints == '{"web":[],"@addresses":{}}'
    assert world.alive("lb")[0].rendered == ["0"]


def submit(world, user="first", **body):
    return world.request("POST", "/submissions", {"job": {"command": "x", "user": user}, **body})


@pytest.mark.parametrize("action", VIEW)
def test_hidden_submission_cannot_be_listed_cancelled_or_awaited(world, action):
    submit(world)
    act_without(world, action)
    assert world.request("GET", "/submissions")["submissions"] == []
    with pytest.raises(NotFound):
        world.request("POST", "/submissions/1:cancel", {})
    with pytest.raises(InvalidValue, match="is not the number of a submission"):
        submit(world, "second", after=[{"number": 1}])


@pytest.mark.parametrize("action", ["cancel", "requeue", "signal", "note"])
def test_control_of_a_submission_needs_the_right_to_stop_its_owner(world, action):
    submit(world)
    act_without(world, Action.TEARDOWN_FRAMEWORKS, on="ann")
    with pytest.raises(Forbidden):
        world.request("POST", f"/submissions/1:{action}", {})


def test_submit_and_requeue_need_the_right_to_launch(world):
    submit(world)
    act_without(world, Action.RUN_TASKS)
    with pytest.raises(Forbidden):
        submit(world)
    with pytest.raises(Forbidden):
        world.request("POST", "/submissions/1:requeue", {})


@pytest.mark.parametrize("action", VIEW)
def test_list_by_type_has_only_visible_jobs_of_that_type(world, action):
    world.apply(batch(user="first"))
    assert [each["name"] for each in world.request("GET", "/jobs", type="batch")["jobs"]] == [
        "work"
    ]
    act_without(world, action)
    assert world.request("GET", "/jobs", type="batch") == {"jobs": []}


def test_owner_who_may_neither_view_nor_stop_its_work_does_not_see_it(world):
    submit(world)
    stop = Action.TEARDOWN_FRAMEWORKS
    rule = {"principals": {"type": "NONE"}, OBJECT_KEY[stop]: {"type": "ANY"}}
    for more, is_listed in (({}, True), ({stop: [rule]}, False)):
        act_without(world, *VIEW, principal="ann", **more)
        assert bool(world.request("GET", "/jobs")["jobs"]) is is_listed
        assert bool(world.request("GET", "/submissions")["submissions"]) is is_listed
    # Forbidden would reveal that the submission exists.
    with pytest.raises(NotFound):
        world.request("POST", "/submissions/1:cancel", {})


def test_submission_stays_protected_after_its_job_is_deleted(world):
    world.delete(name := submit(world)["job"])
    world.run_for(30)
    for withdrawn, is_named in (((), True), (VIEW, False)):
        act_without(world, *withdrawn)
        with pytest.raises(NotFound) as caught:
            world.request("GET", f"/jobs/{name}")
        assert ("job submissions 1" in caught.value.message) is is_named
    act_without(world, Action.TEARDOWN_FRAMEWORKS, on="ann")
    with pytest.raises(Forbidden):
        world.request("POST", "/submissions/1:cancel", {})


def test_control_of_a_submission_needs_the_right_to_stop_its_jobs_new_owner(world):
    world.shell.core.state.jobs[submit(world)["job"]].current.owner = "bob"
    act_without(world, Action.TEARDOWN_FRAMEWORKS, on="bob")
    with pytest.raises(Forbidden):
        world.request("POST", "/submissions/1:cancel", {})


def test_submission_that_its_owner_may_no_longer_launch_leaves_the_queue(world):
    def causes():
        world.fail_over()
        world.run_for(60)
        found = world.request("GET", "/submissions")["submissions"]
        return {each["records"][0]["cause"] for each in found}

    for _ in range(SHAPE_WIDTH + 1):
        world.request("POST", "/submissions", {"job": {"command": "x", "user": "u", "cpus": 99}})
    assert "queue" in causes()
    act_without(world, Action.RUN_TASKS, on="u", principal="ann")
    assert "queue" not in causes()


def test_declared_volume_needs_the_rights_to_reserve_and_to_view_its_role(world):
    job = service("db", role="data", volume={"id": "v", "path": "v", "size": "1MB"})
    act_without(world, Action.RESERVE_RESOURCES, on="data")
    with pytest.raises(Forbidden, match="reserve_resources"):
        world.apply(job)
    act_without(world)
    world.deploy(job)
    assert world.request("GET", "/volumes")["volumes"]
    act_without(world, Action.VIEW_ROLES, on="data")
    assert world.request("GET", "/volumes")["volumes"] == []


def put_group(world, name="shop", **fields):
    """Change a Marathon group, and return its new version."""
    version = world.ok("PUT", f"/groups/{name}", fields)["version"]
    world.finish()
    world.run_for(1)
    return version


def test_hidden_group_is_unknown_and_its_name_cannot_be_taken(world):
    put_group(world, apps=[app("a", user="first")])
    act_without(world, *VIEW)
    assert world.send("GET", "/groups/shop").status == 404
    assert world.send("PUT", "/groups/shop", {"dependencies": ["/db"]}).status == 403


def test_app_replaces_only_its_own_owners_empty_group(world):
    put_group(world)
    for principal, status in (("eve", 422), ("ann", 201)):
        act_without(world, principal=principal)
        assert world.send("POST", "/apps", app("shop")).status == status


def test_removing_an_empty_subgroup_needs_the_right_to_stop_its_owner(world):
    put_group(world, groups=[{"id": "empty"}])
    act_without(world, Action.TEARDOWN_FRAMEWORKS, on="ann")
    assert world.send("PUT", "/groups/shop", {"groups": []}).status == 403
    act_without(world)
    assert world.send("PUT", "/groups/shop", {"groups": []}).status == 200


def test_settings_of_an_implied_group_need_an_app_in_it_or_the_right_to_stop_its_owner(world):
    world.create(app("shop/z"))
    act_without(world, Action.TEARDOWN_FRAMEWORKS, on="ann")
    assert world.send("PUT", "/groups/shop", {"dependencies": ["/web"]}).status == 403
    world.create(app("shop/a"))
    assert world.send("PUT", "/groups/shop", {"dependencies": ["/web"]}).status == 200


def test_group_can_enforce_only_a_role_that_the_caller_may_use(world):
    act_without(world, Action.REGISTER_FRAMEWORKS, on="shop")
    assert world.send("PUT", "/groups/shop", {"enforceRole": True}).status == 403
    assert world.send("PUT", "/groups/other", {"enforceRole": True}).status == 200


@pytest.mark.parametrize(
    ("action", "target"), [(Action.TEARDOWN_FRAMEWORKS, "ann"), (Action.RUN_TASKS, "first")]
)
def test_group_rollback_checks_a_removed_app_before_it_reads_the_secrets(
    world, monkeypatch, action, target
):
    version = put_group(world, apps=[app("a", user="first")])
    put_group(world, apps=[])
    monkeypatch.setattr(Batch, "_add", add := Mock())
    act_without(world, action, on=target)
    assert world.send("PUT", "/groups/shop", {"version": version}).status == 403
    add.assert_not_called()
    act_without(world)
    world.ok("PUT", "/groups/shop", {"version": version})
    add.assert_called_once()
