"""Detection of output directories whose job never started.

A tracker creates the directory before it journals the job. If it crashes in between and the client
does not resubmit, the directory is left with only its owner marker.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from frameworks.mapreduce.tracker.output.committer import Owner
from frameworks.mapreduce.tracker.state.directory import is_temporary_state
from frameworks.mapreduce.tracker.state.journal import Journal, has_entries
from frameworks.mapreduce.tracker.state.store import Store
from mesos_py.errors import MesosPyError, NotFound
from mesos_py.telemetry import logs

log = logs.get("mapreduce.output")

_WRITER: Final = "adopter-"


def is_abandoned(owner: Owner, own_state: str, is_ours: Callable[[str], bool], writer: str) -> bool:
    """Return whether the job that owns an output directory never started and never can.

    For a job in the caller's state (`own_state`), `is_ours` reports whether it is known or being
    submitted. A temporary single-job state is fenced, using the unique id `writer`. Jobs in any
    other state may still start. File system errors propagate.
    """
    if not owner.state:
        return False
    if owner.state == own_state:
        return not is_ours(owner.job_id) and not _has_ended(Store(own_state), owner.job_id)
    if not is_temporary_state(owner.state):
        return False
    try:
        return _fence_if_unstarted(Store(owner.state), owner.job_id, writer)
    except PermissionError:
        return False  # The job belongs to another user.


def _fence_if_unstarted(store: Store, job_id: str, writer: str) -> bool:
    if _has_ended(store, job_id) or has_entries(store.directory, job_id):
        return False
    if not store.directory.names():
        # The state was removed when its tracker stopped.
        return True
    try:
        journal, entries = Journal.take_over(store.directory, f"{_WRITER}{writer}")
        journal.begin(entries)
    except MesosPyError as error:
        log.warning("cannot determine whether job started", job=job_id, error=error.message)
        return False
    return not any(entry.owner == job_id for entry in entries)


def _has_ended(store: Store, job_id: str) -> bool:
    try:
        store.summary(job_id)
    except NotFound:
        return False
    return True
