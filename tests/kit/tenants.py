"""A secure cluster of real master and agent cores, with a record of what each principal launched.

Messages are delivered at once, and processes exist only as the effects that would start them. The
`Oracle` knows the rights and launches without asking the product.
"""

import contextlib
import itertools
import json
from dataclasses import dataclass, field, replace
from types import SimpleNamespace

from agent.api.access.calls import PORT_ACTIONS, TERMINAL_ACTIONS, authorize_stream
from agent.api.access.visibility import Visibility as AgentVisibility
from agent.core import operator_views
from agent.core.state.effects import LaunchContainer, SendExecutor, SendMaster, StartProbe
from agent.core.state.records import Exit
from agent.core.tasks import check_schedule, nested
from agent.default_executor import description
from master.api.operator.visibility import Visibility
from master.core import security_policy
from master.relay import access as relay_access
from mesos_py.errors import Conflict, Forbidden, InvalidValue, NotFound, Unavailable
from mesos_py.security.authorization import grants
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller, Login
from mesos_py.security.flags import SecurityFlags
from mesos_py.security.guard import Guard
from mesos_py.security.policy import contents
from mesos_py.security.policy.keeper import PolicyKeeper
from mesos_py.v1 import agent_pb2, executor_pb2
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.transfer_pb2 import RelayRequest
from tests.kit.agent.core import AgentWorld
from tests.kit.master.core import World
from tests.kit.master.secured import OPTIONS

ADMIN = "admin"
# The users and roles that each principal may ever be granted. No two principals share a user.
USERS = {"ann": ("ann1", "ann2"), "bob": ("bob1", "bob2"), ADMIN: ("root", "ops")}
ROLES = {"ann": ("*", "eng"), "bob": ("*", "ads"), ADMIN: ("*", "eng", "ads")}
TENANTS = ("ann", "bob")
Event = agent_pb2.Event


@dataclass
class Launch:
    """A task or executor, and the rights of its principal when it asked for it."""

    principal: str
    framework_id: str
    task_id: str
    users: frozenset
    roles: frozenset
    # Whether its owner, the administrator or a timeout has asked for its end.
    may_end: bool = False
    # The user of the first "task" and "container" process. They differ in a task group.
    seen: dict = field(default_factory=dict)


class Oracle:
    def __init__(self):
        self.users = {name: set(USERS[name]) for name in USERS}
        self.roles = {name: set(ROLES[name]) for name in ROLES}
        # By the unique name of a task, and by container ID.
        self.launches = {}
        self.containers = {}

    def acls(self):
        acls = {"permissive": False}
        grants.add_grants(acls, ADMIN, grants.ADMIN)
        grants.add_grants(acls, "node", grants.AGENT)
        for name in TENANTS:
            # A user stays reserved while its tenant has lost it. Otherwise the other could name it.
            grants.add_grants(acls, "auditor", {Action.VIEW_FRAMEWORKS: USERS[name]})
            wanted = grants.user_grants(name, sorted(self.roles[name]), sorted(self.users[name]))
            grants.add_grants(acls, name, wanted)
        return json.dumps(acls)

    def launch(self, principal, framework_id, task_id):
        key = (principal, framework_id, task_id)
        reused = any(
            key == (x.principal, x.framework_id, x.task_id) for x in self.launches.values()
        )
        name = f"{principal}-{len(self.launches)}"
        rights = frozenset(self.users[principal]), frozenset(self.roles[principal])
        self.launches[name] = Launch(principal, framework_id, task_id, *rights)
        if reused:
            # Of two tasks with one ID, the master kills the one that it learns of last.
            self.allow_end(*key)
        return name

    def allow_end(self, principal, framework_id, task_id=None):
        for each in self.launches.values():
            if (each.principal, each.framework_id) == (principal, framework_id):
                each.may_end |= task_id in (None, each.task_id)

    def process(self, name, part, user, what):
        launch, user = self.launches[name], user or "root"
        assert user in launch.users, f"{what} of {name} runs as {user}, not in {set(launch.users)}"
        assert launch.seen.setdefault(part, user) == user, f"{what} of {name} changed to {user}"


def require_own(viewer, name, what):
    """Check that a name, which starts with its principal, may reach `viewer`."""
    assert viewer in (ADMIN, name.partition("-")[0]), f"{viewer} reaches {what} {name}"


