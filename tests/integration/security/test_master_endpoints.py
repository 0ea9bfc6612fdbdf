"""Try every route, call type and RPC of a running master with each kind of caller.

The routes come from the master and the rest from the protocol definitions, so an endpoint that has
no entry in the tables below fails the tests.
"""

import hashlib
import importlib
import json
import pkgutil
import threading
from functools import partial
from urllib.parse import urlencode

import grpc
import pytest

import mesos_py.v1
from master.registry.restoring import with_restoration
from master.registry.snapshot import Snapshot
from mesos_py import TASK_FINISHED, TASK_RUNNING
from mesos_py.errors import Forbidden
from mesos_py.http.jsonpb import from_object
from mesos_py.model.job_requests import make_request
from mesos_py.security.authorization.actions import Action
from mesos_py.transport import rpc
from mesos_py.v1 import agent_pb2, backup_pb2, transfer_pb2
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import scheduler_pb2 as sched
from tests.kit.framework import Framework
from tests.kit.local import LIMIT_S
from tests.kit.security import SecureCluster, request

# What a principal without permissions gets. Only PUBLIC endpoints work without a login.
PUBLIC, OPEN, FILTERED, DENIED = "public", "open", "filtered", "denied"
# The request names an object that the guest may not view, so it gets "unknown".
UNKNOWN = "unknown"
# Part of the name of everything in the cluster that `guest` must not see.
HIDDEN = "classified"
ROLE = f"{HIDDEN}-role"
MACHINES = [{"hostname": f"{HIDDEN}-machine"}]
SCHEDULE = {"windows": [{"machine_ids": MACHINES, "unavailability": {"start": {"nanoseconds": 1}}}]}
RPC_STATUS = {
    grpc.StatusCode.NOT_FOUND: 404,
    grpc.StatusCode.UNAUTHENTICATED: 401,
    grpc.StatusCode.PERMISSION_DENIED: 403,
}
SUBSCRIBE = "/mesos_py.v1.scheduler.SchedulerService/Subscribe"
EXECUTE = "/mesos_py.v1.operator.OperatorService/Execute"
# The headers that a route requires.
HEADERS = {"/": {"Accept": "text/html"}, "/ui/api": {"X-Requested-With": "mesos-py-console"}}
PLAN = f"""
schema = 1
consumer = [{{ path = "{ROLE}" }}, {{ path = "shown" }}]
plan = {{ name = "company", timezone = "UTC" }}
group = [{{ name = "compute", slot = "cpus:1" }}]
"""
# These calls get a master of their own, because a plan takes over quotas and weights.
PLAN_CALLS = {
    "CHECK_PLAN": (DENIED, {"text": PLAN}),
    "APPLY_PLAN": (DENIED, {"text": PLAN, "message": "first"}),
    "GET_PLAN": (DENIED, None),
    "GET_PLAN_STATUS": (FILTERED, None),
}


def scalar(name, value, **more):
    return {"name": name, "type": "SCALAR", "scalar": {"value": value}, **more}


def reserved(value, **more):
    return scalar("disk", value, reservations=[{"type": "STATIC", "role": ROLE}], **more)


def volume(size):
    mount = {"container_path": "data", "mode": "RW"}
    return reserved(size, disk={"persistence": {"id": "v"}, "volume": mount})


def dynamic(principal):
    layer = {"type": "DYNAMIC", "role": ROLE, **({"principal": principal} if principal else {})}
    return [scalar("mem", 1, reservations=[layer])]


