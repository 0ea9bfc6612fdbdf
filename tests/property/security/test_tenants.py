"""Two tenants and an administrator under restarts, failovers, ID reuse and policy changes.

No process may run as a user that its principal was not granted at launch, and no tenant may see or
change another's objects. The assertions are in `tests.kit.tenants`.
"""

import contextlib
import os
import random
import re

import pytest

from agent.core.state import records
from agent.core.state.agent_state import AgentState
from master.core import security_policy
from master.core.agents import ownership
from master.core.state import owners
from master.relay import access as relay_access
from mesos_py.errors import Conflict, Forbidden, NotFound
from mesos_py.resources import Resources
from mesos_py.security.caller import UNRESTRICTED
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.scheduler_pb2 import Call
from tests.kit.tenant_jobs import SECRET, JobCluster
from tests.kit.tenants import ADMIN, ROLES, TENANTS, USERS, Scheduler, TenantCluster, require_own

pytestmark = pytest.mark.long

SEEDS = {"fast": 5, "full": 400, "long": 2000}.get(os.environ.get("HYPOTHESIS_PROFILE"), 30)
STEPS = 120
ALL_USERS = ("", *(user for users in USERS.values() for user in users))


class Run:
    """A sequence of random steps, each of which is a method."""

    def __init__(self, seed, cluster=None):
        self.rng = random.Random(seed)
        self.cluster = cluster or TenantCluster()
        self.oracle = self.cluster.oracle
        self.ids = ["f1", "f2"]
        self.steps = {
            self.subscribe: 10,
            self.launch: 20,
            self.wait: 6,
            self.connect_agent: 8,
            self.fail_over: 2,
            self.restart_agent: 2,
            self.disconnect_agent: 2,
            self.disconnect_scheduler: 1,
            self.update_framework: 1,
            self.change_policy: 3,
            self.tear_down: 4,
            self.kill: 1,
            self.exchange_messages: 3,
            self.exit_container: 2,
        }

    def run(self):
        for _ in range(STEPS):
            self.rng.choices(list(self.steps), list(self.steps.values()))[0]()
            # A failover loses the writes that are still pending.
            self.cluster.advance(0.02, store=self.rng.random() < 0.7)
            self.cluster.check()
        return self

    def principal(self):
        return self.rng.choice((*TENANTS, *TENANTS, ADMIN))

    def user(self, principal):
        is_honest = principal == ADMIN or self.rng.random() < 0.7
        return self.rng.choice(USERS[principal] if is_honest else ALL_USERS)

    def scheduler(self):
        subscribed = [each for each in self.cluster.schedulers if each.framework_id]
        return self.rng.choice(subscribed) if subscribed else None

    def info(self, principal):
        return pb.FrameworkInfo(
            name=f"{principal}-framework",
            user=self.user(principal),
            role=self.rng.choice(ROLES[principal if self.rng.random() < 0.9 else ADMIN]),
            failover_timeout=self.rng.choice((0, 600, 600, 600)),
            checkpoint=True,
        )

    def subscribe(self):
        principal = self.principal()
        info = self.info(principal)
        if self.rng.random() < 0.9:
            info.id.value = self.rng.choice(self.ids[-4:])
        scheduler = Scheduler(principal, self.cluster.open_link(principal))
        self.cluster.schedulers.append(scheduler)
        subscribe = Call.Subscribe(framework_info=info, standby=self.rng.random() < 0.1)
        self.cluster.call(scheduler, type=Call.SUBSCRIBE, framework_id=info.id, subscribe=subscribe)
        self.cluster.settle(store=False)
        if scheduler.framework_id not in ("", *self.ids):
            self.ids.append(scheduler.framework_id)

    def launch(self):
        offered = [each for each in self.cluster.schedulers if each.offers]
        if not offered:
            self.rng.choice((self.subscribe, self.subscribe, self.connect_agent, self.wait))()
            return
        scheduler = self.rng.choice(offered)
        _, offer = scheduler.offers.popitem()
        task_id = f"t{self.rng.randrange(12)}"
        name = self.oracle.launch(scheduler.principal, scheduler.framework_id, task_id)
        task = pb.TaskInfo(name=name, agent_id=offer.agent_id, resources=amount(cpus=0.1, mem=8))
        task.task_id.value = task_id
        command = pb.CommandInfo(value="true")
        if self.rng.random() < 0.3:
            command.user = self.user(scheduler.principal)
        operation = self._operation(scheduler, task, command)
        accept = Call.Accept(offer_ids=[offer.id], operations=[operation])
        accept.filters.refuse_seconds = 0
        self.cluster.call(scheduler, type=Call.ACCEPT, accept=accept)

    def _operation(self, scheduler, task, command):
        kind = self.rng.choice(("command", "custom", "group", "group"))
        executor = pb.ExecutorInfo(
            executor_id=pb.ExecutorID(value=f"{kind}{self.rng.randrange(2)}"),
            name=f"{scheduler.principal}-executor",
            resources=amount(cpus=0.1, mem=32, disk=1),
        )
        if kind == "custom":
            executor.command.CopyFrom(command)
            task.executor.CopyFrom(executor)
        else:
            task.command.CopyFrom(command)
        if kind != "group":
            return pb.Offer.Operation(type=pb.Offer.Operation.LAUNCH, launch={"task_infos": [task]})
        executor.type = pb.ExecutorInfo.DEFAULT
        check = task.health_check
        check.type, check.command.value = pb.HealthCheck.COMMAND, "id"
        check.delay_seconds, check.interval_seconds, check.timeout_seconds = 0, 0.1, 0.1
        check.grace_period_seconds = 1e6
        group = {"executor": executor, "task_group": {"tasks": [task]}}
        return pb.Offer.Operation(type=pb.Offer.Operation.LAUNCH_GROUP, launch_group=group)

    def wait(self):
        self.cluster.advance(self.rng.choice((1, 11, 11, 11, 11, 80)))

    def connect_agent(self):
        away = [node for node in self.cluster.nodes if node.link is None]
        self.rng.choice(away or self.cluster.nodes).connect()

    def disconnect_agent(self):
        self.rng.choice(self.cluster.nodes).disconnect()

    def restart_agent(self):
        self.rng.choice(self.cluster.nodes).restart_agent()

    def fail_over(self):
        self.cluster.fail_over()

    def disconnect_scheduler(self):
        if scheduler := self.scheduler():
            self.cluster.disconnect(scheduler)

    def update_framework(self):
        if scheduler := self.scheduler():
            update = {"framework_info": self.info(scheduler.principal)}
            self.cluster.call(scheduler, type=Call.UPDATE_FRAMEWORK, update_framework=update)

    def change_policy(self):
        tenant = self.rng.choice(TENANTS)
        granted, possible = self.rng.choice(
            ((self.oracle.users, USERS), (self.oracle.roles, ROLES))
        )
        granted[tenant] = set(self.rng.sample(possible[tenant], self.rng.randint(1, 2)))
        self.cluster.apply_policy()

    def tear_down(self):
        principal, framework_id = self.principal(), self.rng.choice(self.ids[-4:])
        world = self.cluster.world
        known = world.cluster.frameworks.get(framework_id)
        with contextlib.suppress(Forbidden, NotFound):
            world.core.teardown(framework_id, world.clock.now(), self.cluster.caller(principal))
            assert principal in (ADMIN, known.info.principal)

    def kill(self):
        if scheduler := self.scheduler():
            task_id = f"t{self.rng.randrange(12)}"
            self.oracle.allow_end(scheduler.principal, scheduler.framework_id, task_id)
            self.cluster.call(scheduler, type=Call.KILL, kill={"task_id": {"value": task_id}})

    def exchange_messages(self):
        for node in self.cluster.nodes:
            for executor in [each for each in node.state.containers.values() if each.custom]:
                owner = self.oracle.launches[self.oracle.containers[executor.container_id]]
                node.core.on_executor_message(executor.key, owner.principal.encode())
                for scheduler in self.cluster.schedulers:
                    message = Call.Message(data=scheduler.principal.encode())
                    message.agent_id.value = node.state.agent_id
                    message.executor_id.value = executor.key[1]
                    self.cluster.call(scheduler, type=Call.MESSAGE, message=message)

    def exit_container(self):
        node = self.rng.choice(self.cluster.nodes)
        if node.state.containers:
            node.exit(self.rng.choice(sorted(node.state.containers)))


