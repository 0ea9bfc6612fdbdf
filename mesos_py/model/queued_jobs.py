"""What the job scheduler tells the master about its jobs, for the queue listing."""

from __future__ import annotations

from typing import Final, NamedTuple

# An attribute constraint that no agent meets, for a job whose placement rules exclude every agent.
NO_AGENT: Final = {"placement": "see `mesos-py job status`"}


class QueuedJob(NamedTuple):
    """The tasks of a job that are in one state. It is sent as an array, to keep long queues small.

    Attributes:
        name: The name that the user gave, which several submissions can share.
        size: The scalars of one task, in thousandths.
        run_state: The value of a `RunState`.
        waiting: The number of tasks that have yet to launch.
        need: The name of the `Need` that covers those tasks.
        cause: Why those tasks wait, as in the submissions API.
        reason: A readable form, which may quote the job's definition or a task's error.
        start_s: The Unix time before which the job must not start.
        task_ids: The launched tasks, or None if the state is held or waiting.
        absent_agent: The ID of an agent that `reason` names, if the tasks are out of contact.
        ends_s: The Unix times at which the first and the last task that is out of contact time out.
        servers: By agent ID or host name, how many of the tasks are on that server and out of
            contact, or wait for the volumes or outputs that it holds.
        hosts: The pattern of `require.hostname`, for waiting tasks.
        gpu_model: The GPU model that waiting tasks require.
    """

    job: str
    name: str
    number: int | None
    owner: str | None
    user: str
    framework_id: str
    is_service: bool
    size: dict[str, int]
    limit_s: float | None
    run_state: str
    waiting: int = 0
    need: str = ""
    cause: str = ""
    reason: str = ""
    start_s: float | None = None
    task_ids: list[str] | None = None
    absent_agent: str = ""
    ends_s: list[float] | None = None
    servers: dict[str, int] | None = None
    hosts: str = ""
    gpu_model: str = ""
