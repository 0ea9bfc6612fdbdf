"""Reserve the resources of a service's instance while the instance restarts or is updated.

Such a reservation is a `Vacancy`. The scheduler declares a `Need` for the replacement, so that the
master books the resources for the service. The master receives the `Need` only after the old task
has ended. To cover that gap, the framework's own batch jobs briefly avoid the agent.
"""

from __future__ import annotations

from typing import Final

from frameworks.jobs.core.state.framework import Vacancy
from frameworks.jobs.core.state.records import Attempt, Job
from frameworks.jobs.core.state.state import State

# How long an ended instance's resources stay reserved. An instance with a longer backoff is in a
# crash loop, and reserving its resources would leave them idle.
KEEP_S: Final = 3.0


def keep_place(s: State, job: Job, attempt: Attempt) -> None:
    """Reserve the resources of an ended instance if its replacement is about to start."""
    retry = job.retries.get((0, attempt.revision, attempt.index))
    restarts = retry is not None and 0 < retry.delay_s < KEEP_S
    updates = bool(attempt.stopping) and job.update is not None and job.update.active
    if restarts or updates or attempt.outdated:
        is_prepared = attempt.preparation is not None and attempt.preparation.is_done
        vacancy = Vacancy(attempt.agent_id, s.now_s + KEEP_S, is_prepared)
        s.frameworks[attempt.framework_id].vacancies[job, attempt.index] = vacancy