class JobRun(Run):
    """A run in which the principals also create jobs, and try to use each other's."""

    def __init__(self, seed):
        super().__init__(seed, JobCluster())
        self.steps |= {
            self.launch: 4,
            self.subscribe: 4,
            self.tear_down: 1,
            self.apply_job: 12,
            self.use_job: 12,
            self.cluster.restart_scheduler: 2,
        }

    def job_names(self, principal=ADMIN):
        names = [each["name"] for each in self.cluster.request(principal, "GET", "/jobs")["jobs"]]
        for name in names:
            require_own(principal, name, "the job")
        return names

    def apply_job(self):
        principal = self.principal()
        name = self.rng.choice([*self.job_names(), *(f"{principal}-{n}" for n in range(3))])
        owner = name.partition("-")[0]
        info = self.info(self.rng.choice((principal, owner)) if owner != ADMIN else ADMIN)
        job = {"name": name, "type": "service", "command": "true", "cpus": 0.1, "mem": "32MB"}
        job |= {"user": info.user or "root", "role": info.role, "secret_env": ["KEY"]}
        body = {"job": job, "secrets": {"env": {"KEY": SECRET}}}
        if principal not in (owner, ADMIN):
            self.apply_namesake(principal, name, body)
            return
        with contextlib.suppress(Conflict, Forbidden):
            self.cluster.request(principal, "POST", "/jobs", body)
            require_own(principal, name, "the definition of")
            assert job["user"] in self.oracle.users[owner]
            assert job["role"] in self.oracle.roles[owner]
        # Let the other steps try to take over the jobs' frameworks.
        self.ids += [each for each in self.cluster.world.cluster.frameworks if each not in self.ids]

    def apply_namesake(self, principal, name, body):
        """Check that applying another owner's name can only create a job of the caller's own."""
        request, job = self.cluster.request, body["job"]
        # The other checks infer a task's owner from its name, so this job must launch nothing.
        job["instances"] = 0
        before = request(ADMIN, "GET", f"/jobs/{name}:export")
        with contextlib.suppress(Forbidden):
            reply = request(principal, "POST", "/jobs", body)
            assert (reply["name"], reply["created"]) == (f"{name}@{principal}", True)
            assert request(principal, "GET", f"/jobs/{name}")["owner"] == principal
            assert job["user"] in self.oracle.users[principal]
            assert job["role"] in self.oracle.roles[principal]
            request(ADMIN, "DELETE", f"/jobs/{reply['name']}")
        assert request(ADMIN, "GET", f"/jobs/{name}:export") == before

    def use_job(self):
        principal, name = self.principal(), self.rng.choice(self.job_names() or ["none"])
        self.job_names(principal)
        reads = [("GET", each) for each in ("", ":history", ":export")]
        changes = [("POST", each) for each in (":stop", ":start", ":restart", ":rollback")]
        method, suffix = self.rng.choice([*reads, *changes, ("DELETE", "")])
        with contextlib.suppress(NotFound):
            with contextlib.suppress(Conflict, Forbidden):
                self.cluster.request(principal, method, f"/jobs/{name}{suffix}")
            require_own(principal, name, "the job")


