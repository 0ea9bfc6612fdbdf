"""The I/O-free state machine of `mesos-py run`.

It turns offers and status updates into launches, retries and an exit code.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum
from itertools import groupby, islice
from typing import Final

from mesos_py.base.exit_codes import Exit
from mesos_py.base.human_units import format_duration
from mesos_py.cell.demand import total_needs
from mesos_py.cli.running.maintenance import MaintenanceNotes
from mesos_py.cli.running.ready import ReadyQueue
from mesos_py.config.types import duration_text
from mesos_py.model.image_digests import (
    digest_conflict,
    pin,
)
from mesos_py.model.packing import joins_long_tasks
from mesos_py.model.stopping import DEFAULT_GRACE_S, DEFAULT_KILL_MODE, Notice, ordered_stop
from mesos_py.model.task_input import STDIN_LABEL
from mesos_py.model.task_output import FOLLOWED_LABEL, PIPED_LABEL
from mesos_py.model.task_states import (
    TASK_FAILED,
    TASK_FINISHED,
    TASK_KILLING,
    TASK_RUNNING,
    TASK_UNKNOWN,
    TASK_UNREACHABLE,
    TERMINAL,
    is_preempted,
    short_name,
)
from mesos_py.model.task_units import UnitLabels
from mesos_py.resources import Resources, ranges
from mesos_py.resources.usable import take_any, usable
from mesos_py.scheduler.avoidance import Avoidance, describe_avoided
from mesos_py.scheduler.gangs import Member, add_variables
from mesos_py.scheduler.maintenance import NO_MAINTENANCE, Maintenance, maintenance_in
from mesos_py.scheduler.needs import Need
from mesos_py.scheduler.offers import allows_duration
from mesos_py.scheduler.outcomes import code_of, is_maintenance, is_overdue
from mesos_py.scheduler.outcomes import is_retryable as is_retryable  # noqa: PLC0414
from mesos_py.scheduler.outcomes import never_arrived as never_arrived  # noqa: PLC0414
from mesos_py.scheduler.placement import best_fit
from mesos_py.scheduler.retry import Retry, RetryPolicy
from mesos_py.v1.types_pb2 import (
    CommandInfo,
    ContainerInfo,
    HealthCheck,
    Offer,
    TaskInfo,
    TaskStatus,
)

MAX_RETRY_DELAY_S: Final = 60.0
_MAX_WAITS_SHOWN: Final = 3


@dataclass(frozen=True)
class Together:
    """The settings of a gang that fails as one unit. A `per_agent` of 0 means no limit."""

    per_agent: int = 0
    torch: bool = False
    until_leader_exits: bool = False


@dataclass(frozen=True)
class Stopping:
    """The settings for stopping instances.

    Attributes:
        signal: The stop signal. If empty, the image's STOPSIGNAL or else SIGTERM is used.
        grace_s: The grace period, or None for the default. The default is shortened if the task
            would otherwise outlast an offer's `max_task_duration`.
    """

    signal: str = ""
    grace_s: float | None = None
    notice: Notice | None = None
    mode: str = DEFAULT_KILL_MODE


@dataclass(frozen=True)
class Spec:
    """The command, resources and retry policy of a job.

    Attributes:
        ids: A task id prefix that is unique to this run.
        each: The resources of one instance, excluding ports.
        retry_delay_s: The delay before the first retry. The delay doubles with each retry.
        time_limit_s: The time limit of each attempt.
        together: Set only for a gang whose members fail together.
        is_gang: True for every kind of gang.
        stopping: How instances are stopped. If None, the agent's defaults apply, and the time limit
            has no grace period.
    """

    name: str
    ids: str
    command: CommandInfo
    each: Resources
    instances: int = 1
    ports: int = 0
    retries: int = 0
    container: ContainerInfo | None = None
    health: HealthCheck | None = None
    retry_delay_s: float = 0.0
    piped: bool = False
    time_limit_s: float | None = None
    stdin: bool = False
    together: Together | None = None
    priority: int = 0
    preemptible: bool = False
    pausable: bool = False
    spread: bool = False
    is_gang: bool = False
    stopping: Stopping | None = None
    # Whether an interrupted instance runs again. None selects the defaults of `RetryPolicy`.
    rerun: bool | None = None
    gpu_model: str = ""
    venv: bool = False
    outputs: tuple[str, ...] = ()

    @property
    def grace_s(self) -> float:
        """The grace period that an instance gets to exit after reaching its time limit."""
        if self.stopping is None:
            return 0.0
        return DEFAULT_GRACE_S if self.stopping.grace_s is None else self.stopping.grace_s

    @property
    def hard_limit_s(self) -> float | None:
        """The run time at which an instance gets SIGKILL. The master schedules with this limit."""
        return None if self.time_limit_s is None else self.time_limit_s + self.grace_s

    def fit(self, free: Resources, busy_since: float | None) -> tuple[float, ...]:
        """Return a key that sorts the agents to fill first. See `Offer.busy_since`."""
        is_long = joins_long_tasks(self.each, self.time_limit_s) and not self.is_gang
        return busy_since if is_long and busy_since else math.inf, *best_fit(free)

    @property
    def is_interactive(self) -> bool:
        """Whether the task reads the user's input or has a terminal."""
        return self.stdin or (self.container is not None and self.container.HasField("tty_info"))

    @property
    def is_session(self) -> bool:
        """Whether the run is interactive, with the task's terminal connected to the user's."""
        return self.stdin and self.container is not None and self.container.HasField("tty_info")

    def slots_in(self, resources: Resources) -> int:
        """Return how many instances fit into `resources`, counting reserved resources too."""
        plain = usable(resources)
        slots = min(plain.scalars.get(name, 0) // m for name, m in self.each.scalars.items())
        if self.ports:
            slots = min(slots, ranges.count(plain.ranges.get("ports", ())) // self.ports)
        return slots


class Stage(Enum):
    """The lifecycle stage of an instance."""

    WAITING = "waiting"
    LAUNCHED = "launched"
    RUNNING = "running"
    ENDED = "ended"


@dataclass
class Instance:
    """The state of one instance across its attempts. `code` is its final exit code."""

    index: int
    task_id: str
    stage: Stage = Stage.WAITING
    attempt: int = 0
    launches: int = 0
    agent_id: str = ""
    hostname: str = ""
    # Whether the current attempt is known to have started a process.
    ran: bool = False
    code: int | None = None
    why: str = ""
    # Whether a process of the current attempt was OOM-killed.
    out_of_memory: bool = False
    # What the current attempt is waiting for on its agent.
    wait_reason: str = ""
    ports: Sequence[int] = ()
    # The maintenance that was announced for the current attempt's agent at launch.
    maintenance: Maintenance = NO_MAINTENANCE
    # The attempts that were lost with their agent, and so used no retry.
    losses: int = 0


@dataclass(frozen=True)
class Answer:
    """The tasks to launch on an offer. An empty list declines the offer."""

    offer: Offer
    tasks: Sequence[TaskInfo]


@dataclass(frozen=True)
class Heard:
    """The outcome of a status update.

    Attributes:
        again: The instance will be relaunched.
        own_code: The process exited by itself with an exit code.
        ran: This attempt started a process.
        delay_s: If non-zero, the caller must call `Job.release` after this delay.
        kill: The other members of the gang, which the caller must kill.
        expected: The task ended because its gang was being stopped.
        pause_changed: The task began or stopped lending its CPUs, has a warning, or its agent
            became unreachable or returned. See `text`.
        conflict: A message about the first task whose image digest differs from the job's digest.
    """

    instance: Instance
    ended: bool
    again: bool
    own_code: bool
    text: str
    ran: bool = False
    out_of_memory: bool = False
    delay_s: float = 0.0
    kill: Sequence[Instance] = ()
    expected: bool = False
    pause_changed: bool = False
    conflict: str = ""


@dataclass
class Job:
    """The scheduling state of all instances of one `mesos-py run`."""

    spec: Spec
    instances: list[Instance] = field(init=False)
    # The exit code passed to `give_up`, if the job was aborted.
    given_up: int | None = None
    # Returns the run time after which the agent must kill a new task. This enforces --timeout even
    # if the client loses its connection.
    cutoff_s: Callable[[], float] = field(default=lambda: math.inf, compare=False)
    # Returns the current Unix time, for comparison with maintenance windows.
    wall_s: Callable[[], float] = field(default=lambda: 0.0, compare=False)

    def __post_init__(self) -> None:
        self.instances = [
            Instance(index, self._task_id(index, 0)) for index in range(self.spec.instances)
        ]
        self._by_task = {each.task_id: each for each in self.instances}
        self._agents: dict[str, str] = {}
        first_s = self.spec.retry_delay_s
        self._policy = RetryPolicy(
            self.spec.retries,
            first_s,
            max(first_s, MAX_RETRY_DELAY_S),
            restartable=bool(self.spec.rerun),
            rerun=self.spec.rerun is not False,
        )
        # Waiting instances, except those that are backing off.
        self._queue = ReadyQueue(self.instances)
        self._avoidance = Avoidance()
        self._failed_hosts: dict[str, str] = {}
        # The arguments of the latest call to `review`.
        self._suitable: Collection[str] | None = ()
        self._now_s = 0.0
        self._gang = False
        # The number of live instances on each agent that has any.
        self._occupied: Counter[str] = Counter()
        self._counts = Counter({Stage.WAITING: len(self.instances)})
        self.maintenance = MaintenanceNotes(self.spec.hard_limit_s)
        # The indices of the running instances that are lending their CPUs.
        self.paused: set[int] = set()
        # The latest status of each live instance whose agent is unreachable, by index.
        self.unreachable: dict[int, TaskStatus] = {}
        self._idle_warnings: dict[int, str] = {}
        # The first image digest that a task reported, to which later tasks are pinned.
        self.image_digest = ""
        self._has_conflict = False

    # --- Queries ---------------------------------------------------------------------------------

    @property
    def waiting(self) -> list[Instance]:
        return [each for each in self.instances if each.stage is Stage.WAITING]

    @property
    def queued(self) -> int:
        """The number of instances that are ready to launch."""
        return len(self._queue)

    @property
    def retrying(self) -> bool:
        """Whether a failed instance is waiting for a retry.

        If so, the caller must call `review`.
        """
        return any(each.attempt for each in self.waiting)

    @property
    def avoidance_reason(self) -> str:
        """A message that lists the hosts avoided by queued retries, or "" if there are none."""
        hosts = [self._failed_hosts[each] for avoided in self.groups() for each in avoided]
        return describe_avoided(hosts) if hosts else ""

    @property
    def launch_waits(self) -> str:
        """A message about what launched instances are waiting for on their agents, or ""."""
        by_reason: dict[str, list[Instance]] = {}
        for each in self.live:
            if each.wait_reason:
                by_reason.setdefault(each.wait_reason, []).append(each)
        parts = []
        for reason, (first, *others) in islice(by_reason.items(), _MAX_WAITS_SHOWN):
            verb = f"and {len(others)} more are" if others else "is"
            parts.append(f"{self.title(first)} (on {first.hostname}) {verb} starting: {reason}")
        return "; ".join(parts)

    def groups(self) -> dict[frozenset[str], int]:
        """Count the queued instances, grouped by the set of agents that they avoid."""
        return self._queue.groups()

    def accepts(self, agent_id: str) -> bool:
        """Return whether any queued instance may use the agent."""
        return self._queue.group_for(agent_id) is not None

    @property
    def live(self) -> list[Instance]:
        """The instances that have a launched, non-terminal task."""
        return [each for each in self.instances if each.stage in (Stage.LAUNCHED, Stage.RUNNING)]

    @property
    def done(self) -> bool:
        return self._counts[Stage.ENDED] == len(self.instances)

    @property
    def exit_code(self) -> int:
        """The exit code of the job: the abort code, or else the first non-zero instance code."""
        if self.given_up is not None:
            return self.given_up
        return next((each.code for each in self.instances if each.code), Exit.OK)

    def counts(self) -> dict[str, int]:
        """Return the number of instances in each stage."""
        return {stage.value: self._counts[stage] for stage in Stage}

    def title(self, instance: Instance) -> str:
        """Return the display name of an instance."""
        if self.spec.instances == 1:
            return self.spec.name
        return f"{self.spec.name}.{instance.index}"

    def set_time_limit(self, limit_s: float) -> None:
        """Set the time limit of the attempts that have not been launched."""
        self.spec = replace(self.spec, time_limit_s=limit_s)
        self.maintenance = MaintenanceNotes(self.spec.hard_limit_s)

    def wants(self) -> list[tuple[str, Resources, int]]:
        """Return the queued instances as (name, resources, count), for `state_waiting`."""
        count = len(self._queue)
        return [(self.spec.name, self.spec.each, count)] if count else []

    def needs(self, *, gang: bool = False, avoid: Collection[str] = ()) -> list[Need]:
        """Return the total demand of live and queued instances, for `request_resources`."""
        count = len(self._queue) + self._counts[Stage.LAUNCHED] + self._counts[Stage.RUNNING]
        # The master no longer counts unreachable tasks, and would set resources aside for them.
        count -= len(self.unreachable)
        if not count:
            return []
        spec, groups = self.spec, self.groups()
        need = Need(
            spec.name,
            spec.each,
            count,
            gang=gang and not any(groups),
            max_task_s=spec.hard_limit_s,
            priority=spec.priority,
            preemptible=spec.preemptible,
            interactive=spec.is_interactive,
        )
        if not groups or not (avoid or any(groups)):
            return [need]
        live = [replace(need, count=count - self.queued)] if count > self.queued else []
        queued = (replace(need, count=n, avoid=sorted({*own, *avoid})) for own, n in groups.items())
        return total_needs({}, [*live, *queued])

    def members(self) -> list[Member]:
        """Return the latest placement of each instance."""
        return [Member(each.agent_id, each.hostname) for each in self.instances]

    def instance_of(self, task_id: str) -> Instance:
        """Return the instance to which a task belongs."""
        return self._by_task[task_id]

    def agent_of(self, task_id: str) -> str:
        """Return the id of the agent on which a task was launched."""
        return self._agents[task_id]

    def is_live(self, task_id: str) -> bool:
        """Return whether a task has been launched and has not ended."""
        instance = self._by_task.get(task_id)
        return (
            instance is not None
            and instance.task_id == task_id
            and instance.stage in (Stage.LAUNCHED, Stage.RUNNING)
        )

    # ---- Offers ----------------------------------------------------------

    def review(self, suitable: Collection[str] | None, now_s: float, *, gang: bool = False) -> None:
        """Recompute which agents each queued retry avoids. See `Avoidance.avoided`."""
        self._suitable, self._now_s, self._gang = suitable, now_s, gang
        self._queue.regroup(self._avoided)

    def _avoided(self, instance: Instance) -> frozenset[str]:
        # A `patient` retry waits without a timeout for an agent that this job's other instances
        # occupy. That is risky, because those instances may be servers or be waiting for this
        # instance. Take the risk only for the last retry, or once some instance has ended.
        last = instance.attempt == self.spec.retries
        patient = not self._gang and (last or self._counts[Stage.ENDED])
        occupied = self._occupied if patient else ()
        return self._avoidance.avoided(instance.index, self._now_s, self._suitable, occupied)

    def launch_group(self, offer: Offer, avoided: frozenset[str], count: int) -> list[TaskInfo]:
        """Build tasks on an offer for `count` queued instances, which must all fit.

        The instances are taken from the group that avoids exactly the agents in `avoided`.
        """
        capacity = OfferCapacity(offer)
        return [self._launch(self._queue.pop(avoided), capacity) for _ in range(count)]

    def on_offers(self, offers: Iterable[Offer], limit: float = math.inf) -> list[Answer]:
        """Assign queued instances to offers, and return a decision for each offer.

        At most `limit` instances are assigned. Reserved resources are used first. Agents that are
        due for maintenance, and the spare CPUs and memory of GPU agents, are used last.

        An offer with a maximum task duration is used only if the job's time limit is within that
        duration. An offer is skipped if the time limit overlaps the agent's maintenance.
        """
        capacities, wall_s = [OfferCapacity(offer) for offer in offers], self.wall_s()
        stay = int(max(0, len(self._queue) - limit))

        def tier(capacity: OfferCapacity) -> tuple[bool, bool]:
            return capacity.maintenance.is_pending(wall_s), capacity.offer.gpu_surplus

        allowed = (each for each in capacities if not self.is_excluded(each.offer))
        for _, group in groupby(sorted(allowed, key=tier), tier):
            equal = list(group)
            for reserved in (True, False):
                (self._spread if self.spec.spread else self._pack)(equal, reserved, stay)
        return [Answer(capacity.offer, capacity.tasks) for capacity in capacities]

    def is_excluded(self, offer: Offer) -> bool:
        """Return whether the job's time limit overlaps maintenance on the offer's agent."""
        agent_id, period = offer.agent_id.value, maintenance_in(offer)
        return self.maintenance.excludes(agent_id, offer.hostname, period, self.wall_s())

    def _pack(self, capacities: list[OfferCapacity], reserved: bool, stay: int) -> None:
        def key(each: OfferCapacity) -> tuple[tuple[float, ...], str]:
            # The agent ID breaks ties, so that separate `run` commands choose the same agent.
            return self.spec.fit(each.remaining, each.offer.busy_since), each.agent_id

        for each in sorted(capacities, key=key):
            while self._assign_one(each, reserved, stay):
                pass

    def _spread(self, capacities: list[OfferCapacity], reserved: bool, stay: int) -> None:
        left = sorted(capacities, key=lambda each: self._occupied[each.agent_id])
        while left:
            left = [each for each in left if self._assign_one(each, reserved, stay)]

    def _assign_one(self, capacity: OfferCapacity, reserved: bool, stay: int) -> bool:
        """Assign one queued instance to an offer, and return whether that was possible.

        At least `stay` instances are left in the queue.
        """
        group = self._queue.group_for(capacity.agent_id) if len(self._queue) > stay else None
        if group is None or not capacity.fits(self.spec, reserved):
            return False
        capacity.tasks.append(self._launch(self._queue.pop(group), capacity))
        return True

    def on_rejected(self, task_id: str) -> None:
        """Queue an instance again because its claim was rejected."""
        if not self.is_live(task_id):
            return
        instance = self._by_task[task_id]
        if self.given_up is not None:
            self._finish(instance, Exit.NOT_RUN, "never ran")
            return
        self._set_stage(instance, Stage.WAITING)
        self.release(instance)

    def _launch(self, instance: Instance, capacity: OfferCapacity) -> TaskInfo:
        resources, instance.ports = capacity.take(self.spec)
        self._set_stage(instance, Stage.LAUNCHED)
        instance.agent_id = self._agents[instance.task_id] = capacity.agent_id
        self._occupied[instance.agent_id] += 1
        instance.hostname, instance.maintenance = capacity.offer.hostname, capacity.maintenance
        task = TaskInfo(
            name=self.title(instance),
            resources=resources.to_proto(),
            command=self.spec.command,
            health_check=self.spec.health,
            venv=self.spec.venv,
            outputs=self.spec.outputs,
        )
        add_variables(task, self._variables(instance))
        if self.spec.container is not None:
            task.container.CopyFrom(self.spec.container)
            has_peers = self.spec.is_gang or self.spec.instances > 1
            pin(task.container, self.image_digest, has_peers=has_peers)
        self._add_limits(task, capacity)
        task.labels.labels.add(key=FOLLOWED_LABEL)
        if self.spec.piped:
            task.labels.labels.add(key=PIPED_LABEL)
        if self.spec.stdin:
            task.labels.labels.add(key=STDIN_LABEL)
        self._unit().add_to(task)
        if self.spec.preemptible:
            task.revocation_cost = 0
        task.task_id.value = instance.task_id
        task.agent_id.value = instance.agent_id
        return task

    def _add_limits(self, task: TaskInfo, capacity: OfferCapacity) -> None:
        spec, offer, maintenance = self.spec, capacity.offer, capacity.maintenance
        limit_s = min(spec.time_limit_s or math.inf, self.cutoff_s())
        # If the limit comes only from --timeout and overlaps the agent's maintenance, set no limit.
        # The master would refuse the task otherwise. If the client dies, --failover-timeout still
        # ends the task.
        if not spec.time_limit_s and maintenance.excludes(self.wall_s(), limit_s + spec.grace_s):
            limit_s = math.inf
        if limit_s < math.inf:
            task.max_completion_time.nanoseconds = int((limit_s + spec.grace_s) * 1e9)
        if spec.stopping is None:
            return
        if offer.HasField("max_task_duration"):
            limits = (task.max_completion_time, offer.max_task_duration)
            task.max_completion_time.nanoseconds = min(each.nanoseconds for each in limits)
        policy, signal, notice = task.kill_policy, spec.stopping.signal, spec.stopping.notice
        policy.grace_period.nanoseconds = int(spec.grace_s * 1e9)
        policy.stop.CopyFrom(
            ordered_stop(signal, after_s=spec.time_limit_s, notice=notice, mode=spec.stopping.mode)
        )
        if limit_s < math.inf:
            policy.stop.after.nanoseconds = int(limit_s * 1e9)

    def _unit(self) -> UnitLabels:
        spec = self.spec
        # Label the gang, or the master would extend the time limits of single members.
        gang = spec.ids if spec.is_gang and spec.pausable else ""
        return UnitLabels(spec.name, gang, priority=spec.priority, pausable=spec.pausable)

    def _attempt_number(self, instance: Instance) -> int:
        # A lost attempt may still be running, so its replacement needs another number.
        return instance.attempt + instance.losses

    def _variables(self, instance: Instance) -> dict[str, str]:
        extra = {
            "MESOS_PY_INSTANCE": str(instance.index),
            "MESOS_PY_INSTANCES": str(self.spec.instances),
            "MESOS_PY_ATTEMPT": str(self._attempt_number(instance)),
        }
        if ports := instance.ports:
            extra["PORT"] = str(ports[0])
            extra["PORTS"] = ",".join(map(str, ports))
            extra.update({f"PORT{number}": str(port) for number, port in enumerate(ports)})
        return extra

    # ---- Statuses --------------------------------------------------------

    def on_status(self, status: TaskStatus, now_s: float = 0.0) -> Heard | None:
        """Apply a status update and return its outcome, or None if the task is not live."""
        if not self.is_live(status.task_id.value):
            return None
        instance = self._by_task[status.task_id.value]
        oom = status.reason == TaskStatus.REASON_CONTAINER_LIMITATION_MEMORY
        instance.out_of_memory |= oom
        if status.state in (TASK_RUNNING, TASK_KILLING):
            self._set_stage(instance, Stage.RUNNING)
            instance.ran = True
        elif status.HasField("exit_status") or status.state == TASK_FINISHED:
            instance.ran = True
        ran = instance.ran
        pause_text = self._track_pause(instance, status) or self._track_idleness(instance, status)
        pause_text = self._track_outage(instance, status) or status.warning or pause_text
        instance.wait_reason, conflict = status.wait_reason, self._track_digest(status)
        is_abandoned = self.given_up is not None and instance.index in self.unreachable
        # TASK_UNKNOWN means that the agent has left the cluster, or has returned under a new ID.
        if not (status.state in TERMINAL or status.state == TASK_UNKNOWN or is_abandoned):
            text = f"out of memory: {status.message}" if oom else short_name(status.state)
            return Heard(
                instance,
                ended=False,
                again=False,
                own_code=False,
                text=pause_text or text,
                ran=ran,
                out_of_memory=oom and not pause_text,
                pause_changed=bool(pause_text),
                conflict=conflict,
            )
        oom = instance.out_of_memory and status.state != TASK_FINISHED
        text = self._describe_status(status) + (" (out of memory; raise --mem)" if oom else "")
        self._now_s = max(self._now_s, now_s)
        if status.state == TASK_FINISHED:
            self._avoidance.succeeded(instance.index, instance.agent_id)
        retry = self._prepare_retry(instance, status)
        again, delay_s = retry is not None, retry.delay_s if retry else 0.0
        if not again:
            self._finish(instance, code_of(status, ran=ran), text)
        elif not delay_s:
            self.release(instance)
        own = status.state in (TASK_FINISHED, TASK_FAILED) and (
            status.exit_status.HasField("exit_code") and not is_overdue(status)
        )
        return Heard(
            instance,
            ended=True,
            again=again,
            own_code=own,
            text=text,
            ran=ran,
            out_of_memory=oom,
            delay_s=delay_s,
            conflict=conflict,
        )

    def _track_outage(self, instance: Instance, status: TaskStatus) -> str:
        """Return a message if an instance's agent has become unreachable or returned, or ""."""
        old = self.unreachable.pop(instance.index, None)
        if status.state != TASK_UNREACHABLE:
            return "" if old is None else "continues, because its agent has returned"
        self.unreachable[instance.index] = status
        if old is not None:
            return ""
        return (
            "waits for its agent, which is unreachable and may still run the task; to run it "
            "again, interrupt this command and repeat it, or as an operator use "
            f"`mesos-py gone {instance.hostname}`"
        )

    def _track_digest(self, status: TaskStatus) -> str:
        """Record the job's image digest.

        Return a message for the first task that reports a different digest.
        """
        reported = status.container_status.image_digest
        self.image_digest = self.image_digest or reported
        conflict = "" if self._has_conflict else digest_conflict(self.image_digest, reported)
        self._has_conflict |= bool(conflict)
        return conflict

    def _track_pause(self, instance: Instance, status: TaskStatus) -> str:
        """Return a message if the update begins or ends an instance's CPU loan, or else ""."""
        pause, was_paused = status.pause, instance.index in self.paused
        if status.state == TASK_RUNNING and pause.paused:
            self.paused.add(instance.index)
            return "" if was_paused else f"lends its CPUs {pause.message or 'for short work'}"
        self.paused.discard(instance.index)
        if not was_paused or status.state != TASK_RUNNING:
            return ""
        return f"has its CPUs back; lent them for {format_duration(pause.total_seconds)} in total"

    def _track_idleness(self, instance: Instance, status: TaskStatus) -> str:
        """Return a new warning that an instance leaves its GPUs idle, or else ""."""
        old, new = self._idle_warnings.pop(instance.index, ""), status.idle_gpus.message
        if new:
            self._idle_warnings[instance.index] = new
        return "" if new == old else new

    def release(self, instance: Instance) -> None:
        """End an instance's backoff, so that it takes the next offer."""
        if instance.stage is Stage.WAITING:
            self._queue.push(instance, self._avoided(instance))

    def _prepare_retry(self, instance: Instance, status: TaskStatus) -> Retry | None:
        retry = self._policy.after(status, instance.attempt, ran=instance.ran)
        # Do not retry an interactive session, or the new task would get the old task's keystrokes.
        if retry is None or self.given_up is not None or (self.spec.is_session and instance.ran):
            return None
        if retry.failures > instance.attempt:
            self._record_failure(instance, retry.delay_s)
        elif not (is_preempted(status) or is_maintenance(status)):
            instance.losses += not never_arrived(status, ran=instance.ran)
        instance.attempt = retry.failures
        self._renew(instance)
        return retry

    def _renew(self, instance: Instance) -> None:
        # Use a new id so that late updates for the old task cannot affect the new one.
        instance.launches += 1
        self._set_stage(instance, Stage.WAITING)
        instance.code, instance.why = None, ""
        instance.ran = instance.out_of_memory = False
        instance.task_id = self._task_id(instance.index, instance.launches)
        self._by_task[instance.task_id] = instance

    def _record_failure(self, instance: Instance, delay_s: float) -> None:
        suspected = instance.agent_id in self._avoidance.suspects
        self._avoidance.failed(instance.index, instance.agent_id, self._now_s + delay_s)
        self._failed_hosts[instance.agent_id] = instance.hostname
        if not suspected and any(self.groups()):
            self._queue.regroup(self._avoided)

    def _describe_status(self, status: TaskStatus) -> str:
        if is_overdue(status) and self.spec.time_limit_s is not None:
            remark = "".join(status.message.partition("; ")[1:])
            limit_s = status.extended_limit_seconds or self.spec.time_limit_s
            return f"killed at its --time-limit of {duration_text(limit_s)}{remark}"
        parts = [short_name(status.state)]
        if is_maintenance(status) and status.source != TaskStatus.SOURCE_MASTER:
            parts.append("its agent was drained or stopped")
        if status.message:
            parts.append(status.message)
        return ": ".join(parts)

    def give_up(self, code: int) -> list[Instance]:
        """Abort the job with exit code `code` and return the instances that must be killed."""
        if self.given_up is None:
            self.given_up = code
        self._queue.clear()
        for each in self.waiting:
            self._finish(each, Exit.NOT_RUN, "never ran")
        return self.live

    def is_stray(self, status: TaskStatus) -> bool:
        """Return whether a status comes from a live task that was earlier reported as lost."""
        instance = self._by_task.get(status.task_id.value)
        return (
            instance is not None
            and (instance.task_id != status.task_id.value or instance.stage is Stage.ENDED)
            and status.state not in TERMINAL
        )

    def _finish(self, instance: Instance, code: int, why: str) -> None:
        self._set_stage(instance, Stage.ENDED)
        self.unreachable.pop(instance.index, None)
        instance.code = code
        instance.why = why

    def _set_stage(self, instance: Instance, stage: Stage) -> None:
        if instance.stage in (Stage.LAUNCHED, Stage.RUNNING) and stage is not Stage.RUNNING:
            self._occupied[instance.agent_id] -= 1
            if not self._occupied[instance.agent_id]:
                del self._occupied[instance.agent_id]
        self._counts[instance.stage] -= 1
        self._counts[stage] += 1
        instance.stage = stage

    def _task_id(self, index: int, launches: int) -> str:
        number = f"-{index}" if self.spec.instances > 1 else ""
        return f"{self.spec.ids}{number}" + (f"-r{launches}" if launches else "")


class OfferCapacity:
    """The unused part of an offer and the tasks assigned to it."""

    def __init__(self, offer: Offer) -> None:
        self.offer = offer
        self.agent_id = offer.agent_id.value
        self.remaining = Resources.from_proto("offer", offer.resources)
        self.maintenance = maintenance_in(offer)
        self.tasks: list[TaskInfo] = []

    def fits(self, spec: Spec, reserved: bool) -> bool:
        """Return whether an instance fits in the rest of the offer.

        If `reserved` is true, also require that the instance would use some reserved resources.
        """
        if reserved:
            taken = take_any(self.remaining, spec.each) if self.remaining.has_reserved else None
            if taken is None or not taken.has_reserved:
                return False
        has_grace = spec.stopping is not None and spec.stopping.grace_s is not None
        limit_s = spec.hard_limit_s if has_grace else spec.time_limit_s
        return allows_duration(self.offer, limit_s) and spec.slots_in(self.remaining) > 0

    def take(self, spec: Spec) -> tuple[Resources, Sequence[int]]:
        wanted = spec.each
        ports: Sequence[int] = ()
        if spec.ports:
            ports = usable(self.remaining).pick("ports", spec.ports)
            wanted = wanted + Resources.of(ports=[(port, port) for port in ports])
        return self.take_exactly(wanted), ports

    def take_exactly(self, wanted: Resources) -> Resources:
        """Take `wanted` from the offer, and return the exact resources, which may be reserved.

        `wanted` must fit, and must name no reservations.
        """
        taken = take_any(self.remaining, wanted)
        assert taken is not None
        self.remaining = self.remaining - taken
        return taken
