"""The real master core with model agents and a simulated operator."""

from dataclasses import replace
from functools import partial

from master.core import explain
from master.core.agents import maintenance
from master.core.calendar import reservations
from master.core.roles import policies
from master.core.state.cluster import Options
from master.simulator.cluster import NEVER_S, allocator_factory
from master.simulator.task_clock import TaskClock
from mesos_py.allocation import AllocatorOptions
from mesos_py.resources import Resources
from mesos_py.v1 import calendar_pb2, maintenance_pb2
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.agent_pb2 import Call, Event
from tests.kit.master.virtual import VirtualMaster
from tests.kit.sharing import sizes
from tests.kit.sharing.scenario import Role
from tests.kit.sharing.sizes import NOTHING, UNLIMITED
from tests.kit.sharing.state import Task, Violation, path_of

# The time from a kill to the task's exit.
EXIT_S = 0.5
# The time from a failover until every agent is back, and every scheduler that has kept running.
RECOVERY_S = 3.0
# The time that a scheduler takes to restart.
RESTART_S = 10.0
# Heartbeats and pings would only add events.
_OPTIONS = Options(durable=True, heartbeat_s=NEVER_S, agent_ping_s=NEVER_S)
# With more timers and calls than this while nothing changes, the master or a scheduler is polling.
_MAX_IDLE_INPUTS = 500
# With a usage half-life, the master samples, publishes and stores usage this often in all.
_USAGE_SAMPLE_S = 4
# The master also looks this often for users who keep others waiting.
_HOUSEKEEPING_S = 1800
_PORTS = Resources.parse("ports:[31000-31099]").to_proto()


class Cluster(VirtualMaster):
    """The leading master's core and its peers."""

    def __init__(self, state, **allocator_options):
        self.state = state
        self.schedulers = {}
        self.agents = {host: ModelAgent(self, host) for host in state.agents}
        self.restarting = set()
        self._revocations = []
        self._idle_inputs = state.version, 0.0, 0
        factory = allocator_factory("plan" if state.scenario.plan else "drf")
        options = replace(_OPTIONS, usage_half_life_s=state.scenario.half_life_s)
        allocator_options.setdefault("fair_share_wait_s", state.scenario.fair_share_wait_s)
        super().__init__(
            state.loop, options, lambda: factory(AllocatorOptions(**allocator_options))
        )
        for agent in self.agents.values():
            agent.register()
        if state.scenario.plan:
            self.apply_plan(_plan_file(state))
        else:
            changes = [policies.Change(each.name, _policy(each)) for each in _all_roles(state)]
            self.core.update_roles(changes, self.now(), lambda: None, force=True)
            self._deliver()

    def restart(self, fault):
        """Restart a user's schedulers, the master, or both."""
        self.restarting = {each for x, each in self.schedulers.items() if x.job.user == fault.user}
        if not fault.spares_master:
            self._fail_over()
        for scheduler in dict.fromkeys(self.schedulers.values()):
            if scheduler in self.restarting:
                self.state.fault("a scheduler stops")
                scheduler.stop()
                self.after(RESTART_S, partial(self._start_again, scheduler))

    def _start_again(self, scheduler):
        self.state.fault("a scheduler starts again")
        scheduler.subscribe()
        self.restarting.discard(scheduler)

    def _fail_over(self):
        """Replace the master with one that reads the same registry."""
        self.state.fault("the master fails over")
        for peer in self._peers.values():
            peer.link = None
        self._peers.clear()
        self._elect(self.core.cluster.epoch + 1)
        # Schedulers reconnect first, because the model agents do not repeat a status update.
        for scheduler in dict.fromkeys(self.schedulers.values()):
            if scheduler not in self.restarting:
                self.after(0.5, scheduler.subscribe)
        for number, agent in enumerate(self.agents.values()):
            self.after(1 + 0.25 * number, agent.register)

    def lose(self, host):
        self.agents.pop(host).leave()
        self.state.fault(f"h{host} is lost", host)

    def book(self, window):
        """Create an advance reservation, or schedule maintenance without ever starting it."""
        c, state = self.core.cluster, self.state
        hosts = [f"h{host}" for host in window.hosts if host in state.agents]
        start_ns, end_ns = (
            int((self.start_wall_s + x) * 1e9) for x in (window.start_s, window.end_s)
        )
        if not hosts:
            return
        if window.role:
            # One reservation for each host, so that the master has no choice of agents.
            for host in hosts if window.size else hosts[:1]:
                booked = calendar_pb2.Reservation(name=f"r-{host}", role=window.role)
                booked.start.nanoseconds, booked.end.nanoseconds = start_ns, end_ns
                booked.lead.nanoseconds = int(window.lead_s * 1e9)
                booked.hosts.extend([host] if window.size else hosts)
                booked.resources.extend(sizes.to_proto(window.size) if window.size else ())
                create = calendar_pb2.Create(reservation=booked, force=True)
                reservations.create(c, create, lambda _: None, self.now())
        else:
            schedule = maintenance_pb2.Schedule()
            machines = [pb.MachineID(hostname=host) for host in hosts]
            times = schedule.windows.add(machine_ids=machines).unavailability
            times.start.nanoseconds, times.duration.nanoseconds = start_ns, end_ns - start_ns
            self._set_schedule(schedule)
            self.loop.at(window.end_s, self._set_schedule, maintenance_pb2.Schedule())
        state.announce(window)
        changes = {"closes": window.start_s - window.lead_s, "starts": window.start_s}
        for text, at_s in (changes | {"ends": window.end_s}).items():
            if at_s > state.now_s:
                self.loop.at(at_s, state.window_changed, f"the window {text}")
        self._deliver()

    def _set_schedule(self, schedule):
        maintenance.update_schedule(self.core.cluster, schedule, lambda _: None, self.now())
        self._deliver()

    def framework_of(self, work):
        """Return the master's record of the framework that runs a job."""
        frameworks = self.core.cluster.frameworks.values()
        return next((each for each in frameworks if self.schedulers[work].owns(each, work)), None)

    def explain(self, work):
        """Return the findings of `mesos-py explain` for a job's framework."""
        framework = self.framework_of(work)
        return explain.findings(self.core.cluster, framework, self.now()) if framework else []

    def queue(self):
        """Return the entry of `mesos-py queue` for each job that waits."""
        c, works = self.core.cluster, {work.name: work for work in self.state.works}
        entries = c.allocator.queue(c.ledger, self.state.now_s)
        return {works[name]: x for x in entries if (name := x.need.name.split(" ")[0]) in works}

    def framework_call(self, link, call):
        self._count_input()
        super().framework_call(link, call)

    def _count_input(self):
        state, (version, since_s, count) = self.state, self._idle_inputs
        if version != state.version:
            since_s, count = state.now_s, 0
        self._idle_inputs = state.version, since_s, count + 1
        period_s = _USAGE_SAMPLE_S if state.scenario.half_life_s else _HOUSEKEEPING_S
        periodic = (state.now_s - since_s) / period_s
        # The master repeats the inverse offers for maintenance, as Mesos does.
        is_repeating = any(not each.role for each in state.windows())
        # In a large cluster, a scheduler declines an offer or two for each agent.
        declines = 2 * len(state.agents) * len(state.works) if len(state.agents) >= 100 else 0
        if count > _MAX_IDLE_INPUTS + periodic + declines and not is_repeating:
            raise Violation("polling", f"{count} timers and calls, although nothing has changed")

    def _tick(self, argument):
        self._count_input()
        super()._tick(argument)
        # Inverse offers name the beneficiary only in prose, so the oracle reads the core's list.
        active = self.core.cluster.revocations.by_name.values()
        revocations = [(each.plan, each.deadline_s) for each in active if each.plan.task_ids]
        if revocations != self._revocations:
            self._revocations = revocations
            self.state.notify("on_revocations", revocations)

    def close(self, link, reason):
        peer = self._peers[link]
        if peer.link == link:
            # Only the job scheduler expects this, after it has torn down an idle framework.
            assert hasattr(peer, "closed"), f"the master closed a stream: {reason}"
            self._deliveries.append((peer.closed, reason))

    def dropped(self, reason, **ids):
        self.state.log(f"the master dropped an input: {reason} {ids}")
        assert "fail" not in reason, f"{reason}: {ids}"