def operator_calls(agent, spare, framework, task):
    """Return the expectation and payload of each call, in an order in which admin succeeds."""
    quota = {"role": "other", "force": True, "guarantee": [scalar("cpus", 0.1)]}
    limits = {"role": ROLE, "limits": {"cpus": {"value": 9}}}
    role_change = {"role": ROLE, "policy": {"weight": 2}, "fields": ["weight"]}
    period = {"start": {"nanoseconds": 4 * 10**18}, "end": {"nanoseconds": 5 * 10**18}}
    booking = {"name": "demo", "role": ROLE, "resources": [scalar("mem", 1)], **period}
    return {
        "GET_HEALTH": (OPEN, None),
        "GET_VERSION": (OPEN, None),
        "GET_MASTER": (OPEN, None),
        "GET_LOGGING_LEVEL": (OPEN, None),
        "GET_FLAGS": (DENIED, None),
        "GET_METRICS": (DENIED, None),
        "SET_LOGGING_LEVEL": (DENIED, {"level": 0, "duration": {"nanoseconds": 1000}}),
        "LIST_FILES": (DENIED, {"path": "/master/log"}),
        "READ_FILE": (DENIED, {"path": "/master/log", "offset": 0}),
        "UPDATE_WEIGHTS": (DENIED, {"weight_infos": [{"role": ROLE, "weight": 2}]}),
        "UPDATE_ROLES": (DENIED, {"changes": [role_change]}),
        "CHECK_ROLES": (DENIED, {"changes": [role_change]}),
        "UPDATE_QUOTA": (DENIED, {"quota_configs": [limits]}),
        "SET_QUOTA": (DENIED, {"quota_request": quota}),
        "REMOVE_QUOTA": (DENIED, {"role": "other"}),
        "UPDATE_MAINTENANCE_SCHEDULE": (DENIED, {"schedule": SCHEDULE}),
        "SUBSCRIBE": (OPEN, None),
        "GET_STATE": (FILTERED, None),
        "GET_AGENTS": (FILTERED, None),
        "GET_FRAMEWORKS": (FILTERED, None),
        "GET_TASKS": (FILTERED, None),
        "GET_EXECUTORS": (OPEN, None),
        "GET_OPERATIONS": (OPEN, None),
        "GET_ROLES": (FILTERED, None),
        "GET_WEIGHTS": (FILTERED, None),
        "GET_QUOTA": (FILTERED, None),
        "GET_MAINTENANCE_SCHEDULE": (FILTERED, None),
        "GET_MAINTENANCE_STATUS": (FILTERED, None),
        "GET_USAGE": (FILTERED, None),
        "EXPLAIN": (FILTERED, None),
        "CREATE_ADVANCE_RESERVATION": (DENIED, {"reservation": booking}),
        "GET_ADVANCE_RESERVATIONS": (FILTERED, None),
        "DELETE_ADVANCE_RESERVATION": (UNKNOWN, {"name": "demo"}),
        "START_MAINTENANCE": (DENIED, {"machines": MACHINES}),
        "STOP_MAINTENANCE": (DENIED, {"machines": MACHINES}),
        "RESERVE_RESOURCES": (DENIED, {**agent, "resources": dynamic(None)}),
        "UNRESERVE_RESOURCES": (DENIED, {**agent, "resources": dynamic("admin")}),
        "CREATE_VOLUMES": (DENIED, {**agent, "volumes": [volume(2)]}),
        "GROW_VOLUME": (DENIED, {**agent, "volume": volume(2), "addition": reserved(1)}),
        "SHRINK_VOLUME": (DENIED, {**agent, "volume": volume(3), "subtract": {"value": 1}}),
        "DESTROY_VOLUMES": (DENIED, {**agent, "volumes": [volume(2)]}),
        "CHECK_DRAIN": (FILTERED, agent),
        "DEACTIVATE_AGENT": (DENIED, spare),
        "REACTIVATE_AGENT": (DENIED, spare),
        "DEACTIVATE_DEVICE": (DENIED, {**agent, "device": "fpgas=0"}),
        "REACTIVATE_DEVICE": (DENIED, {**agent, "device": "fpgas=0"}),
        "DRAIN_AGENT": (DENIED, spare),
        "MARK_AGENT_GONE": (DENIED, spare),
        "SIGNAL_TASK": (UNKNOWN, {**framework, **task, "signal": "SIGCONT"}),
        "CHECK_CONNECTIVITY": (DENIED, None),
        "INSPECT_HOSTS": (DENIED, None),
        "GET_QUEUE": (FILTERED, None),
        "EXTEND_TASKS": (UNKNOWN, {"tasks": [{**framework, **task, "limit_seconds": 7200}]}),
        "CHECK_CHANGE": (UNKNOWN, {"kill_task": {**framework, **task}}),
        "KILL_TASK": (UNKNOWN, {**framework, **task}),
        "TEARDOWN": (UNKNOWN, framework),
        "GET_TASK_HISTORY": (FILTERED, None),
        "GET_USAGE_REPORT": (OPEN, None),
        "ACCEPT_REGISTRY": (DENIED, None),
    }


