"""The permission of each operator call, route and console action of the master."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from master.api.operator.call_table import CALLS, authorize
from master.api.operator.permissions import anyone, checked_by_handler, filtered
from master.api.operator.security_policy import _require_administrator
from master.api.operator.visibility import Visibility
from master.api.server import LeaderState, OperatorRouter
from mesos_py.errors import Forbidden
from mesos_py.security.authorization.actions import METRICS, Action
from mesos_py.security.guard import Guard
from mesos_py.v1.operator_pb2 import Call
from tests.kit.denials import caller_without, deny
from tests.kit.master import reserving

pytestmark = pytest.mark.long

READ_PLAN = (Action.VIEW_ROLES, Action.GET_QUOTAS)
DRAIN = (Action.DRAIN_AGENTS, Action.DEACTIVATE_AGENTS)
# The call, its payload, the actions that it needs, and their object if they have one.
NEEDS = [
    ("GET_FLAGS", None, [Action.VIEW_FLAGS], None),
    ("GET_METRICS", None, [Action.GET_ENDPOINTS], METRICS),
    ("CHECK_CONNECTIVITY", None, [Action.GET_ENDPOINTS], METRICS),
    ("INSPECT_HOSTS", None, [Action.GET_ENDPOINTS], METRICS),
    ("SET_LOGGING_LEVEL", None, [Action.SET_LOG_LEVEL], None),
    ("LIST_FILES", None, [Action.ACCESS_MESOS_LOGS], None),
    ("READ_FILE", None, [Action.ACCESS_MESOS_LOGS], None),
    ("UPDATE_WEIGHTS", {"weight_infos": [{"role": "a"}]}, [Action.UPDATE_WEIGHTS], "a"),
    ("UPDATE_WEIGHTS", None, [Action.UPDATE_WEIGHTS], None),
    ("UPDATE_QUOTA", {"quota_configs": [{"role": "a"}]}, [Action.UPDATE_QUOTAS], "a"),
    ("SET_QUOTA", {"quota_request": {"role": "a"}}, [Action.UPDATE_QUOTAS], "a"),
    ("REMOVE_QUOTA", {"role": "a"}, [Action.UPDATE_QUOTAS], "a"),
    ("UPDATE_ROLES", None, [Action.UPDATE_QUOTAS], None),
    (
        "UPDATE_ROLES",
        {"changes": [{"role": "a"}]},
        [Action.UPDATE_QUOTAS, Action.UPDATE_WEIGHTS],
        "a",
    ),
    ("CHECK_ROLES", None, [Action.UPDATE_QUOTAS], None),
    (
        "CHECK_ROLES",
        {"changes": [{"role": "a"}]},
        [Action.UPDATE_QUOTAS, Action.UPDATE_WEIGHTS],
        "a",
    ),
    ("GET_PLAN", None, READ_PLAN, "a"),
    ("CHECK_PLAN", None, READ_PLAN, "a"),
    ("APPLY_PLAN", None, [Action.UPDATE_QUOTAS, Action.UPDATE_WEIGHTS], "a"),
    ("DRAIN_AGENT", None, DRAIN, None),
    ("DRAIN_AGENT", {"mark_gone": True}, [*DRAIN, Action.MARK_AGENTS_GONE], None),
    ("DEACTIVATE_AGENT", None, [Action.DEACTIVATE_AGENTS], None),
    ("REACTIVATE_AGENT", None, [Action.REACTIVATE_AGENTS], None),
    ("DEACTIVATE_DEVICE", None, [Action.DEACTIVATE_AGENTS], None),
    ("REACTIVATE_DEVICE", None, [Action.REACTIVATE_AGENTS], None),
    ("MARK_AGENT_GONE", None, [Action.MARK_AGENTS_GONE], None),
    ("UPDATE_MAINTENANCE_SCHEDULE", None, [Action.UPDATE_MAINTENANCE_SCHEDULES], None),
    ("START_MAINTENANCE", None, [Action.START_MAINTENANCES], None),
    ("CREATE_ADVANCE_RESERVATION", {"reservation": {"role": "a"}}, [Action.UPDATE_QUOTAS], "a"),
    ("STOP_MAINTENANCE", None, [Action.STOP_MAINTENANCES], None),
]


def test_every_call_with_a_rule_of_its_own_is_in_the_table_of_needs():
    open_rules = (anyone, filtered, checked_by_handler)
    ruled = {
        Call.Type.Name(kind) for kind, spec in CALLS.items() if spec.requires not in open_rules
    }
    assert ruled == {each[0] for each in NEEDS}


@pytest.mark.parametrize(("kind", "payload", "actions", "target"), NEEDS)
def test_operator_call_needs_exactly_its_permissions(kind, payload, actions, target):
    call = Call(type=kind, **({kind.lower(): payload} if payload else {}))
    authorize(caller_without(*set(Action) - set(actions)), call)
    for action in actions:
        with pytest.raises(Forbidden, match=action):
            authorize(caller_without(action, on=[target] if target else ()), call)


def test_denial_of_a_plan_names_the_rule_that_denies_every_role():
    with pytest.raises(Forbidden, match=r"rule: view_roles\[0\]"):
        authorize(caller_without(Action.VIEW_ROLES), Call(type=Call.GET_PLAN))


@pytest.mark.parametrize(
    ("kind", "payload", "action"),
    [
        ("GET_FLAGS", {}, Action.VIEW_FLAGS),
        ("GET_METRICS", {"timeout": {"nanoseconds": 10**9}}, Action.GET_ENDPOINTS),
        ("EXPLAIN", {"role": "secret-role"}, Action.VIEW_ROLES),
    ],
)
async def test_leader_checks_a_calls_permission_before_it_answers(scene, kind, payload, action):
    assert (await scene.call(kind, **payload))[0] == 200
    deny(scene.guard, action)
    assert (await scene.call(kind, **payload))[0] == 403


async def test_standby_checks_a_calls_permission_before_it_answers(monkeypatch):
    async def abort(_, error):
        raise error

    monkeypatch.setattr("mesos_py.transport.rpc.abort", abort)
    router = OperatorRouter(LeaderState(), {"port": "1"}, list, Mock(), guard := Guard())
    context = SimpleNamespace(invocation_metadata=tuple, peer=lambda: "ipv4:127.0.0.1:1")
    assert (await router.Execute(Call(type=Call.GET_FLAGS), context)).get_flags.flags
    deny(guard, Action.VIEW_FLAGS)
    with pytest.raises(Forbidden):
        await router.Execute(Call(type=Call.GET_FLAGS), context)


def test_anonymous_caller_is_no_administrator_even_if_everything_is_allowed():
    _require_administrator(caller_without())
    with pytest.raises(Forbidden, match="administrators only"):
        _require_administrator(caller_without(principal=None))


@pytest.mark.parametrize(
    ("path", "action", "target"),
    [
        ("/flags", Action.VIEW_FLAGS, None),
        *(
            (f"/files/{name}?path=/master/log", Action.ACCESS_MESOS_LOGS, None)
            for name in ("browse", "read", "download")
        ),
        *((path, Action.GET_ENDPOINTS, METRICS) for path in ("/metrics", "/metrics/agents")),
        *((path, Action.GET_ENDPOINTS, path) for path in (METRICS, "/files/debug")),
        ("/logging/toggle", Action.GET_ENDPOINTS, "/logging/toggle"),
    ],
)
async def test_route_needs_its_permission(scene, path, action, target):
    # The log is not found if the test's stderr is not a regular file.
    assert (await scene.get(path))[0] in (200, 404)
    deny(scene.guard, action, on=[target] if target else ())
    assert (await scene.get(path))[0] == 403


async def same_as_unknown(send, name):
    """Check that a request about `name` gets the reply for an object that does not exist."""
    (status, text), unknown = await send(name), await send("no-such-name")
    assert (status, text.replace(name, "no-such-name")) == unknown


@pytest.mark.parametrize("kind", ["TEARDOWN", "KILL_TASK", "EXPLAIN", "GET_TASKS"])
async def test_call_on_a_hidden_framework_is_answered_as_for_an_unknown_one(scene, kind):
    def send(framework_id):
        task = {"task_id": {"value": "live-task"}} if kind == "KILL_TASK" else {}
        return scene.call(kind, framework_id={"value": framework_id}, **task)

    deny(scene.guard, Action.TEARDOWN_FRAMEWORKS, Action.VIEW_FRAMEWORKS)
    await same_as_unknown(send, scene.framework.id)
    assert scene.framework.id in scene.cluster.frameworks


@pytest.mark.parametrize("kind", ["KILL_TASK", "EXPLAIN"])
async def test_call_on_a_hidden_task_is_answered_as_for_an_unknown_one(scene, kind):
    deny(scene.guard, Action.TEARDOWN_FRAMEWORKS, Action.VIEW_TASKS)
    await same_as_unknown(lambda task: scene.call(kind, **scene.ids(task)), "live-task")


async def test_task_of_a_hidden_framework_is_not_found_by_its_id_alone(scene):
    deny(scene.guard, Action.VIEW_FRAMEWORKS)
    await same_as_unknown(lambda id: scene.call("KILL_TASK", task_id={"value": id}), "live-task")


async def test_need_is_explained_only_while_its_framework_is_visible(scene, monkeypatch):
    record = scene.cluster.frameworks[scene.framework.id]
    monkeypatch.setattr("master.api.operator.lookups.find_waiting", lambda *_: (record, None))
    assert (await scene.call("EXPLAIN", task_id={"value": "need"}))[0] == 200
    deny(scene.guard, Action.VIEW_FRAMEWORKS)
    assert (await scene.call("EXPLAIN", task_id={"value": "need"}))[0] == 404


@pytest.mark.parametrize("kind", ["TEARDOWN", "KILL_TASK"])
async def test_ending_a_visible_framework_or_task_needs_teardown_frameworks(scene, kind):
    ids = scene.ids("live-task")
    payload = ids if kind == "KILL_TASK" else {"framework_id": ids["framework_id"]}
    scene.agent.take()
    deny(scene.guard, Action.TEARDOWN_FRAMEWORKS)
    assert ((await scene.call(kind, **payload))[0], scene.agent.orders()) == (403, [])
    deny(scene.guard)
    assert (await scene.call(kind, **payload))[0] == 200
    assert scene.agent.orders()


async def test_failed_volume_call_reveals_nothing_about_a_hidden_role(scene):
    volumes = reserving.volume(reserving.by("secret-role"), 10).to_proto()
    payload = {"agent_id": {"value": scene.agent.id}, "volumes": volumes}
    call = Call(type=Call.DESTROY_VOLUMES, destroy_volumes=payload)
    with pytest.raises(Forbidden, match="view_roles"):
        await scene.operator.answer(call, caller_without(Action.VIEW_ROLES))


@pytest.mark.parametrize("hidden", [Action.VIEW_FRAMEWORKS, Action.VIEW_TASKS])
async def test_console_answers_for_a_hidden_task_as_for_an_unknown_one(scene, hidden):
    def kill(framework=scene.framework.id, task="live-task"):
        query = f"change=kill&framework={framework}&id={task}&revision=stale&request_id=r"
        return scene.post(f"/ui/api/change?{query}", {})

    def show(framework=scene.framework.id, task="live-task"):
        return scene.get(f"/ui/api/task?framework={framework}&id={task}")

    assert ((await kill())[0], (await show())[0]) == (409, 200)
    deny(scene.guard, hidden)
    for send in (kill, show):
        if hidden is Action.VIEW_FRAMEWORKS:
            await same_as_unknown(send, scene.framework.id)
        else:
            await same_as_unknown(lambda task, send=send: send(task=task), "live-task")


@pytest.mark.parametrize("withdrawn", [(), (Action.VIEW_FRAMEWORKS,)])
async def test_console_does_not_scan_the_tasks_of_hidden_frameworks(scene, monkeypatch, withdrawn):
    monkeypatch.setattr(Visibility, "tasks", scanned := Mock(return_value=[]))
    deny(scene.guard, *withdrawn)
    assert (await scene.get("/ui/api/tasks"))[0] == 200
    assert scanned.called == (not withdrawn)


async def test_console_api_refuses_a_request_without_its_header(scene):
    assert (await scene.get("/ui/api/frameworks"))[0] == 200
    assert (await scene.master.ask("/ui/api/frameworks"))[0].status == 403


async def test_plan_editor_checks_the_permission_before_it_reads_the_plan(scene):
    assert (await scene.post("/ui/api/edit-plan", {}))[0] == 400
    deny(scene.guard, Action.GET_QUOTAS)
    assert (await scene.post("/ui/api/edit-plan", {}))[0] == 403


@pytest.fixture
def scheduler_call(scene, monkeypatch):
    """Return a function that sends a scheduler call over HTTP as `eve`."""
    scene.master.leading.streams = Mock(schedulers=Mock(shell=scene.master.shell))
    scene.cluster.frameworks[scene.framework.id].info.principal = "ann"

    async def send(call, *withdrawn):
        caller = caller_without(*withdrawn)
        monkeypatch.setattr(scene.guard, "caller", lambda *_: caller)
        return await scene.post("/api/v1/scheduler", call)

    return send


async def test_scheduler_call_for_another_principals_framework_is_refused(scene, scheduler_call):
    def send(framework_id, *withdrawn):
        call = {"type": "TEARDOWN", "framework_id": {"value": framework_id}}
        return scheduler_call(call, *withdrawn)

    status, text = await send(scene.framework.id)
    assert (status, "belongs to 'ann'" in text) == (400, True)
    await same_as_unknown(lambda id: send(id, Action.VIEW_FRAMEWORKS), scene.framework.id)


async def test_http_subscription_under_another_principals_name_is_refused(scheduler_call):
    info = {"name": "f", "user": "nobody", "principal": "ann"}
    status, text = await scheduler_call(
        {"type": "SUBSCRIBE", "subscribe": {"framework_info": info}}
    )
    assert (status, "does not match the authenticated principal" in text) == (400, True)
