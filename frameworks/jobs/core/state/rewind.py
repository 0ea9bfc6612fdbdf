"""What the scheduler knows after a rewind: a restore, or the acceptance of an outdated registry."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Final, NamedTuple

# Older releases ignore these records, so they need no new format.
REWIND_KEY: Final = "jobs/rewind"
HELD: Final = "jobs/held/"

# Task labels with the facts that an adoption cannot derive from the task.
REVISION_LABEL: Final = "mesos_py.job_revision"
PORTS_LABEL: Final = "mesos_py.job_ports"
# The `Attempt.version` of an adopted instance that may run another definition than its job has.
UNKNOWN_VERSION: Final = 0
# The `Run.message` of a run or a scheduled time whose result the rewind has lost.
UNKNOWN_RESULT: Final = "the result is unknown, because the registry was restored or accepted"


class Orphan(NamedTuple):
    """A running task that no record mentions. Release 0.3.0 set no revision and no port names."""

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
    """The consequences of the latest rewind.

    Attributes:
        id: The rewind that the stored jobs have been adjusted to.
        hold: Why no job may launch or kill a task now, or "" if there is no hold.
        held_runs: By job ID, the number of the last run that waits for `job start`.
        orphans: By job name and task ID. An entry counts only while its framework lists the orphan.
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
        """Return whether an active run waits for `job start`."""
        return run <= self.held_runs.get(job_id, 0)
