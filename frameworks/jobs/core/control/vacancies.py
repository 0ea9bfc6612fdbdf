"""Keep the place of a service's instance while the instance restarts or is updated.

A vacancy is declared as a need of the service, so that the master books the place. The master hears
of that need only after the task has ended, so the framework's own batch jobs also leave the agent
alone for a moment.
"""

from __future__ import annotations

from typing import Final

from frameworks.jobs.core.state.framework import Vacancy
from frameworks.jobs.core.state.records import Attempt, Job
from frameworks.jobs.core.state.state import State

# An instance with a longer backoff keeps crashing, and would leave its resources idle.
KEEP_S: Final = 3.0


def keep_place(s: State, job: Job, attempt: Attempt) -> None:
    """Keep what an ended instance has freed, if another is about to start."""
    retry = job.retries.get((0, attempt.revision, attempt.index))
    restarts = retry is not None and 0 < retry.delay_s < KEEP_S
    updates = bool(attempt.stopping) and job.update is not None and job.update.active
    if restarts or updates or attempt.outdated:
        vacancy = Vacancy(attempt.agent_id, s.now_s + KEEP_S)
        s.frameworks[attempt.framework_id].vacancies[job, attempt.index] = vacancy
