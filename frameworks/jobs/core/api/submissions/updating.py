"""Change a submission that has not ended."""

from __future__ import annotations

from dataclasses import replace
from typing import Any, Final

from frameworks.jobs.core.api import access
from frameworks.jobs.core.api.submissions import submitting
from frameworks.jobs.core.api.views import Json
from frameworks.jobs.core.control import rights
from frameworks.jobs.core.state.records import Job, Version
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.submission import RUN, Submission
from frameworks.jobs.core.submissions import conditions
from mesos_py.config import fields
from mesos_py.errors import Conflict, InvalidValue
from mesos_py.security.caller import Caller

KEYS: Final = ("name", "nice", "after", "name_limit", "details", "job")
_JOB_FIELDS: Final = ("timeout", "timeout_notice", "parallel")


def update(s: State, caller: Caller, job: Job, submission: Submission, body: Json) -> None:
    """Apply all changes of a request, or raise MesosPyError and apply none."""
    values: dict[str, Any] = {}
    if "name" in body:
        values["name"] = submitting.name_of(body["name"])
    if "nice" in body:
        values |= {"nice": submitting.nice_of(body["nice"]), "front_s": 0.0}
    if "name_limit" in body:
        values["name_limit"] = submitting.name_limit_of(body["name_limit"])
    if "details" in body:
        values["details"] = submitting.details_of(body["details"])
    if "after" in body:
        if job.attempts:
            raise Conflict(f"after: submission {submission.number} has already started")
        values["after"] = submitting.dependencies_of(s, caller, body["after"])
        # Depending only on earlier submissions rules out cycles.
        if (latest := max((each[0] for each in values["after"]), default=0)) >= submission.number:
            raise InvalidValue("after", latest, "must be an earlier submission")
    if values.keys() & {"name", "after", "details"}:
        access.require_queue_space(s, replace(submission, **values), job.current)
    if "job" in body:
        version = _redefine(s, job, fields.table("job", body["job"], _JOB_FIELDS))
        values["timeout_s"] = version.spec.timeout_s
    conditions.stop_waiting(s, job)
    for name, value in values.items():
        setattr(submission, name, value)
    s.ledger.save(submission)
    s.ledger.recharge(submission)
    s.dirty.update(s.ledger.take_waiters(submission))
    s.wake(job)


def _redefine(s: State, job: Job, changes: Json) -> Version:
    """Change the definition that the run's later tasks start with."""
    old = job.versions[job.runs[RUN].version]
    new = replace(old, document=old.document | changes)
    rights.check_timeout(s, new)
    if new.spec.timeout_s != (old_s := old.spec.timeout_s):
        for attempt in job.attempts.values():
            if old_s is None:
                raise Conflict("timeout: a task has already started without a time limit")
            attempt.extended_s = attempt.extended_s or old_s
            s.save(job, attempt)
            s.journal.seal()
    job.versions[new.number] = new
    s.save(job, new)
    return new
