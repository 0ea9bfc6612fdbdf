"""The real master core and the real job scheduler in virtual time, with simulated agents.

Messages arrive instantly. Deliberate delays in the master and the job scheduler, such as batching,
still apply.
"""

from __future__ import annotations

import itertools
import math
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Final, NamedTuple, Protocol

from master.core.agents import maintenance
from master.core.calendar import reservations
from master.core.master import Master
from master.core.roles import plans
from master.flags import options_of
from master.plans import checks, cluster_checks, parser
from master.plans.problems import raise_first
from master.simulator.cluster import NEVER_S
from master.simulator.events import EventLoop
from master.simulator.replay.scenario import Scenario, multiple
from master.simulator.replay.trace import RACK
from master.simulator.replay.windows import Window, hostname
from master.term import make_allocator
from mesos_py.base import plugins
from mesos_py.base.clock import Clock, Now
from mesos_py.base.ids import MasterIds
from mesos_py.errors import Conflict, InternalError, InvalidValue
from mesos_py.model.minimum_size import MINIMUM
from mesos_py.model.task_states import TASK_FINISHED, TASK_KILLED, TASK_RUNNING, TaskState
from mesos_py.resources import Resources
from mesos_py.resources.vector import MILLI
from mesos_py.security.caller import JOB_LOGIN, Caller, Login, Policy
from mesos_py.v1 import agent_pb2, calendar_pb2, maintenance_pb2
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.plan_pb2 import Revision
from mesos_py.v1.scheduler_pb2 import Calls, Event

# The replay starts on a Monday at 00:00 UTC. The time matters because a resource plan can vary by
# weekday and time of day.
START_WALL_S: Final = 1_704_067_200.0
_MIN_PORTS: Final = 1000
_MAX_PORTS: Final = 60_000
_UPDATE: Final = agent_pb2.Call.UPDATE


class Round(Protocol):
    """The output of one job scheduler step: streams to open, calls to send and streams to close."""

    @property
    def opens(self) -> Sequence[tuple[int, str | None]]: ...

    @property
    def calls(self) -> Sequence[tuple[int, Calls]]: ...

    @property
    def closes(self) -> Sequence[int]: ...


class JobService(Protocol):
    """The interface of the job scheduler, which the master's packages must not import directly."""

    def max_instances(self, *, gang: bool, service: bool) -> int: ...

    def submit(self, document: Mapping[str, object]) -> None: ...

    def delete(self, name: str) -> None: ...

    def receive(self, stream: int, batch: Iterable[Event]) -> None: ...

    def closed(self, stream: int, reason: str) -> None: ...

    def next_s(self) -> float | None: ...

    def step(self) -> Round: ...


def job_service(clock: Clock) -> JobService:
    """Create a job scheduler without jobs."""
    service: JobService = plugins.resolve("mesos_py.jobs", {}, "simulation")(clock)
    return service


