"""Job control, /v2, uploads and the history under failovers, restarts and policy changes.

Before each request, `RightsOracle` and docs/reference/security/access-control.md predict its
outcome. An allowed request must take effect. A denied one must change nothing, and for an object
that the caller may not view, it must get the same reply as a request for an unknown one. The
isolation checks of `tests.kit.tenants` also run after every step.
"""

import contextlib
import hashlib
import inspect
import itertools
import json
import os
import random
from collections import Counter
from dataclasses import dataclass, field

import pytest

from mesos_py.errors import Forbidden, NotFound
from mesos_py.security.authorization.actions import Action
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1.transfer_pb2 import GetUploadRequest, PutUploadRequest
from tests.kit.tenant_services import DEPUTY, MONITOR, ROLE_ACTIONS, USER_ACTIONS, ServiceCluster
from tests.kit.tenants import ADMIN, ROLES, TENANTS, USERS

pytestmark = pytest.mark.long

SEEDS = {"full": 40, "long": 200}.get(os.environ.get("HYPOTHESIS_PROFILE"), 3)
SPARE_SEEDS = 20
STEPS = 50
# Requests are much cheaper than the checks between steps.
REQUESTS_PER_STEP = 11
ALLOWED, FORBIDDEN, HIDDEN = "allowed", "forbidden", "hidden"
JOBS, APPS, GROUPS = "/jobs/v1/jobs", "/v2/apps", "/v2/groups"
UNKNOWN = "nobody-0"
PRINCIPALS = (*TENANTS, ADMIN, DEPUTY, MONITOR)


@dataclass
class Job:
    name: str
    owner: str
    # The user and role of each version, oldest first.
    versions: dict = field(default_factory=dict)
    instances: int = 1
    stopped: bool = False

    @property
    def group(self):
        return self.name.partition("/")[0]

    @property
    def user(self):
        return self.versions[max(self.versions)][0]

    @property
    def role(self):
        return self.versions[max(self.versions)][1]


def outcome(*, visible, allowed):
    return HIDDEN if not visible else ALLOWED if allowed else FORBIDDEN


