"""Inputs to the scheduler core and the effects that it emits.

The tracker executes effects in the order returned by `SchedulerCore.take_effects`.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

from frameworks.mapreduce.core.state.journal import Record
from frameworks.mapreduce.model.ids import Kind
from frameworks.mapreduce.model.messages import ToWorker
from frameworks.mapreduce.model.work import Failure, MapDone, ReduceDone, Work
from mesos_py.resources import Resources

Outcome = Literal["succeeded", "failed", "killed"]


@dataclass(frozen=True, slots=True)
class AgentOffer:
    """A resource offer, reduced to the fields that the core uses.

    `rack` comes from the agent's attributes and may be empty. `max_task_s` is the offer's
    `max_task_duration`, if it has one.
    """

    offer_id: str
    agent_id: str
    hostname: str
    rack: str
    resources: Resources
    max_task_s: float | None = None


# --- Attempt outcomes ----------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Finished:
    """Outcome for TASK_FINISHED, with the result decoded from the status data."""

    done: MapDone | ReduceDone


@dataclass(frozen=True, slots=True)
class Failed:
    """Outcome for TASK_FAILED or TASK_ERROR.

    Failures reported by the agent, such as running out of memory, have blame "place". So does
    TASK_ERROR, which occurs when a launch assumed a worker that had just exited. The retry budgets
    for a new worker, and a task that can never launch reaches its attempt limit.
    """

    failure: Failure


@dataclass(frozen=True, slots=True)
class Lost:
    """Outcome for a lost, dropped, gone or unreachable task. Not counted as a failure."""

    why: str


@dataclass(frozen=True, slots=True)
class Preempted:
    """Outcome for a task whose resources were revoked. Not counted as a failure."""

    why: str


@dataclass(frozen=True, slots=True)
class Killed:
    """Outcome for a task killed by the tracker or an operator. Not counted as a failure."""

    why: str


AttemptOutcome = Finished | Failed | Lost | Preempted | Killed


# --- Effects -------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Start:
    """An attempt to launch. The attempt id is also the Mesos task id."""

    attempt: str
    work: Work
    resources: Resources


@dataclass(frozen=True, slots=True)
class Launch:
    """Effect that accepts offers from one agent and launches one or more attempts.

    Attributes:
        worker_id: The executor id. The launch call is the same whether or not the executor is
            running.
        refuse_s: The offer filter duration for unused resources.
        offered: The sum of the offers, with their reservations.
        starts_worker: Whether `offered` must also cover a new worker's resources.
    """

    offer_ids: tuple[str, ...]
    agent_id: str
    worker_id: str
    starts: tuple[Start, ...]
    refuse_s: float
    offered: Resources
    starts_worker: bool


@dataclass(frozen=True, slots=True)
class Decline:
    offer_id: str
    refuse_s: float


@dataclass(frozen=True, slots=True)
class ReviveOffers:
    """Effect that revives offers because new tasks are pending."""


@dataclass(frozen=True, slots=True)
class SuppressOffers:
    """Effect that suppresses offers because no tasks are pending."""


@dataclass(frozen=True, slots=True)
class KillAttempt:
    """Effect that kills an attempt, which may already have ended."""

    attempt: str


@dataclass(frozen=True, slots=True)
class Send:
    agent_id: str
    worker_id: str
    message: ToWorker


@dataclass(frozen=True, slots=True)
class ReleaseWorker:
    """Effect that shuts down an executor with no tasks."""

    agent_id: str
    worker_id: str


@dataclass(frozen=True, slots=True)
class Journal:
    """Effect that appends records to the journal.

    The records must be durable before later effects run and before the status update that caused
    them is acknowledged.
    """

    records: tuple[Record, ...]


@dataclass(frozen=True, slots=True)
class Commit:
    """Effect that moves an attempt's part file from `part_url` into the output directory.

    The tracker replies with `SchedulerCore.committed` or `commit_failed`. The effect is repeated
    after `restore`, so a part that was already moved counts as committed.
    """

    job_id: str
    kind: Kind
    task: int
    attempt: str
    part_url: str


@dataclass(frozen=True, slots=True)
class FinishJob:
    """Effect that commits or aborts a job's output once its attempts have stopped.

    The tracker writes `_SUCCESS` or removes partial output, cleans up, and calls
    `SchedulerCore.finished`. Until then the effect is repeated after each `restore`.
    """

    job_id: str
    outcome: Outcome
    failure: Failure | None


Effect = (
    Launch
    | Decline
    | ReviveOffers
    | SuppressOffers
    | KillAttempt
    | Send
    | ReleaseWorker
    | Journal
    | Commit
    | FinishJob
)