def routes(agent_id, framework_id):
    """Return the requests to try for each route: expectation, method, path suffix and body."""

    def form(name, resources):
        return urlencode({"slaveId": agent_id, name: json.dumps(resources)}).encode()

    def get(expected, suffix=""):
        return [(expected, "GET", suffix, None)]

    quota = {"role": "other", "force": True, "guarantee": [scalar("cpus", 0.1)]}
    log = "?path=/master/log&offset=0"
    return {
        "/": get(PUBLIC),
        "/ui": [*get(PUBLIC), *get(PUBLIC, "/"), *get(PUBLIC, "/app.js")],
        "/ui/api": [
            *get(OPEN, "/session"),
            *get(FILTERED, "/home"),
            *get(OPEN, "/runs"),
            *get(FILTERED, "/frameworks"),
            *get(FILTERED, "/tasks"),
            (DENIED, "POST", "/call", {"type": "GET_PLAN"}),
        ],
        # It takes a ticket instead of a login, and has its own test.
        "/ui/download": [],
        "/ui/leading": get(PUBLIC),
        "/jobs/v1": get(OPEN, "/jobs"),
        "/v2": get(OPEN, "/apps"),
        "/marathon/v2": get(OPEN, "/info"),
        "/ping": get(PUBLIC),
        "/marathon/ping": get(PUBLIC),
        "/health": get(PUBLIC),
        "/version": get(PUBLIC),
        "/redirect": get(PUBLIC),
        "/help": get(OPEN),
        "/system/stats.json": get(OPEN),
        "/api/v1": [(OPEN, "POST", "", {"type": "GET_HEALTH"})],
        "/api/v1/scheduler": [(OPEN, "POST", "", subscription())],
        "/flags": get(DENIED),
        "/metrics": get(DENIED),
        "/metrics/agents": get(DENIED),
        "/metrics/snapshot": get(DENIED),
        "/logging/toggle": get(DENIED),
        "/files/debug": get(DENIED),
        "/files/browse": get(DENIED, log),
        "/files/read": get(DENIED, log),
        "/files/download": get(DENIED, log),
        "/weights": [(DENIED, "PUT", "", [{"role": ROLE, "weight": 2}]), *get(FILTERED)],
        "/quota": [
            (DENIED, "POST", "", {**quota, "role": f"{ROLE}-2"}),
            *get(FILTERED),
            (DENIED, "DELETE", f"/{ROLE}-2", None),
        ],
        "/maintenance/schedule": [(DENIED, "POST", "", SCHEDULE), *get(FILTERED)],
        "/maintenance/status": get(FILTERED),
        "/machine/down": [(DENIED, "POST", "", MACHINES)],
        "/machine/up": [(DENIED, "POST", "", MACHINES)],
        "/state": get(FILTERED),
        "/state-summary": get(FILTERED),
        "/slaves": get(FILTERED),
        "/frameworks": get(FILTERED),
        "/tasks": get(FILTERED),
        "/roles": get(FILTERED),
        "/reserve": [(DENIED, "POST", "", form("resources", dynamic(None)))],
        "/unreserve": [(DENIED, "POST", "", form("resources", dynamic("admin")))],
        "/create-volumes": [(DENIED, "POST", "", form("volumes", [volume(2)]))],
        "/destroy-volumes": [(DENIED, "POST", "", form("volumes", [volume(2)]))],
        "/teardown": [(UNKNOWN, "POST", "", f"frameworkId={framework_id}".encode())],
    }


def subscription():
    info = {"name": "probe", "user": "nobody"}
    return {"type": "SUBSCRIBE", "subscribe": {"framework_info": info, "suppressed_roles": ["*"]}}