class ModelAgent:
    """An agent whose tasks run for the time that the scenario gives them."""

    def __init__(self, cluster, host):
        self.cluster, self.state, self.host = cluster, cluster.state, host
        self.link = None
        resources = [*sizes.to_proto(self.state.agents[host]), *_PORTS]
        self.info = pb.AgentInfo(hostname=f"h{host}", port=5051, resources=resources)
        if rack := self.state.rack(host):
            self.info.attributes.add(name="rack", type=pb.Value.TEXT).text.value = rack
        # The TaskInfo and FrameworkInfo of each task that runs.
        self._running = {}

    def register(self):
        self.link = self.cluster.connect(self)
        register = Call.Register(
            agent_info=self.info,
            protocol_version=1,
            slows_lenders=True,
            tasks=[self._report(task) for task in self._running],
            frameworks={info.id.value: info for _, info in self._running.values()}.values(),
        )
        self.cluster.agent_call(self.link, Call(type=Call.REGISTER, register=register))

    def leave(self):
        while self._running:
            self.state.end(self._running.popitem()[0], finished=False)
        link, self.link = self.link, None
        self.cluster.agent_call(link, Call(type=Call.UNREGISTER, unregister=Call.Unregister()))

    def _report(self, task):
        info, framework = self._running[task]
        report = pb.Task(
            name=info.name,
            task_id=info.task_id,
            framework_id=framework.id,
            agent_id=info.agent_id,
            state=pb.TASK_RUNNING,
            resources=info.resources,
            labels=info.labels,
            allocation_role=task.work.job.role,
            launched_time=self.cluster.start_wall_s + task.started_s,
        )
        if info.HasField("max_completion_time"):
            report.max_completion_time.CopyFrom(info.max_completion_time)
        if info.HasField("revocation_cost"):
            report.revocation_cost = info.revocation_cost
        if task.is_paused or task.paused_s:
            report.pause.CopyFrom(task.loans.report(self.state.now_s))
        return report

    def receive(self, event):
        if event.type == Event.REGISTERED:
            self.info.id.CopyFrom(event.registered.agent_id)
        elif event.type == Event.RUN_TASKS:
            for info in event.run_tasks.tasks:
                self._run(info, event.run_tasks.framework_info)
        elif event.type == Event.KILL_TASK:
            task = self.state.tasks.get(event.kill_task.task_id.value)
            if task is not None and not task.dying:
                self.state.notify("on_kill", task)
                task.dying, reason = True, event.kill_task.reason or None
                self.state.resume(task)
                self.cluster.after(EXIT_S, lambda: self._end(task, pb.TASK_KILLED, reason))
        elif event.type == Event.PAUSE_TASK:
            task = self.state.tasks.get(event.pause_task.task_id.value)
            if task is not None and not task.dying:
                if event.pause_task.seconds:
                    self.state.pause(task, event.pause_task.seconds)
                else:
                    self.state.resume(task)
        else:
            assert event.type != Event.REFUSED, event

    def _run(self, info, framework):
        variables = {each.name: each.value for each in info.command.environment.variables}
        name = variables.get("MESOS_PY_JOB", info.name)
        work = next(each for each in self.state.works if each.name == name)
        run_s = work.job.run_s[0 if work.job.gang else (work.launches + 1) % len(work.job.run_s)]
        loop = self.state.loop
        clock = TaskClock(loop, run_s, lambda: self._finish(task))
        task = Task(info.task_id.value, work, self.host, self.state.now_s, clock, loop)
        self._running[task] = info, framework
        self.state.launch(task)
        if work.job.min_ready or work.job.pausable or work.job.scheduler == "jobs":
            self._update(info, framework, pb.TASK_RUNNING)

    def _finish(self, task):
        # A gang that has lost a member cannot succeed.
        work = task.work
        is_whole = len(work.tasks) == work.wanted and not any(each.dying for each in work.tasks)
        if not task.dying and (is_whole or not work.job.gang):
            self._end(task, pb.TASK_FINISHED)

    def _end(self, task, state, reason=None):
        """End a task and report it, as soon as the agent and the scheduler are connected."""
        if task not in self._running:
            return
        if self.link is None or self.cluster.schedulers[task.work] in self.cluster.restarting:
            self.cluster.after(0.5, lambda: self._end(task, state, reason))
            return
        self.state.end(task, finished=state == pb.TASK_FINISHED)
        self._update(*self._running.pop(task), state, reason)

    def _update(self, info, framework, state, reason=None):
        status = pb.TaskStatus(
            task_id=info.task_id,
            agent_id=info.agent_id,
            state=state,
            reason=reason,
            uuid=self.cluster.uuid(),
        )
        update = Call.Update(framework_id=framework.id, status=status, latest_state=state)
        self.cluster.agent_call(self.link, Call(type=Call.UPDATE, update=update))


