"""Effects that the scheduler core asks the engine to perform, in order."""

from __future__ import annotations

from dataclasses import dataclass

from frameworks.rdd.protocol.messages import BlockId, FromDriver


@dataclass(frozen=True, slots=True)
class Send:
    executor_id: str
    message: FromDriver


@dataclass(frozen=True, slots=True)
class RequestElsewhere:
    """A request for an executor on an agent outside `agent_ids`.

    An empty set cancels the request.
    """

    agent_ids: frozenset[str]


@dataclass(frozen=True, slots=True)
class RequestSlots:
    """Tells the backend how many tasks could run now."""

    slots: int


@dataclass(frozen=True, slots=True)
class DropExecutor:
    """Tells the backend to stop an executor that is no longer needed."""

    executor_id: str
    reason: str


@dataclass(frozen=True, slots=True)
class FetchResult:
    """Fetches a large result from `address`. The outcome goes to `Core.fetched`."""

    task_id: int
    address: str
    block: BlockId


@dataclass(frozen=True, slots=True)
class DeliverResult:
    """Delivers one partition's pickled result to the job's caller, once per split."""

    job: int
    index: int
    result: bytes


@dataclass(frozen=True, slots=True)
class UpdateAccumulators:
    """Delivers a task's accumulator updates to the job's caller, once per partition of a stage."""

    job: int
    accumulators: bytes


@dataclass(frozen=True, slots=True)
class Failure:
    """The reason a job failed.

    Attributes:
        text: The full message, starting with the user's traceback if there is one.
        exception: The user's pickled exception, or b"" if unavailable.
    """

    text: str
    exception: bytes = b""
    cancelled: bool = False


@dataclass(frozen=True, slots=True)
class JobEnded:
    """The last effect of a job. `failure` is None on success."""

    job: int
    failure: Failure | None


Effect = (
    Send
    | RequestSlots
    | RequestElsewhere
    | DropExecutor
    | FetchResult
    | DeliverResult
    | UpdateAccumulators
    | JobEnded
)