def registration():
    info = {"hostname": "spare", "port": 1, "resources": [scalar("ports_free", 1)]}
    capabilities = [{"type": "AGENT_DRAINING"}]
    register = {"agent_info": info, "capabilities": capabilities}
    return from_object(agent_pb2.Calls, {"calls": [{"type": "REGISTER", "register": register}]})


class Scene:
    """A secure cluster and its four kinds of caller."""

    def __init__(self, cluster):
        self.cluster = cluster
        base = cluster.anonymous()
        tokens = {
            "wrong": "0" * 64,
            "guest": cluster.token("guest"),
            "admin": cluster.token("admin"),
        }
        self.callers = {"anonymous": base}
        self.callers |= {name: base.with_authorization(f"Bearer {t}") for name, t in tokens.items()}

    def http(self, caller, path, body=None, method=None, headers=None):
        identity, port = self.callers[caller], self.cluster.http_port
        return request(identity, port, path, body, method=method, headers=headers)

    def rpc(self, caller, path, message):
        """Send one message, and return the status as an HTTP code and the first response."""
        identity, done = self.callers[caller], threading.Event()

        def requests():
            yield message.SerializeToString()
            if isinstance(message, (sched.Calls, agent_pb2.Calls)):
                done.wait()

        with rpc.open_blocking_channel(self.cluster.address, identity) as channel:
            options = {"timeout": LIMIT_S, "metadata": identity.metadata()}
            responses = channel.stream_stream(path)(requests(), **options)
            try:
                return 200, next(responses, b"")
            except grpc.RpcError as error:
                return RPC_STATUS.get(error.code(), error.code()), (error.details() or "").encode()
            finally:
                done.set()
                responses.cancel()

    def check(self, name, expected, send):
        """Send a request as each caller, with admin last because it may change the cluster."""
        answers = {caller: send(caller) for caller in self.callers}
        statuses = [200 if status in (202, 302, 307) else status for status, _ in answers.values()]
        anonymous, guest = 200 if expected == PUBLIC else 401, 403 if expected == DENIED else 200
        if expected == UNKNOWN:
            guest = 400 if statuses[2] == 400 else 404
            assert b": unknown" in answers["guest"][1], name
        assert statuses == [anonymous, anonymous, guest, 200], (name, answers)
        assert HIDDEN.encode() not in answers["guest"][1] or expected in (DENIED, UNKNOWN), name
        if expected == DENIED:
            assert b"principal 'guest' is not authorized for" in answers["guest"][1], name
        if expected == FILTERED:
            assert HIDDEN.encode() in answers["admin"][1], name


@pytest.fixture(scope="module", params=["grpc", "lean"])
def scene(request, tmp_path_factory):
    # gRPC asks for no certificate, so that the calls of every caller reach the master.
    directory = tmp_path_factory.mktemp("endpoints")
    cluster = SecureCluster(directory, front=request.param, tls_require_client_cert="never")
    made = Scene(cluster)
    credential = directory / "credential.json"
    credential.write_text(json.dumps({"principal": "admin", "secret": cluster.token("admin")}))
    with cluster:
        resources = f"cpus:1;mem:256;disk:0;disk({ROLE}):10;fpgas:1"
        cluster.start_agent("a", resources, devices="fpgas", credential=str(credential))
        yield made


@pytest.fixture
def running(scene):
    """Run a hidden task, and yield its IDs as call arguments."""
    with Framework(scene.cluster.address, HIDDEN, driver={"identity": scene.callers["admin"]}) as f:
        task_id = f.launch(
            "echo output; sleep 600",
            task_id=f"{HIDDEN}-task",
            cpus=0.1,
            mem=32,
            max_completion_s=3600,
        )
        agent_id = f.status(task_id, TASK_RUNNING).agent_id.value
        ids = {"agent_id": agent_id, "framework_id": f.id, "task_id": task_id}
        yield {name: {name: {"value": value}} for name, value in ids.items()}