class Node(AgentWorld):
    """An agent whose containers start at once, and whose executors run whatever they get."""

    def __init__(self, cluster, name):
        super().__init__(registered=False, default_executor=("executor",))
        self.cluster, self.name, self.link = cluster, name, None
        self._ids.container_id = lambda: f"c{next(cluster.numbers)}"
        self._ids.uuid = lambda: next(cluster.numbers).to_bytes(16, "big")
        self.keeper = PolicyKeeper(Guard(SecurityFlags(acls=cluster.first_acls)))
        # What each executor process was told when it last subscribed.
        self.told_framework = {}
        self._handled = 0

    @property
    def state(self):
        return self.core.state

    def connect(self):
        world = self.cluster.world
        self.disconnect()
        self.link = self.cluster.open_link("node")
        self.state.info.hostname = self.name
        call = self.core.register_call("0", 1)
        call.register.agent_info.resources.add(name="disk", type=pb.Value.SCALAR).scalar.value = 999
        call.register.security_policy.CopyFrom(self.keeper.status)
        world.core.agent_call(self.link, call, world.clock.now())

    def disconnect(self):
        if self.link is not None:
            self.cluster.world.core.agent_disconnected(self.link, self.cluster.world.clock.now())
            self.lose_master()

    def lose_master(self):
        self.link = None
        self.core.on_disconnected()

    def restart_agent(self):
        self.disconnect()
        self.restart()
        for executor in list(self.state.containers.values()):
            self._subscribe(executor)

    def exit(self, container_id):
        self.core.on_container_ended(container_id, Exit(0), self.clock.now())

    def restart(self):
        self.effects.clear()
        self._handled = 0
        return super().restart()

    def pump(self):
        """Deliver the master's events and run the core's effects. Return whether any were due."""
        outbox = self.cluster.world.outbox
        events = [] if self.link is None else outbox.take(self.link)
        for event in events:
            self._receive(event)
        if self.link in outbox.closed:
            self.disconnect()
        self.collect()
        effects, self._handled = self.effects[self._handled :], len(self.effects)
        for effect in effects:
            self._run(effect)
        return bool(events or effects)

    def _send(self, call):
        if self.link is not None:
            self.cluster.world.core.agent_call(self.link, call, self.cluster.world.clock.now())

    def _receive(self, event):
        if event.type == Event.PING:
            self._send(agent_pb2.Call(type=agent_pb2.Call.PONG))
        elif event.type == Event.SECURITY_POLICY:
            self.keeper.install(event.security_policy)
            kind = agent_pb2.Call.UPDATE_SECURITY_POLICY
            self._send(agent_pb2.Call(type=kind, update_security_policy=self.keeper.status))
        else:
            assert event.type != Event.REFUSED, event
            before = {id for id, each in self.state.containers.items() if each.terminating}
            self._check_launch(event.run_tasks)
            self.core.on_master_event(event, self.clock.now())
            for id, each in self.state.containers.items():
                if each.terminating and id not in before:
                    name = self.cluster.oracle.containers[id]
                    assert self.cluster.oracle.launches[name].may_end, f"{name} ends: {event}"

    def _check_launch(self, event):
        for task in event.tasks:
            roles = self.cluster.oracle.launches[task.name].roles
            (role,) = event.framework_info.roles or [event.framework_info.role]
            assert role in roles, f"{task.name} uses a withdrawn role"

    def _run(self, effect):
        oracle = self.cluster.oracle
        if isinstance(effect, SendMaster):
            self._send(effect.call)
        elif isinstance(effect, LaunchContainer):
            spec = effect.spec
            name = oracle.containers[spec.container_id] = spec.holders[-1].name
            oracle.process(name, "container", spec.user, "the container")
            if len(spec.holders) == 1:
                oracle.process(name, "task", spec.user, "the command")
            self.core.on_container_started(spec.container_id, 100, self.clock.now())
            self._subscribe(self.state.containers[spec.container_id])
        elif isinstance(effect, SendExecutor) and effect.key in self.state.executors:
            self._run_executor(self.state.executors[effect.key], effect.event)
        elif isinstance(effect, StartProbe) and effect.container_id in self.state.containers:
            executor = self.state.containers[effect.container_id]
            if (found := check_schedule.find_check(executor, effect.kind)) is not None:
                user = description.user_of(found[0].info, executor.framework.info)
                oracle.process(found[0].info.name, "task", user, "a health check")

    def _subscribe(self, executor):
        if executor.custom:
            call = executor_pb2.Call.Subscribe()
            self.core.on_executor_subscribed(executor.key, call, self.clock.now())

    def _run_executor(self, executor, event):
        oracle = self.cluster.oracle
        owner = oracle.launches[oracle.containers[executor.container_id]]
        if event.HasField("subscribed"):
            self.told_framework[executor.container_id] = event.subscribed.framework_info
        if event.HasField("message"):
            sender = event.message.data.decode()
            assert sender == owner.principal, f"{sender} controls an executor of {owner.principal}"
            assert owner.seen["container"] in oracle.users[sender], f"{sender} lost that user"
        tasks = [event.launch.task] if event.HasField("launch") else []
        for task in (*tasks, *event.launch_group.task_group.tasks):
            assert oracle.launches[task.name].principal == owner.principal
            user = owner.seen["container"]
            if executor.default:
                user = description.user_of(task, self.told_framework[executor.container_id])
            oracle.process(task.name, "task", user, "a task")
            status = pb.TaskStatus(task_id=task.task_id, state=pb.TASK_RUNNING)
            status.uuid, status.source = self._ids.uuid(), pb.TaskStatus.SOURCE_EXECUTOR
            self.core.on_executor_update(executor.key, status, self.clock.now())

    def check(self):
        """Check the user of an `exec` in each container, and what each tenant sees here."""
        s, oracle = self.state, self.cluster.oracle
        for id, executor in s.containers.items():
            # A refused `exec` starts no process.
            with contextlib.suppress(InvalidValue):
                user = nested.parent_context(s, executor).user
                oracle.process(oracle.containers[id], "container", user, "an exec")
        for tenant in TENANTS:
            caller = Caller(self.keeper.guard.policy, Login(tenant, "token"))
            view = AgentVisibility(caller)
            for listing in (
                operator_views.frameworks,
                operator_views.executors,
                operator_views.tasks,
            ):
                text = str(listing(s, view))
                for other in USERS.keys() - {tenant}:
                    assert f"{other}-" not in text, f"the agent shows {tenant}: {text}"
            for id, name in oracle.containers.items():
                user = self.core.user_of(id)
                if user and caller.may(Action.ACCESS_SANDBOXES, user):
                    require_own(tenant, name, "the sandbox of")
                for needed in (PORT_ACTIONS, TERMINAL_ACTIONS):
                    with contextlib.suppress(Forbidden, NotFound):
                        authorize_stream(caller, s, id, needed)
                        require_own(tenant, name, "a stream to")