def _all_roles(state):
    """Return every role that is in use. A parent is guaranteed the sum of its children."""
    paths = [*state.roles, *(path_of(work.job.role) for work in state.works)]
    roles = []
    for node in sorted({path[: depth + 1] for path in paths for depth in range(len(path))}):
        role = state.role(node)
        below = (each.guarantee for key, each in state.roles.items() if key[: len(node)] == node)
        roles.append(Role(**vars(role) | {"guarantee": sizes.total(below)}))
    return roles


def _policy(role):
    policy = pb.RolePolicy(weight=role.weight)
    for name, value in sizes.named(role.guarantee).items():
        policy.guarantees[name].value = value
    for name, value in sizes.named(role.limit).items():
        policy.limits[name].value = value
    return policy


def _plan_file(state):
    plan = state.scenario.plan

    def amount(value):
        return value[0] if plan.slots else f'"{sizes.text(value)}"'

    lines = [
        "schema = 1",
        "[plan]",
        'name = "scenario"',
        'timezone = "UTC"',
        "overcommit = true",
        'reclaim_on = "stated"',
        f'units = "{"slots" if plan.slots else "resources"}"',
        f'reclaim_delay = "{plan.delay_s}s"',
        "[[group]]",
        'name = "main"',
        "default = true",
        *(['slot = "cpus:1;mem:2048"'] if plan.slots else []),
    ]
    for role in _all_roles(state):
        lines += [
            "[[consumer]]",
            f'path = "{role.name}"',
            f"share_ratio = {role.weight}",
            f'reclaim_grace = "{plan.grace_s}s"',
        ]
        if role.guarantee != NOTHING:
            lines.append(f"owned = {amount(role.guarantee)}")
        if role.hosts:
            lines.append(f"owned_hosts = {[f'h{host}' for host in role.hosts]}")
        if role.limit != UNLIMITED:
            lines.append(f"limit = {amount(role.limit)}")
        lines += [f"{key} = true" for key in ("lend", "borrow") if getattr(role, key)]
    return "\n".join(lines) + "\n"