@pytest.mark.extended_except("lean")
def test_every_master_route_enforces_its_access_rule(scene, running):
    processes = json.loads(scene.http("admin", "/help?format=json")[1])["processes"]
    served = {each["text"].strip() for process in processes for each in process["endpoints"]}
    table = routes(*(running[name][name]["value"] for name in ("agent_id", "framework_id")))
    assert served == table.keys()
    for route, requests in table.items():
        for expected, method, suffix, body in requests:
            options = {"body": body, "method": method, "headers": HEADERS.get(route)}
            send = partial(scene.http, path=route + suffix, **options)
            scene.check(f"{method} {route}{suffix}", expected, send)
        # The prefixed and nested spellings of a route have the same rule.
        for path in (f"/master{route}", f"/{route}/"):
            if requests and requests[0][0] != PUBLIC:
                assert scene.http("anonymous", path)[0] == 401, path


@pytest.mark.extended_except("lean")
def test_console_api_requires_the_x_requested_with_header(scene):
    status, text = scene.http("admin", "/ui/api/session")
    assert (status, b"a request without X-Requested-With" in text) == (403, True), text


@pytest.mark.extended_except("lean")
def test_console_download_requires_an_unused_ticket(scene, running):
    framework, task = (running[name][name]["value"] for name in ("framework_id", "task_id"))
    path = f"/ui/api/download?framework={framework}&task={task}&path=stdout"
    assert scene.http("guest", path, headers=HEADERS["/ui/api"])[0] == 404
    ticket = urlencode(json.loads(scene.http("admin", path, headers=HEADERS["/ui/api"])[1]))
    statuses = [scene.http("anonymous", f"/ui/download?{each}")[0] for each in ("", ticket, ticket)]
    assert statuses == [404, 200, 404]


@pytest.mark.parametrize("transport", ["http", "grpc"])
@pytest.mark.extended_except("lean", "grpc-grpc")
def test_every_master_operator_call_enforces_its_access_rule(scene, running, transport):
    _, answer = scene.rpc("admin", "/mesos_py.v1.agent.AgentService/Connect", registration())
    spare_id = agent_pb2.Events.FromString(answer).events[0].registered.agent_id.value
    spare = {"agent_id": {"value": spare_id}}
    table = operator_calls(running["agent_id"], spare, running["framework_id"], running["task_id"])
    files = {"acls": "acls.json", "tokens": "tokens.json", "crl": "crl.pem"}
    directory = scene.cluster.identity_dir("policy")
    policy = {key: (directory / name).read_text() for key, name in files.items()}
    table |= {"GET_SECURITY_POLICY": (DENIED, None), "APPLY_SECURITY_POLICY": (DENIED, policy)}
    assert table.keys() | PLAN_CALLS.keys() == set(op.Call.Type.keys()) - {"UNKNOWN"}
    for name, (expected, payload) in table.items():
        call = {"type": name, **({name.lower(): payload} if payload else {})}
        if transport == "http":
            scene.check(name, expected, partial(scene.http, path="/api/v1", body=call))
        elif name in ("SUBSCRIBE", "LIST_FILES", "READ_FILE"):
            statuses = [scene.rpc(each, EXECUTE, op.Call(type=name))[0] for each in scene.callers]
            assert statuses == [401, 401, *[grpc.StatusCode.INVALID_ARGUMENT] * 2], name
        else:
            message = from_object(op.Call, call)
            scene.check(name, expected, partial(scene.rpc, path=EXECUTE, message=message))
    assert scene.cluster.audit(action="mark_agent_gone", principal="admin", request=spare)
    deleted = {"action": "delete_advance_reservation", "request": {"name": "demo"}}
    assert scene.cluster.audit(principal="admin", **deleted)
    assert scene.cluster.audit(action="login", outcome="denied", principal=None)