class ServiceRun:
    """A sequence of random steps. Each step and each kind of request is a method."""

    def __init__(self, seed, cluster, reached):
        self.rng = random.Random(seed)
        self.cluster, self.oracle, self.reached = cluster, cluster.oracle, reached
        self.numbers = itertools.count(1)
        self.jobs, self.deleted, self.uploaded = {}, [], set()
        self.steps = {
            self.delegate: 16,
            self.change_tenant_rights: 3,
            self.exit_containers: 6,
            self.wait: 4,
            self.fail_over: 3,
            cluster.restart_scheduler: 1,
            self.restart_agent: 1,
        }
        self.requests = {
            self.create: 4,
            self.redefine: 6,
            self.control: 16,
            self.read: 8,
            self.read_earlier_version: 3,
            self.list_jobs: 4,
            self.upload: 2,
            self.download: 1,
            self.read_history: 2,
            self.open_sandbox: 4,
            self.kill_task: 2,
        }

    async def run(self):
        for _ in range(STEPS):
            await self._take(self.steps)
            self.cluster.advance(0.02)
            for _ in range(REQUESTS_PER_STEP):
                await self._take(self.requests)
                self.cluster.settle()
            self.cluster.check()

    async def _take(self, choices):
        result = self.rng.choices(list(choices), list(choices.values()))[0]()
        if inspect.isawaitable(result):
            await result

    def principal(self, owner):
        return self.rng.choice((owner, owner, DEPUTY, DEPUTY, DEPUTY, DEPUTY, *PRINCIPALS))

    def rarest(self, draw):
        """Draw several requests, and return the one whose rule and outcome were reached least."""
        return min((draw() for _ in range(8)), key=lambda each: self.reached[each[:2]])

    # --- Faults and policy changes ---------------------------------------------------------------

    def delegate(self):
        """Give the deputy all rights of both tenants, except some for one or two actions."""
        users = {user for tenant in TENANTS for user in USERS[tenant]}
        rights = dict.fromkeys(USER_ACTIONS, users) | dict.fromkeys(ROLE_ACTIONS, ROLES[ADMIN])
        rights[Action.TEARDOWN_FRAMEWORKS] = set(TENANTS)
        for action in self.rng.sample(list(rights), self.rng.randint(1, 2)):
            rights[action] = {each for each in sorted(rights[action]) if self.rng.random() < 0.4}
        self.oracle.delegated = rights
        self.cluster.apply_policy()

    def change_tenant_rights(self):
        tenant = self.rng.choice(TENANTS)
        for granted, possible in ((self.oracle.users, USERS), (self.oracle.roles, ROLES)):
            granted[tenant] = set(self.rng.sample(possible[tenant], self.rng.choice((1, 2, 2))))
        self.cluster.apply_policy()

    def exit_containers(self):
        for node in self.cluster.nodes:
            for id, each in list(node.state.containers.items()):
                if each.terminating or self.rng.random() < 0.2:
                    node.exit(id)

    def wait(self):
        self.cluster.advance(11)

    async def fail_over(self):
        await self.cluster.recorder.flush()
        self.cluster.fail_over()
        for node in self.cluster.nodes:
            node.connect()

    def restart_agent(self):
        node = self.rng.choice(self.cluster.nodes)
        node.restart_agent()
        node.connect()

    # --- Jobs and /v2 ----------------------------------------------------------------------------

    def expect(self, rule, expected, principal, name, method, path, body=None):
        """Send a request about the job `name`, and return the reply's text if it is allowed."""
        cluster, before = self.cluster, dict(self.cluster.world.records)
        query = {"force": "true"} if method != "GET" and path.startswith((APPS, GROUPS)) else {}
        status, text = cluster.send(principal, method, path, body, **query)
        what = f"{rule} of {name} by {principal} should be {expected}: {status} {text}"
        self.reached[rule, expected] += 1
        if expected == ALLOWED:
            assert status < 300, what
            return text
        assert status == {FORBIDDEN: 403, HIDDEN: 404}[expected], what
        assert "payload" not in text, what
        assert cluster.world.records == before, what
        if expected == HIDDEN:
            name = name.partition("/")[0]
            unknown = cluster.send(principal, method, path.replace(name, UNKNOWN), body, **query)
            assert (status, text.replace(name, UNKNOWN)) == unknown, what
        return None

    def confirm(self, job, user, role):
        """Check that the administrator sees the job as the model has it, and note its version."""
        status = json.loads(self.cluster.send(ADMIN, "GET", f"{JOBS}/{job.name}")[1])
        assert (status["owner"], status["user"], status["role"]) == (job.owner, user, role)
        assert (status["instances"], status["state"].startswith("stop")) == (
            job.instances,
            job.stopped,
        )
        job.versions[status["version"]] = user, role

    def may_launch(self, principal, job, user, role):
        return all(self.oracle.launches_as(each, user, role) for each in (principal, job.owner))

    def lists(self, principal, user):
        return principal == MONITOR or self.oracle.sees(principal, user)

    def as_owner(self, rule, principal, job):
        """Return whether a request is open to a job's owner without any right to its user."""
        is_open = rule in ("job list", "job status", "job stop", "job delete")
        may_stop = self.oracle.may(principal, Action.TEARDOWN_FRAMEWORKS, job.owner)
        return is_open and principal == job.owner and may_stop

    def identity(self, owner):
        """Choose a user and a role, usually from those that the owner may ever have."""
        source = owner if self.rng.random() < 0.8 else self.rng.choice(TENANTS)
        return self.rng.choice(USERS[source]), self.rng.choice(ROLES[source])

    def define(self, verb, allowed, principal, job, user, role):
        shared = {"user": user, "role": role, "cpus": 0.1, "instances": 1}
        command = f"payload {next(self.numbers)}"
        # In an app, the role "*" asks for the default.
        if role == "*" or self.rng.random() < 0.2:
            document = {"name": job.name, "type": "service", "command": command, "mem": "32MB"}
            rule, request = f"job {verb}", ("POST", JOBS, {"job": document | shared})
        else:
            app = {"cmd": command, "mem": 32, "portDefinitions": []} | shared
            rule, request = f"app {verb}", ("PUT", f"{APPS}/{job.name}", app)
            if verb == "redefine" and self.rng.random() < 0.4:
                body = {"apps": [app | {"id": "app"}]}
                rule, request = "group redefine", ("PUT", f"{GROUPS}/{job.group}", body)
        if rule == "job redefine" and self.gets_own_job(principal, job):
            self.check_namesake(principal, job, request[2])
        # Marathon IDs are shared, so a refusal may show that a name is taken.
        elif self.expect(rule, ALLOWED if allowed else FORBIDDEN, principal, job.name, *request):
            job.instances, job.stopped = 1, False
            self.jobs[job.name] = job
            self.confirm(job, user, role)

    def gets_own_job(self, principal, job):
        controls = self.oracle.may(principal, Action.TEARDOWN_FRAMEWORKS, job.owner)
        return principal != job.owner and not (controls and self.oracle.sees(principal, job.user))

    def check_namesake(self, principal, job, body):
        """Check that applying the name means a new job, and that naming the owner is refused."""
        cluster, before = self.cluster, dict(self.cluster.world.records)
        status, text = cluster.send(
            principal, "POST", JOBS, body | {"if_version": max(job.versions)}
        )
        assert (status, f"'{job.name}@{principal}' does not exist" in text) == (409, True), text
        status, text = cluster.send(principal, "POST", JOBS, body | {"owner": job.owner})
        assert status == (403 if self.oracle.sees(principal, job.user) else 404), text
        assert cluster.world.records == before

    def create(self):
        if len(self.jobs) < 4:
            owner = self.rng.choice(TENANTS)
            job, (user, role) = (
                Job(f"{owner}-{next(self.numbers)}x/app", owner),
                self.identity(owner),
            )
            self.define(
                "create", self.oracle.launches_as(owner, user, role), owner, job, user, role
            )

    def pick(self):
        if not self.jobs:
            return None, None
        job = self.rng.choice(list(self.jobs.values()))
        return job, self.principal(job.owner)

    def may_edit(self, principal, job):
        may = self.oracle.may
        return (
            self.oracle.sees(principal, job.user)
            and may(principal, Action.TEARDOWN_FRAMEWORKS, job.owner)
            and (principal == job.owner or may(principal, Action.RUN_TASKS, job.user))
        )

    def redefine(self):
        def draw():
            job, principal = self.pick()
            user, role = self.identity(job.owner)
            edits = self.may_edit(principal, job)
            launches = self.may_launch(principal, job, user, role)
            # Each of the two conditions must be seen to deny alone, with and without a new user.
            case = edits, launches, user == job.user
            return "redefinition", case, principal, job, user, role

        if self.jobs:
            rule, case, *request = self.rarest(draw)
            self.reached[rule, case] += 1
            self.define("redefine", all(case[:2]), *request)

    def draw_control(self):
        job, principal = self.pick()
        rule = self.rng.choice(STOPPED_CONTROLS if job.stopped else list(CONTROLS))
        instances = job.instances + ("scale up" in rule) - ("scale down" in rule)
        if not 0 <= instances <= 2 or (rule == "group scale up" and not job.instances):
            return self.draw_control()
        version = self.rng.choice(sorted(job.versions)[-2 if rule == "job rollback" else -1 :])
        _, path, launches = CONTROLS[rule]
        allowed = self.oracle.sees(principal, job.user)
        allowed &= self.oracle.may(principal, Action.TEARDOWN_FRAMEWORKS, job.owner)
        allowed &= not launches or self.may_launch(principal, job, *job.versions[version])
        sees = self.lists if path.startswith("/v2") else self.oracle.sees
        expected = outcome(visible=sees(principal, job.user), allowed=allowed)
        expected = ALLOWED if self.as_owner(rule, principal, job) else expected
        return rule, expected, principal, job, version, instances

    def control(self):
        if not self.jobs:
            return
        rule, expected, principal, job, version, instances = self.rarest(self.draw_control)
        body = {"version": version} if rule == "job rollback" else None
        body = {"instances": instances} if "scale" in rule else body
        body = {"scaleBy": 2} if rule == "group scale up" else body
        method, path, _ = CONTROLS[rule]
        request = method, path.format(job.name, group=job.group), body
        if (text := self.expect(rule, expected, principal, job.name, *request)) is None:
            return
        if rule == "job rollback":
            # A rollback can also restore the count, and must then say so.
            changes = {each["field"]: each["new"] for each in json.loads(text)["diff"]}
            instances = changes.get("instances", instances)
        if rule.endswith("delete"):
            self.deleted.append(self.jobs.pop(job.name))
            assert self.cluster.send(ADMIN, "GET", f"{APPS}/{job.name}")[0] == 404
        else:
            job.instances, job.stopped = instances, rule == "job stop"
            self.confirm(job, *job.versions[version])

    def read(self):
        job, principal = self.pick()
        if not job:
            return
        rule = self.rng.choice(list(READS))
        path, shows_command = READS[rule]
        reads = self.oracle.sees(principal, job.user)
        visible = self.lists(principal, job.user) if path.startswith("/v2") else reads
        resolves = reads or self.as_owner("job status", principal, job)
        for name in (job.name, f"{job.name}@{job.owner}"):
            _, text = self.cluster.send(principal, "GET", f"{JOBS}:resolve", name=name)
            assert (json.loads(text)["work"] is not None) == resolves, f"{principal}: {text}"
        expected = ALLOWED if visible or self.as_owner(rule, principal, job) else HIDDEN
        text = self.expect(
            rule, expected, principal, job.name, "GET", path.format(job.name, group=job.group)
        )
        if text and (shows_command or not reads):
            assert ("payload" in text) == reads, f"{rule} shows {principal}: {text}"

    def read_earlier_version(self):
        def draw():
            job, principal = self.pick()
            number = self.rng.choice(sorted(job.versions)[-3:])
            if not self.oracle.sees(principal, job.user):
                return "job export", HIDDEN, principal, job, number
            visible = self.oracle.sees(principal, job.versions[number][0])
            return "earlier version", ALLOWED if visible else HIDDEN, principal, job, number

        if self.jobs:
            rule, expected, principal, job, number = self.rarest(draw)
            path = f"{JOBS}/{job.name}:export"
            status, text = self.cluster.send(principal, "GET", path, version=str(number))
            assert (status, "payload" in text) == (
                (200, True) if expected == ALLOWED else (404, False)
            )
            self.reached[rule, expected] += 1

    def list_jobs(self):
        principal, rule = self.rng.choice(PRINCIPALS), self.rng.choice(list(LISTINGS))
        sees = self.oracle.sees if rule == "job list" else self.lists
        (status, text), (_, whole) = (
            self.cluster.send(each, "GET", LISTINGS[rule]) for each in (principal, ADMIN)
        )
        assert status == 200, text
        for job in (*self.jobs.values(), *self.deleted):
            if job.name in whole:
                visible = sees(principal, job.user) or self.as_owner(rule, principal, job)
                assert (job.name in text) == visible, f"{rule} of {principal}: {job.name}: {text}"
                self.reached[rule, ALLOWED if visible else HIDDEN] += 1
        assert principal != MONITOR or "payload" not in text

    # --- Uploads ---------------------------------------------------------------------------------

    async def fetch(self, principal, user, data):
        request = GetUploadRequest(user=user, digest=hashlib.sha256(data).hexdigest())
        chunks = self.cluster.uploads.get(request, self.cluster.caller(principal))
        return b"".join([chunk.data async for chunk in chunks])

    async def upload(self):
        owner = self.rng.choice(TENANTS)
        principal, (user, _) = self.principal(owner), self.identity(owner)
        data = f"archive {next(self.numbers)}".encode()
        digest = hashlib.sha256(data).hexdigest()
        request = PutUploadRequest(user=user, digest=digest, size=len(data), data=data)
        allowed = self.oracle.may(principal, Action.RUN_TASKS, user)
        with contextlib.nullcontext() if allowed else pytest.raises(Forbidden):
            await self.cluster.uploads.put(request, self.cluster.caller(principal))
        self.reached["upload", ALLOWED if allowed else FORBIDDEN] += 1
        if allowed:
            assert await self.fetch("node", user, data) == data
            self.uploaded.add((user, data))
        with pytest.raises(NotFound):
            await self.fetch("node", "root" if allowed else user, data)

    async def download(self):
        if self.uploaded:
            user, data = self.rng.choice(sorted(self.uploaded))
            principal = self.rng.choice((*PRINCIPALS, "node"))
            allowed = principal in (ADMIN, "node")
            with contextlib.nullcontext() if allowed else pytest.raises(Forbidden):
                assert await self.fetch(principal, user, data) == data
            self.reached["download", ALLOWED if allowed else FORBIDDEN] += 1

    # --- Tasks and their history -----------------------------------------------------------------

    def started(self):
        """Return the user of each task whose process has started, by the task's unique name."""
        launches = self.oracle.launches.items()
        return {name: each.seen["task"] for name, each in launches if "task" in each.seen}

    async def ask(self, principal, **fields):
        return await self.cluster.operator.answer(op.Call(**fields), self.cluster.caller(principal))

    async def ended(self, principal):
        response = await self.ask(principal, type=op.Call.GET_TASK_HISTORY)
        return {each.task.name for each in response.get_task_history.records}

    async def usage(self, principal):
        query = {"type": op.Call.GET_USAGE_REPORT, "get_usage_report": {"by": "user"}}
        report = (await self.ask(principal, **query)).get_usage_report
        return {row.name: row.tasks for row in report.rows}

    async def read_history(self):
        principal, users = self.principal(self.rng.choice(TENANTS)), self.started()
        shown, whole = await self.ended(principal), await self.ended(ADMIN)
        assert shown <= whole
        for name in sorted(whole & users.keys()):
            visible = self.oracle.sees(principal, users[name])
            assert (name in shown) == visible, f"the history of {principal}: {name}"
            self.reached["history", ALLOWED if visible else HIDDEN] += 1
        shown, whole = await self.usage(principal), await self.usage(ADMIN)
        assert shown == {user: n for user, n in whole.items() if self.oracle.sees(principal, user)}
        self.reached.update(("usage", ALLOWED if user in shown else HIDDEN) for user in whole)

    def in_memory(self):
        frameworks = self.cluster.world.cluster.frameworks.values()
        tasks = [task for f in frameworks for task in (*f.tasks.values(), *f.completed_tasks)]
        return {task.name for task in tasks}

    async def open_sandbox(self):
        users, recent = self.started(), self.in_memory()
        if not (names := sorted((await self.ended(ADMIN) | recent) & users.keys())):
            return

        def draw():
            name = self.rng.choice(names)
            principal = self.principal(self.oracle.launches[name].principal)
            allowed = self.oracle.may(principal, Action.ACCESS_SANDBOXES, users[name])
            # Without the right to view it, a task cannot be found in the history.
            visible = self.oracle.sees(principal, users[name]) or (allowed and name in recent)
            rule = "recent sandbox" if name in recent else "stored sandbox"
            return rule, outcome(visible=visible, allowed=allowed), principal, name

        rule, expected, principal, name = self.rarest(draw)

        def send(ids):
            request, caller = agent_pb2.ReadLogRequest(**ids), self.cluster.caller(principal)
            return self.cluster.operator.sandboxes.list_files(request, caller)

        relayed = await self.expect_of_task(rule, expected, principal, name, send)
        if expected == ALLOWED:
            assert relayed == (name, [] if principal == ADMIN else [users[name]])

    async def expect_of_task(self, rule, expected, principal, name, send):
        """Call `send` with the IDs of a task, and return its result if it is allowed."""
        launch = self.oracle.launches[name]
        ids = {"framework_id": {"value": launch.framework_id}, "task_id": {"value": launch.task_id}}
        self.reached[rule, expected] += 1
        if expected == ALLOWED:
            return await send(ids)
        with pytest.raises(Forbidden if expected == FORBIDDEN else NotFound) as denied:
            await send(ids)
        if expected == HIDDEN:
            sees = self.oracle.may(principal, Action.VIEW_FRAMEWORKS, launch.seen["task"])
            key = "task_id" if sees else "framework_id"
            with pytest.raises(NotFound) as unknown:
                await send(ids | {key: {"value": UNKNOWN}})
            assert str(denied.value).replace(ids[key]["value"], UNKNOWN) == str(unknown.value)
        return None

    async def kill_task(self):
        users, node = self.started(), self.rng.choice(self.cluster.nodes)
        running = [id for id, each in node.state.containers.items() if not each.terminating]
        if not running:
            return

        def draw():
            name = self.oracle.containers[container := self.rng.choice(running)]
            principal = self.principal(owner := self.oracle.launches[name].principal)
            allowed = self.oracle.may(principal, Action.TEARDOWN_FRAMEWORKS, owner)
            visible = allowed or self.oracle.sees(principal, users[name])
            return "kill", outcome(visible=visible, allowed=allowed), principal, name, container

        def send(ids):
            return self.ask(principal, type=op.Call.KILL_TASK, kill_task=ids)

        rule, expected, principal, name, container = self.rarest(draw)
        self.oracle.launches[name].may_end |= expected == ALLOWED
        await self.expect_of_task(rule, expected, principal, name, send)
        self.cluster.settle()
        assert bool(node.state.containers[container].terminating) == (expected == ALLOWED)