def _with_ports(each: Resources) -> Resources:
    """Add a port range to an agent's resources, because each gang's leader needs a port.

    The range is kept small, because extra ports slow down the replay.
    """
    count = min(_MAX_PORTS, max(_MIN_PORTS, 10 * each.scalars.get("cpus", 0) // MILLI))
    return each + Resources.parse(f"ports:[2000-{2000 + count}]")


def _with_minimums(each: Resources) -> Resources:
    """Give an agent ample CPUs or memory if the scenario omits them, as every task needs both."""
    return each + multiple(MINIMUM.only(lambda name: name not in each.scalars), 1_000_000)


def _wall_ns(window: Window) -> tuple[int, int]:
    return int((START_WALL_S + window.start_s) * 1e9), int((START_WALL_S + window.end_s) * 1e9)


def _machines(window: Window) -> list[pb.MachineID]:
    return [pb.MachineID(hostname=hostname(number)) for number in window.hosts]


class Launch(NamedTuple):
    """A task on a simulated agent."""

    link: int
    framework_id: str
    task_id: str


class Workload(Protocol):
    """The simulated task processes, which the simulated agents start, slow and stop."""

    def launched(self, launch: Launch, task: pb.TaskInfo) -> float:
        """Handle a task that has started. Return the time to add to its limit."""

    def kill(self, task_id: str) -> bool:
        """Stop a task. Return False if it has ended, or is about to end by itself."""

    def lend(self, task_id: str, seconds: float) -> None:
        """Begin a task's CPU loan, or end the loan if `seconds` is 0."""

    def lose(self, link: int) -> None:
        """Stop the tasks of an agent that has shut down."""


class _Alarm:
    """A timer that fires at the earliest of the requested times."""

    def __init__(self, loop: EventLoop, callback: Callable[[], None]) -> None:
        self._loop, self._callback = loop, callback
        self._at_s = math.inf

    def set(self, at_s: float | None) -> None:
        if at_s is not None and (at_s := max(at_s, self._loop.now_s)) < self._at_s:
            self._at_s = at_s
            self._loop.at(at_s, self._ring, at_s)

    def _ring(self, at_s: float) -> None:
        if at_s == self._at_s:
            self._at_s = math.inf
            self._callback()


class JobCluster:
    """The simulated cluster of a scenario.

    This object also receives the master's outgoing messages, and is the job scheduler's clock.

    Raises InvalidValue if the scenario's flags conflict, or its plan does not fit the agents.
    """

    def __init__(self, loop: EventLoop, scenario: Scenario, workload: Workload) -> None:
        self._loop, self._scenario, self._workload = loop, scenario, workload
        self._numbers = itertools.count(1)
        self._agent_ids: dict[int, str] = {}
        # Maps from the job scheduler's stream numbers to the master's link numbers, and back.
        self._links: dict[int, int] = {}
        self._streams: dict[int, int] = {}
        # Queue the master's output, because neither the master nor the job scheduler may be called
        # while a call to the master is in progress.
        self._events: dict[int, list[Event]] = {}
        self._closed: dict[int, str] = {}
        self._pending: deque[Callable[[], None]] = deque()
        self._master_alarm = _Alarm(loop, self._run_master)
        self._jobs_alarm = _Alarm(loop, self._run_jobs)
        self._jobs = job_service(self)
        self.core = self._new_master(scenario)
        for number in range(scenario.agents):
            self._add_agent(number)
        for role, policy in scenario.options.policies.items():
            self.core.set_policy(role, policy, self.now())
        if scenario.plan is not None:
            self._apply_plan(scenario.plan)
        if scenario.maintenance:
            self._schedule_maintenance(scenario.maintenance)
        for number, window in enumerate(scenario.reservations):
            self._reserve(f"reservation-{number}", window)

    def now(self) -> Now:
        """Return the virtual time."""
        return Now(self._loop.now_s, START_WALL_S + self._loop.now_s)

    def _uuid(self) -> bytes:
        return next(self._numbers).to_bytes(16, "big")

    def _new_master(self, scenario: Scenario) -> Master:
        seed = scenario.options.seed
        flags = replace(scenario.flags, allocator=scenario.allocator, allocator_seed=seed)
        options = options_of(flags, durable=True)
        options = replace(options, heartbeat_s=NEVER_S, agent_ping_s=NEVER_S, max_completed_tasks=0)
        info, ids = pb.MasterInfo(id="simulated"), MasterIds("sim", self._uuid)
        core = Master(options, info, ids, self, make_allocator(flags, {}))
        # GUARANTEE events are only informational, and are costly to compute.
        core.cluster.guarantees.muted = True
        return core

    def _add_agent(self, number: int) -> None:
        scenario, call = self._scenario, agent_pb2.Call(type=agent_pb2.Call.REGISTER)
        call.register.slows_lenders = scenario.can_pause
        call.register.protocol_version = self.core.cluster.options.protocol_version
        info = call.register.agent_info
        info.hostname, info.port = hostname(number), 5051
        info.resources.extend(_with_minimums(_with_ports(scenario.each)).to_proto())
        if scenario.agents_per_rack:
            rack = info.attributes.add(name=RACK, type=pb.Value.TEXT)
            rack.text.value = f"{RACK}-{number // scenario.agents_per_rack}"
        self.core.agent_call(next(self._numbers), call, self.now())
        self._run_pending()

    # --- The operator ----------------------------------------------------------------------------

    def _apply_plan(self, text: str) -> None:
        c, plan = self.core.cluster, parser.load(text)
        capacities, problems = cluster_checks.survey(plan, cluster_checks.known_agents(c))
        raise_first([*checks.check(plan, capacities, START_WALL_S).problems, *problems])
        raise_first(cluster_checks.check_roles(c, plan, ()))
        plans.apply(c, plan, Revision(text=text), lambda: None, self.now())
        self._run_pending()

    def _reserve(self, name: str, window: Window) -> None:
        booked = calendar_pb2.Reservation(name=name, role=window.role)
        booked.start.nanoseconds, booked.end.nanoseconds = _wall_ns(window)
        booked.hosts.extend(map(hostname, window.hosts))
        if window.count:
            booked.resources.extend(window.bundle.to_proto())
            booked.count = window.count
        create = calendar_pb2.Create(reservation=booked)
        try:
            reservations.create(self.core.cluster, create, lambda _: None, self.now())
        except (Conflict, InvalidValue) as error:
            raise InvalidValue("--reservation", window.role, str(error)) from None
        self._run_master()

    def _schedule_maintenance(self, windows: Sequence[Window]) -> None:
        schedule = maintenance_pb2.Schedule()
        for window in windows:
            times = schedule.windows.add(machine_ids=_machines(window)).unavailability
            start_ns, end_ns = _wall_ns(window)
            times.start.nanoseconds, times.duration.nanoseconds = start_ns, end_ns - start_ns
            self._loop.at(window.start_s, self._take_down, window)
            self._loop.at(window.end_s, self._bring_up, window)
        maintenance.update_schedule(self.core.cluster, schedule, lambda _: None, self.now())
        self._run_pending()

    def _take_down(self, window: Window) -> None:
        maintenance.start(self.core.cluster, _machines(window), lambda _: None, self.now())
        self._run_master()

    def _bring_up(self, window: Window) -> None:
        maintenance.stop(self.core.cluster, _machines(window), lambda _: None, self.now())
        self._run_pending()
        for number in window.hosts:
            self._add_agent(number)
        self._run_master()

    # --- Users and their tasks -------------------------------------------------------------------

    def submit(self, document: Mapping[str, object]) -> None:
        """Apply a job file."""
        self._jobs.submit(document)
        self._jobs_alarm.set(self._loop.now_s)

    def delete(self, name: str) -> None:
        """Stop a job and forget it."""
        self._jobs.delete(name)
        self._jobs_alarm.set(self._loop.now_s)

    def finish(self, launch: Launch) -> None:
        """Report that a task has exited with 0."""
        self._report(launch, TASK_FINISHED)
        self._master_alarm.set(self._loop.now_s)

    # --- The two cores ---------------------------------------------------------------------------

    def _run_pending(self) -> None:
        while self._pending:
            self._pending.popleft()()

    def _run_master(self) -> None:
        self._run_pending()
        due_s = self.core.next_deadline_s()
        if due_s is not None and due_s <= self._loop.now_s:
            self.core.tick(self.now())
            self._run_pending()
            due_s = self.core.next_deadline_s()
        self._master_alarm.set(due_s)
        if self._events or self._closed:
            self._jobs_alarm.set(self._loop.now_s)

    def _run_jobs(self) -> None:
        events, self._events = self._events, {}
        for link, batch in events.items():
            self._jobs.receive(self._streams[link], batch)
        while self._closed:
            link, reason = self._closed.popitem()
            self._jobs.closed(self._streams[link], reason)
            self.core.framework_disconnected(link, self.now())
        output, core, now = self._jobs.step(), self.core, self.now()
        for stream, principal in output.opens:
            link = self._links[stream] = next(self._numbers)
            self._streams[link] = stream
            core.link_opened(link, Caller(Policy(), Login(principal, JOB_LOGIN)))
        for stream, calls in output.calls:
            for call in calls.calls:
                core.framework_call(self._links[stream], call, now)
        for stream in output.closes:
            core.framework_disconnected(self._links[stream], now)
        if output.calls or output.closes:
            self._master_alarm.set(self._loop.now_s)
        self._jobs_alarm.set(self._jobs.next_s())

    # --- Agents ----------------------------------------------------------------------------------

    def _launch(self, link: int, command: agent_pb2.Event.RunTasks) -> None:
        framework_id = command.framework_info.id.value
        for task in command.tasks:
            launch = Launch(link, framework_id, task.task_id.value)
            self._report(launch, TASK_RUNNING, extra_s=self._workload.launched(launch, task))

    def _kill(self, link: int, command: agent_pb2.Event.KillTask) -> None:
        launch = Launch(link, command.framework_id.value, command.task_id.value)
        if self._workload.kill(launch.task_id):
            self._report(launch, TASK_KILLED, command)

    def _report(
        self,
        launch: Launch,
        state: TaskState.ValueType,
        cause: agent_pb2.Event.KillTask | None = None,
        extra_s: float = 0.0,
    ) -> None:
        call = agent_pb2.Call(type=_UPDATE)
        update = call.update
        status = update.status
        update.framework_id.value, status.task_id.value = launch.framework_id, launch.task_id
        status.agent_id.value, status.uuid = self._agent_ids[launch.link], self._uuid()
        status.state = update.latest_state = state
        if extra_s:
            status.extra_seconds = extra_s
        if cause is not None and cause.message:
            status.reason, status.message = cause.reason, cause.message
        self.core.agent_call(launch.link, call, self.now())

    # --- Outbox of the master --------------------------------------------------------------------

    def to_framework(self, link: int, event: Event) -> None:
        self._events.setdefault(link, []).append(event)

    def encoded_to_framework(self, link: int, event: bytes) -> None:
        self.to_framework(link, Event.FromString(event))

    def to_agent(self, link: int, event: agent_pb2.Event) -> None:
        if event.HasField("run_tasks"):
            self._pending.append(partial(self._launch, link, event.run_tasks))
        elif event.HasField("kill_task"):
            self._pending.append(partial(self._kill, link, event.kill_task))
        elif event.HasField("pause_task"):
            order = event.pause_task
            self._pending.append(partial(self._workload.lend, order.task_id.value, order.seconds))
        elif event.type == agent_pb2.Event.SHUTDOWN:
            self._pending.append(partial(self._workload.lose, link))
        elif event.HasField("registered"):
            self._agent_ids[link] = event.registered.agent_id.value

    def encoded_to_agent(self, link: int, event: bytes) -> None:
        self.to_agent(link, agent_pb2.Event.FromString(event))

    def store(self, number: int, changes: Mapping[str, bytes | None]) -> None:
        self._pending.append(lambda: self.core.stored(number, self.now()))

    def close(self, link: int, reason: str) -> None:
        # A closed stream is normal: the job scheduler tears down a framework after an idle minute.
        if link in self._streams:
            self._closed[link] = reason

    def newer_epoch(self, epoch: int) -> None:
        raise InternalError("a simulated agent reported an epoch")

    def dropped(self, reason: str, **ids: object) -> None:
        # Fail the replay, or an allocator bug would only show up as jobs that wait for a long time.
        if reason == "allocator-record-failed":
            raise InternalError(f"the allocator failed: {ids}")