def test_every_resource_plan_call_enforces_its_access_rule(tmp_path):
    cluster = SecureCluster(tmp_path, allocator="plan", tls_require_client_cert="never")
    scene = Scene(cluster)
    with cluster:
        for name, (expected, payload) in PLAN_CALLS.items():
            call = {"type": name, **({name.lower(): payload} if payload else {})}
            scene.check(name, expected, partial(scene.http, path="/api/v1", body=call))
            message = from_object(op.Call, call)
            scene.check(name, expected, partial(scene.rpc, path=EXECUTE, message=message))
        versions = json.loads(scene.http("admin", "/api/v1", {"type": "GET_PLAN"})[1])["get_plan"]
        assert [each["author"] for each in versions["history"]] == ["admin"] * 2
        logged = {"message": "first", "sha256": hashlib.sha256(PLAN.encode()).hexdigest()}
        assert cluster.audit(action="apply_plan", principal="admin", request=logged)
    assert "schema" not in (tmp_path / "master.audit").read_text()


def test_resource_plan_calls_require_quota_and_role_permissions_on_all_roles(tmp_path):
    read = (Action.VIEW_ROLES, Action.GET_QUOTAS)
    write = (Action.UPDATE_QUOTAS, Action.UPDATE_WEIGHTS)
    everything = dict.fromkeys((*read, *write))
    # Each of these principals has the action in its name for only one role.
    principals = {str(each): {**everything, each: ["shown"]} for each in everything}
    principals |= {"reader": dict.fromkeys(read), "writer": dict.fromkeys(write)}
    cluster = SecureCluster(tmp_path, allocator="plan")
    for name, granted in principals.items():
        cluster.authority.issue_certificate(name)
        cluster.authority.grant(name, granted)

    def allowed(call, *args):
        try:
            call(*args)
        except Forbidden:
            return False
        return True

    with cluster:
        cluster.operator.apply_plan(PLAN)
        for name, granted in principals.items():
            may_read, may_write = (
                all(granted.get(each, []) is None for each in needed) for needed in (read, write)
            )
            with cluster.client(name) as client:
                assert allowed(client.plan) == may_read, name
                assert allowed(client.check_plan, PLAN) == may_read, name
                assert allowed(client.apply_plan, PLAN) == may_write, name
                shown = {c.path for group in client.plan_status().groups for c in group.consumers}
            assert ("shown" in shown, ROLE in shown) == (name != "writer", may_read), name


def test_every_master_rpc_enforces_its_access_rule(scene, running):
    ids = running["framework_id"] | running["agent_id"]
    log = {**running["framework_id"], **running["task_id"], "path": "stdout"}
    cursors = [{"task_id": running["task_id"]["task_id"]["value"], "path": "stdout"}]
    stdin = transfer_pb2.InputRequest(task_id="ended", **{k: v["value"] for k, v in ids.items()})
    relay = transfer_pb2.RelayRequest(
        framework_id=stdin.framework_id, task_id=cursors[0]["task_id"]
    )
    task = {"framework_id": stdin.framework_id, "task_id": relay.task_id}
    outputs = agent_pb2.OutputsRequest(**task, source=task)
    with Framework(scene.cluster.address, HIDDEN, driver={"identity": scene.callers["admin"]}) as f:
        f.status(task_id := f.launch("true", cpus=0.1, mem=32), TASK_FINISHED)
        ended = {"framework_id": {"value": f.id}, "task_id": {"value": task_id}}
    has_relay = scene.cluster.master.flags["front"] == "lean"
    upload = {"user": "nobody", "digest": hashlib.sha256(b"x").hexdigest()}
    snapshot = with_restoration(Snapshot(1, {}), 0, resume_runs=False).pack()
    restore = backup_pb2.RestoreRequest(snapshot=snapshot, force=True, check_only=True)
    table = {
        "OperatorService/WriteInput": (UNKNOWN, stdin),
        "OperatorService/OpenRelay": (UNKNOWN, relay),
        "OperatorService/PutUpload": (DENIED, transfer_pb2.PutUploadRequest(size=1, **upload)),
        "OperatorService/GetUpload": (DENIED, transfer_pb2.GetUploadRequest(**upload)),
        "OperatorService/ReadUpload": (DENIED, transfer_pb2.GetUploadRequest(**upload)),
        "RegistryService/Backup": (DENIED, backup_pb2.BackupRequest()),
        "RegistryService/Restore": (DENIED, restore),
        "RegistryService/RestoreUpload": (DENIED, transfer_pb2.PutUploadRequest(size=1, **upload)),
        "RegistryService/CopyUpload": (DENIED, transfer_pb2.GetUploadRequest(**upload)),
        "OperatorService/CallJobs": (OPEN, make_request("GET", "/jobs")),
        "OperatorService/Execute": (OPEN, op.Call(type=op.Call.GET_HEALTH)),
        "OperatorService/ReadLog": (UNKNOWN, from_object(agent_pb2.ReadLogRequest, log)),
        "OperatorService/GetOutputs": (DENIED, outputs),
        "OperatorService/RemoveSandbox": (UNKNOWN, from_object(agent_pb2.ReadLogRequest, ended)),
        "OperatorService/ReadOutput": (
            UNKNOWN,
            from_object(agent_pb2.OutputRequest, {**ids, "cursors": cursors}),
        ),
        "SchedulerService/Subscribe": (
            DENIED,
            from_object(sched.Calls, {"calls": [subscription()]}),
        ),
        "AgentService/Connect": (DENIED, registration()),
    }

    def send(caller, path, message):
        status, answer = scene.rpc(caller, path, message)
        # The two streams report a denial in their first event.
        return 403 if b"is not authorized" in answer else status, answer

    served = set()
    for module in pkgutil.iter_modules(mesos_py.v1.__path__):
        if not module.name.endswith("_pb2"):
            continue
        file = importlib.import_module(f"mesos_py.v1.{module.name}").DESCRIPTOR
        for method in (
            each for service in file.services_by_name.values() for each in service.methods
        ):
            path = f"/{method.containing_service.full_name}/{method.name}"
            name = path.rpartition(".")[2]
            if scene.rpc("anonymous", path, op.Call())[0] is not grpc.StatusCode.UNIMPLEMENTED:
                served.add(name)
                if method.name == "OpenRelay" and not has_relay:
                    statuses = [send(each, path, relay)[0] for each in scene.callers]
                    assert statuses == [401, 401, *[grpc.StatusCode.ABORTED] * 2]
                    continue
                scene.check(name, table[name][0], partial(send, path=path, message=table[name][1]))
    assert served == table.keys()


