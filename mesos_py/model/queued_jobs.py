"""What the job scheduler tells the master about its jobs, for the queue listing."""

from __future__ import annotations

from typing import Final, NamedTuple

# An attribute constraint that no agent meets, for a job whose placement rules exclude every agent.
NO_AGENT: Final = {"placement": "see `mesos-py job status`"}


class QueuedJob(NamedTuple):
    """A job with running or waiting tasks. It is sent as a JSON array, to keep long queues small.

    Attributes:
        name: The name that the user gave, which several submissions can share.
        need: The name of the `Need` that covers the waiting tasks.
        waiting: The number of waiting tasks.
        size: The scalars of one task, in thousandths.
        cause: Why the tasks wait, as in the submissions API.
        reason: A readable form, which may quote the job's definition or a task's error.
        start_s: The Unix time before which the job must not start.
    """

    job: str
    name: str
    number: int | None
    owner: str | None
    user: str
    framework_id: str
    need: str
    is_service: bool
    waiting: int
    size: dict[str, int]
    limit_s: float | None
    cause: str
    reason: str
    start_s: float | None
