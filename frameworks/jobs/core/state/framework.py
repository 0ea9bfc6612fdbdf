"""The framework that runs the jobs of one `Account`, and its subscription to the master."""

from __future__ import annotations

import math
from collections.abc import Hashable, Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from frameworks.common.open_commits import OpenCommits
from frameworks.jobs.core.state.records import Account, Job
from frameworks.jobs.core.state.room import Room
from mesos_py.base.clock import Clock
from mesos_py.scheduler.needs import Need
from mesos_py.scheduler.session import SchedulerSession
from mesos_py.v1.types_pb2 import FrameworkInfo
from mesos_py.version import VERSION

FAILOVER_S: Final = 3650 * 86400.0
MAX_OPEN_COMMITS: Final = 100
_Capability: Final = FrameworkInfo.Capability
_CAPABILITIES: Final = (
    _Capability.MULTI_ROLE,
    _Capability.PARTITION_AWARE,
    _Capability.RESERVATION_REFINEMENT,
    _Capability.TASK_KILLING_STATE,
)


@dataclass(eq=False)
class Link:
    """The state of a framework's subscription to the master, discarded when the stream closes."""

    stream: int
    session: SchedulerSession
    commits: OpenCommits
    opened_s: float
    # When all tasks were last reconciled.
    reconciled_s: float = -math.inf
    # The agents' free resources. None unless the cell state is being watched and has arrived.
    room: Room | None = None


class Vacancy(NamedTuple):
    """An agent that the framework's batch jobs avoid while a service's instance restarts."""

    agent_id: str
    until_s: float
    # Whether the agent has already downloaded what the replacement needs.
    is_prepared: bool = False


@dataclass(eq=False)
class Framework:
    """The framework that runs all jobs with the same owner, role, user and GPU use."""

    id: str
    account: Account
    # Whether the framework takes no more jobs. The record is kept until the master has removed the
    # framework.
    retired: bool = False
    link: Link | None = None
    # Why the master rejects the subscription or the WATCH_CELL call, or "".
    problem: str = ""
    # The job of each attempt, by task ID.
    tasks: dict[str, Job] = field(default_factory=dict)
    # Both map task IDs to agent IDs. `stale` holds abandoned tasks, which are killed if they
    # return. `orphans` holds running tasks that the scheduler has no record of.
    stale: dict[str, str] = field(default_factory=dict)
    orphans: dict[str, str] = field(default_factory=dict)
    # The jobs that watch the cell state. True wakes the job on any change, and False only when its
    # instances may fit.
    watchers: dict[Job, bool] = field(default_factory=dict)
    # Jobs that wait because too many commits await the master's reply.
    queued: dict[Job, None] = field(default_factory=dict)
    # The agents that are reserved for restarting service instances, by job and index.
    vacancies: dict[tuple[Job, int], Vacancy] = field(default_factory=dict)
    watch_until_s: float = -math.inf
    # Rate limits: the earliest times to wake `watchers` again and to resend the `Need`s.
    wake_s: float = -math.inf
    declare_s: float = -math.inf
    # The earliest time to resend the `Need`s after a commit, which may be before `declare_s`.
    prompt_declare_s: float = -math.inf
    # When to update the `Need`s that list specific agents, or infinity if there are none.
    review_s: float = math.inf
    # The jobs whose declared `Need`s cover only some of their waiting instances.
    partly_declared: set[Job] = field(default_factory=set)
    # For each queue of similar submissions, a sample `Need` from a job at the head of the queue.
    # The sample is copied to request resources for the rest of the queue.
    backlogs: dict[Hashable, Need] = field(default_factory=dict)

    @property
    def room(self) -> Room | None:
        """The current state of the agents, if it is known."""
        return None if self.link is None else self.link.room

    def booked(self, job: Job) -> Mapping[str, int]:
        """Return how many of a job's instances the master has set resources aside for, by agent."""
        room = self.room
        return {} if room is None else room.view.outlook.ready.get(job.name, {})

    def is_blocked(self, job: Job) -> bool:
        """Return whether the master would reject launches outside the job's booked resources."""
        room = self.room
        is_listed = room is not None and job.name in room.view.outlook.blocked
        return is_listed and job not in self.partly_declared

    def active_watchers(self) -> list[Job]:
        """Return the jobs in `watchers` that could act on a change of the cell state.

        A job that cannot launch until the master sets resources aside for it is omitted, unless the
        job watches every change.
        """
        watchers = self.watchers.items()
        return [j for j, always in watchers if always or not self.is_blocked(j) or self.booked(j)]

    def kept_agents(self, now_s: float) -> dict[str, Job]:
        """Return the agents that are held for restarting service instances, as {agent ID: job}."""
        return {v.agent_id: job for (job, _), v in self.vacancies.items() if now_s < v.until_s}

    def connect(self, stream: int, instance: str, clock: Clock) -> Link:
        """Start a subscription to the master that receives no resource offers."""
        owner, role, user, gpus = self.account
        info = FrameworkInfo(
            name=f"jobs of {owner or user}" + (" with GPUs" if gpus else ""),
            user=user,
            roles=[role],
            principal=owner,
            checkpoint=True,
            failover_timeout=FAILOVER_S,
        )
        info.id.value = self.id
        if not gpus:
            info.uses_gpu_surplus = True
        for each in (*_CAPABILITIES, *([_Capability.GPU_RESOURCES] if gpus else [])):
            info.capabilities.add(type=each)
        session = SchedulerSession(
            info,
            clock=clock,
            client=f"mesos-py {VERSION}",
            instance=instance,
            implicit_acknowledgements=False,
        )
        session.set_needs_offers(False, None)
        commits = OpenCommits(instance, MAX_OPEN_COMMITS)
        self.link = Link(stream, session, commits, clock.now().monotonic_s)
        return self.link