def test_scheduler_calls_on_another_principals_framework_are_refused(scene, running):
    framework = running["framework_id"]
    uuid = {"uuid": "A" * 22 + "=="}
    ids = running["task_id"] | running["agent_id"]
    info = {"name": "f", "user": "nobody", "id": framework["framework_id"]}
    payloads = {
        "SUBSCRIBE": {"framework_info": info},
        "UPDATE_FRAMEWORK": {"framework_info": info},
        "KILL": ids,
        "ACKNOWLEDGE": ids | uuid,
        "ACKNOWLEDGE_OPERATION_STATUS": running["agent_id"]
        | uuid
        | {"operation_id": {"value": "o"}},
        "SHUTDOWN": running["agent_id"] | {"executor_id": {"value": "e"}},
        "MESSAGE": running["agent_id"] | {"executor_id": {"value": "e"}, "data": "AA=="},
    }
    for name in sorted(set(sched.Call.Type.keys()) - {"UNKNOWN"}):
        call = {"type": name, **framework}
        if name.lower() in sched.Call.DESCRIPTOR.fields_by_name:
            call[name.lower()] = payloads.get(name, {})
        calls = from_object(sched.Calls, {"calls": [call]})
        for caller in ("anonymous", "wrong"):
            assert scene.http(caller, "/api/v1/scheduler", call)[0] == 401, name
            assert scene.rpc(caller, SUBSCRIBE, calls)[0] == 401, name
        (event,) = sched.Events.FromString(scene.rpc("guest", SUBSCRIBE, calls)[1]).events
        assert event.type == sched.Event.ERROR, name
        if name != "SUBSCRIBE":
            status, text = scene.http("guest", "/api/v1/scheduler", call)
            assert (status, b"is not a known framework" in text) == (400, True), text
    tasks = json.loads(scene.http("admin", "/tasks")[1])["tasks"]
    own = [each for each in tasks if each["framework_id"] == framework["framework_id"]["value"]]
    assert [each["state"] for each in own] == ["TASK_RUNNING"]