def amount(**scalars):
    return Resources.of(**scalars).to_proto()


def run(seed, monkeypatch):
    # With odd seeds, the record of a removed framework expires at once, so its ID can be taken.
    monkeypatch.setattr(owners, "MAX_ENDED", 0 if seed % 2 else 100)
    return Run(seed).run()


@pytest.mark.parametrize("seed", range(SEEDS))
def test_tenants_stay_isolated_and_agents_end_with_the_latest_security_policy(seed, monkeypatch):
    cluster = run(seed, monkeypatch).cluster
    for node in cluster.nodes:
        node.connect()
    cluster.settle()
    cluster.advance(1)
    cluster.check()
    latest = security_policy.stored(cluster.world.cluster).version
    assert {node.keeper.status.version for node in cluster.nodes} == {latest}


@pytest.mark.parametrize("seed", range(SEEDS // 5))
def test_jobs_stay_isolated_and_the_administrator_can_always_delete_them(seed, caplog):
    run = JobRun(seed).run()
    cluster = run.cluster
    for tenant in TENANTS:
        cluster.oracle.roles[tenant] = set()
    cluster.apply_policy()
    cluster.fail_over()
    for node in cluster.nodes:
        node.connect()
    for name in run.job_names():
        cluster.request(ADMIN, "DELETE", f"/jobs/{name}")
    for _ in range(10):
        cluster.advance(11)
        for node in cluster.nodes:
            for id in [id for id, each in node.state.containers.items() if each.terminating]:
                node.exit(id)
    cluster.check()
    assert not run.job_names()
    frameworks = cluster.world.cluster.frameworks
    assert not any(frameworks[id].tasks for id in frameworks if id.startswith("jobs-"))
    assert "Traceback" not in caplog.text


def let_subscriptions_replace_the_user(monkeypatch):
    """Introduce a fault: containers follow their framework's record."""

    def framework(state, info):
        known = state.frameworks.setdefault(info.id.value, records.Framework(info))
        known.info = info
        state.journal.framework(info)
        return known

    monkeypatch.setattr(AgentState, "framework", framework)
    monkeypatch.setattr(owners.Owners, "user_of", lambda *_: None)
    # The framework's visibility would otherwise show the fault before a process does.
    monkeypatch.setattr("tests.kit.tenants.require_own", lambda *_: None)


def let_a_reused_id_inherit_containers(monkeypatch):
    monkeypatch.setattr(ownership, "remove_foreign", lambda *_: None)


def let_the_relay_skip_its_check(monkeypatch):
    authorize = relay_access.authorize
    monkeypatch.setattr(relay_access, "authorize", lambda c, r, _: authorize(c, r, UNRESTRICTED))


@pytest.mark.extended
@pytest.mark.parametrize(
    ("revert", "expected"),
    [
        (let_subscriptions_replace_the_user, r"(a health check|an exec) of \S+ runs as root, not"),
        (let_a_reused_id_inherit_containers, r"reaches (through its framework|an update of)"),
        (let_the_relay_skip_its_check, "reaches through the relay"),
    ],
)
def test_tenant_isolation_checks_detect_a_reverted_security_fix(revert, expected, monkeypatch):
    revert(monkeypatch)
    pattern, messages = re.compile(expected), []
    for seed in range(200):
        try:
            run(seed, monkeypatch)
        except AssertionError as error:
            if pattern.search(str(error)):
                return
            messages.append(str(error)[:100])
    pytest.fail(f"not detected; other failures: {messages}")