# The method, the path, and whether the request also needs the rights to launch the job.
CONTROLS = {
    "job stop": ("POST", JOBS + "/{}:stop", False),
    "job start": ("POST", JOBS + "/{}:start", True),
    "job restart": ("POST", JOBS + "/{}:restart", True),
    "job rollback": ("POST", JOBS + "/{}:rollback", True),
    "job scale up": ("POST", JOBS + "/{}:scale", True),
    "job scale down": ("POST", JOBS + "/{}:scale", False),
    "job delete": ("DELETE", JOBS + "/{}", False),
    "app restart": ("POST", APPS + "/{}/restart", True),
    "app scale up": ("PATCH", APPS + "/{}", True),
    "app kill": ("DELETE", APPS + "/{}/tasks", False),
    "app reset delay": ("DELETE", "/v2/queue/{}/delay", False),
    "app delete": ("DELETE", APPS + "/{}", False),
    "group scale up": ("PUT", GROUPS + "/{group}", True),
    "group delete": ("DELETE", GROUPS + "/{group}", False),
}
STOPPED_CONTROLS = ("job start", "job start", "job stop", "job delete", "app delete")
# The path, and whether the reply contains the command.
READS = {
    "job status": (JOBS + "/{}", False),
    "job history": (JOBS + "/{}:history", False),
    "job export": (JOBS + "/{}:export", True),
    "app": (APPS + "/{}", True),
    "app tasks": (APPS + "/{}/tasks", False),
    "app versions": (APPS + "/{}/versions", False),
    "group": (GROUPS + "/{group}", True),
    "group versions": (GROUPS + "/{group}/versions", False),
}
LISTINGS = {
    "job list": JOBS,
    "app list": APPS,
    "group list": GROUPS,
    "app task list": "/v2/tasks",
    "deployment list": "/v2/deployments",
}
DEFINITIONS = ("job create", "app create", "job redefine", "app redefine", "group redefine")
EVERY_CASE = {
    *(("redefinition", case) for case in itertools.product((False, True), repeat=3)),
    *itertools.product(
        (*CONTROLS, "kill", "recent sandbox", "stored sandbox"), (ALLOWED, FORBIDDEN, HIDDEN)
    ),
    *itertools.product(
        (*READS, *LISTINGS, "earlier version", "history", "usage"), (ALLOWED, HIDDEN)
    ),
    *itertools.product((*DEFINITIONS, "upload", "download"), (ALLOWED, FORBIDDEN)),
}


async def test_every_request_has_the_outcome_that_the_rights_predict(tmp_path, monkeypatch, caplog):
    # Without these, a busy machine could change what the history shows.
    monkeypatch.setattr("master.history.recorder.FLUSH_S", None)
    monkeypatch.setattr("master.history.reader.FLUSH_TIMEOUT_S", None)
    monkeypatch.setattr("master.uploads.store.MIN_FREE_BYTES", 0)
    reached = Counter()
    # A change of the product shifts the random choices, so a rare case may need more seeds.
    for seed in range(SEEDS + SPARE_SEEDS):
        if seed >= SEEDS and set(reached) == EVERY_CASE:
            break
        (directory := tmp_path / str(seed)).mkdir()
        async with contextlib.aclosing(ServiceCluster(directory)) as cluster:
            try:
                await ServiceRun(seed, cluster, reached).run()
            except BaseException as error:
                error.add_note(f"seed {seed}")
                raise
    assert "Traceback" not in caplog.text
    assert set(reached) == EVERY_CASE
