"""Derive the documented `state` keys, which programs rely on, from the one state.

These keys have no value for work whose agent has only just disconnected, and a program must not
take such work for ended or for queued. They therefore follow the last known state.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from frameworks.jobs.core.state.records import Attempt
from mesos_py.model.run_states import NOT_STARTED, RunState

# For a submission or an index, by last known state.
OF_SUBMISSION: Final[dict[RunState, str]] = {
    state: "pending" if state in NOT_STARTED else state.value
    for state in RunState
    if state is not RunState.OUT_OF_CONTACT
}


def of_counts(last_known: Mapping[RunState, int]) -> dict[str, int]:
    """Return the `counts` of a submission."""
    found: dict[str, int] = {}
    for state, count in last_known.items():
        found[OF_SUBMISSION[state]] = found.get(OF_SUBMISSION[state], 0) + count
    return found


def of_active_job(last_known: RunState) -> str:
    """Return the `state` of a batch job that has an active run."""
    return "waiting" if last_known in NOT_STARTED else "running"


def of_task(last_known: RunState, attempt: Attempt) -> str:
    """Return the `state` of a live task, which also tells of its loans and its health."""
    if attempt.lost_s:
        return "unreachable"
    if last_known is RunState.STOPPING:
        return "stopping"
    if attempt.paused:
        return "paused"
    if attempt.healthy is False:
        return "unhealthy"
    # A service's instance is starting until it has passed its health check.
    return last_known.value if attempt.run or attempt.ready else "starting"
