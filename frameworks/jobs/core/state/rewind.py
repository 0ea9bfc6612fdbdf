"""The job scheduler's state after a *rewind*, which is a return to an older registry.

A rewind happens when an operator restores a backup or accepts an outdated registry.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Final, NamedTuple

REWIND_KEY: Final = "jobs/rewind"
HELD: Final = "jobs/held/"

# These task labels record a task's revision and port names, which are needed to adopt the task
# after a registry restore.
REVISION_LABEL: Final = "mesos_py.job_revision"
PORTS_LABEL: Final = "mesos_py.job_ports"
# The `Attempt.version` of a task that was adopted after a registry restore, if the scheduler cannot
# tell which job version the task runs.
UNKNOWN_VERSION: Final = 0
# The `Run.message` of a run or a scheduled time whose result a registry restore has lost.
UNKNOWN_RESULT: Final = "the result is unknown, because the registry was restored or accepted"


class Orphan(NamedTuple):
    """A running task that the registry has no record of."""

    task_id: str
    framework_id: str
    agent_id: str
    host: str
    job_id: str
    run: int
    instance: int
    revision: int
    gang_restarts: int
    start_s: float
    ports: list[int]
    named_ports: dict[str, int]
    ran: bool
    healthy: bool | None


class Rewind:
    """The state of recovery from the latest rewind, such as a registry restore.

    Attributes:
        id: The ID of the rewind that the stored jobs have been adjusted to.
        hold: Why no job may launch or kill a task now, or "" if there is no hold.
        held_runs: By job ID, the number of the last run that waits for `job start`.
        orphans: Unrecorded tasks by job name and task ID, valid while in `Framework.orphans`.
        alive: The IDs of the stored attempts that agents have reported as running.
    """

    def __init__(self, records: Mapping[str, bytes]) -> None:
        self.id: str = json.loads(records.get(REWIND_KEY, b'""'))
        self.hold = ""
        self.held_runs = {
            key.removeprefix(HELD): int(value)
            for key, value in records.items()
            if key.startswith(HELD)
        }
        self.orphans: dict[str, dict[str, Orphan]] = {}
        self.alive: set[str] = set()

    def holds(self, job_id: str, run: int) -> bool:
        """Return whether a registry restore has put an active run on hold until `job start`."""
        return run <= self.held_runs.get(job_id, 0)