@dataclass
class Scheduler:
    principal: str
    link: int
    framework_id: str = ""
    offers: dict = field(default_factory=dict)


class TenantCluster:
    def __init__(self, agents=2, oracle=None):
        self.numbers = itertools.count(1)
        self.oracle = oracle or Oracle()
        self.first_acls = self.oracle.acls()
        self.world = World(replace(OPTIONS, max_completed_frameworks=1))
        self.keeper = PolicyKeeper(Guard(SecurityFlags(acls=self.first_acls)))
        self.schedulers = []
        self.nodes = [Node(self, f"host{number}") for number in range(agents)]
        self._observe()
        for node in self.nodes:
            node.connect()
        self.settle()

    def caller(self, principal):
        return Caller(self.keeper.guard.policy, Login(principal, "token"))

    def open_link(self, principal):
        link = self.world.link()
        self.world.core.link_opened(link, self.caller(principal))
        return link

    def call(self, scheduler, **fields):
        self.world.core.framework_call(scheduler.link, sched.Call(**fields), self.world.clock.now())

    def apply_policy(self):
        """Apply the oracle's rights as the next version of the policy."""
        c, now = self.world.cluster, self.world.clock.now()
        revision = contents.pack(contents.PolicyText(self.oracle.acls()))
        revision.version = security_policy.stored(c).version + 1
        security_policy.store(c, revision, lambda: self.keeper.install(revision), now)
        self.world.stored()
        self.world.core.acls_changed(now)

    def fail_over(self):
        """Replace the master by one that has only the durable records and the first policy."""
        self.world = self.world.successor()
        self.keeper = PolicyKeeper(Guard(SecurityFlags(acls=self.first_acls)))
        revision = security_policy.stored(self.world.cluster)
        self.keeper.install(revision)
        security_policy.distribute(self.world.cluster, revision, self.world.clock.now())
        self._observe()
        self.schedulers.clear()
        for node in self.nodes:
            node.lose_master()

    def _observe(self):
        def removed(framework):
            self.oracle.allow_end(framework.info.principal, framework.framework_id)

        ignored = (
            "task_added",
            "task_updated",
            "agent_changed",
            "agent_removed",
            "framework_changed",
        )
        handlers = dict.fromkeys(ignored, lambda *_: None)
        self.world.cluster.observer = SimpleNamespace(framework_removed=removed, **handlers)

    def settle(self, *, store=True):
        """Deliver messages until none is left. Without `store`, registry writes stay pending."""
        while True:
            if store:
                self.world.stored()
            busy = [node.pump() for node in self.nodes]
            busy += [self._pump(each) for each in list(self.schedulers)]
            if not any(busy) and not (store and self.world.outbox.writes):
                return

    def advance(self, seconds, *, store=True):
        self.world.advance(seconds)
        for node in self.nodes:
            node.advance(min(seconds, 1))
        self.settle(store=store)

    def _pump(self, scheduler):
        events = self.world.outbox.take(scheduler.link)
        for event in events:
            if event.HasField("subscribed"):
                scheduler.framework_id = event.subscribed.framework_id.value
            for offer in event.offers.offers:
                scheduler.offers[offer.id.value] = offer
            scheduler.offers.pop(event.rescind.offer_id.value, None)
            if event.HasField("message"):
                assert event.message.data.decode() == scheduler.principal
            if event.HasField("update"):
                self._on_update(scheduler, event.update.status)
        if scheduler.link in self.world.outbox.closed:
            self.disconnect(scheduler)
        return bool(events)

    def _on_update(self, scheduler, status):
        if container_id := status.container_status.container_id.value:
            require_own(scheduler.principal, self.oracle.containers[container_id], "an update of")
        if status.uuid:
            ack = {"agent_id": status.agent_id, "task_id": status.task_id, "uuid": status.uuid}
            self.call(scheduler, type=sched.Call.ACKNOWLEDGE, acknowledge=ack)

    def disconnect(self, scheduler):
        self.schedulers.remove(scheduler)
        self.world.core.framework_disconnected(scheduler.link, self.world.clock.now())

    def check(self):
        self.world.check()
        c = self.world.cluster
        for framework in (*c.frameworks.values(), *c.completed_frameworks.values()):
            tasks = [*framework.tasks.values(), *framework.completed_tasks]
            executors = framework.executors.values()
            for name in (*(each.name for each in tasks), *(each.info.name for each in executors)):
                # Its scheduler could kill it and read its updates.
                require_own(framework.info.principal, name, "through its framework")
            for task in framework.tasks.values():
                user = self.oracle.launches[task.name].seen.get("task")
                assert user in (None, framework.user_of(task)), f"the master misjudges {task.name}"
                for tenant in TENANTS:
                    self._check_relay(tenant, task, user)
            for tenant in TENANTS:
                view = Visibility(self.caller(tenant))
                # The administrator may run frameworks as any user, but the tests do not.
                if view.framework(framework.info):
                    require_own(tenant, framework.info.name, "the framework")
                for task in view.tasks(framework, tasks):
                    require_own(tenant, task.name, "the task")
        for node in self.nodes:
            node.check()

    def _check_relay(self, tenant, task, user):
        """Check that the relay connects a tenant to its own tasks, and hides all others."""
        request = RelayRequest(framework_id=task.framework_id, task_id=task.task_id)
        try:
            # These errors come after the authorization.
            with contextlib.suppress(Conflict, Unavailable):
                relay_access.authorize(self.world.cluster, request, self.caller(tenant))
        except NotFound:
            assert user not in self.oracle.users[tenant], f"no relay for {tenant} to {task.name}"
        else:
            require_own(tenant, task.name, "through the relay")
            assert user in (None, *self.oracle.users[tenant]), f"a relay to the withdrawn {user}"
