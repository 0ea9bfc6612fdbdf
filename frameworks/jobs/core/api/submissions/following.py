"""What the client of an attached submission sends with it, and the tasks that it then polls for.

The client keeps its own position in the list of ended tasks, so a poll can be repeated, also with
another leader.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import fields as fields_of
from typing import Final

from frameworks.common import job_fields
from frameworks.jobs.core.api import waits
from frameworks.jobs.core.api.inputs import number_of, query_of
from frameworks.jobs.core.api.submissions import queries
from frameworks.jobs.core.api.views import Json
from frameworks.jobs.core.placement import gangs
from frameworks.jobs.core.spec import JobSpec
from frameworks.jobs.core.state import results
from frameworks.jobs.core.state.records import Attempt, Job, task_prefix_of
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.submission import RUN, Ending, Submission
from frameworks.jobs.core.submissions import exit_codes, progress
from mesos_py.config import fields
from mesos_py.errors import InvalidValue, NotFound, Unavailable
from mesos_py.model.sidecars import IN_SETUP
from mesos_py.security.caller import Caller

# Scheduling pauses while a reply is built.
_PAGE_ENDINGS: Final = 2000
_MAX_WINDOW: Final = 65535
_ENDING_KEYS: Final = tuple(each.name for each in fields_of(Ending))


def attach(s: State, submission: Submission, spec: JobSpec, value: object) -> None:
    """Apply the `attach` table of a request to a new submission. Raises InvalidValue."""
    given = fields.table("attach", value, ("stdin", "tty", "lease"))
    if spec.task.has_terminal:
        raise InvalidValue("attach", value, "cannot be combined with terminal")
    submission.is_attached, submission.renewed_s = True, s.now_s
    submission.has_stdin = fields.boolean("attach.stdin", given.get("stdin", False))
    if "lease" in given:
        submission.lease_s = job_fields.duration("attach.lease", given["lease"])
    if "tty" in given:
        size = fields.items("attach.tty", given["tty"], 2, _window_extent)
        if len(size) != 2:
            raise InvalidValue("attach.tty", given["tty"], "must be [ROWS, COLUMNS]")
        submission.tty = list(size)


def _window_extent(where: str, value: object) -> int:
    return fields.integer(where, value, 1, _MAX_WINDOW)


def changes(s: State, caller: Caller, query: Mapping[str, str]) -> Json:
    """Return a submission's live tasks, and the tasks that have ended from position `from` on."""
    query = query_of(query, "number", "from", "after", "explain")
    if s.rewind.hold:
        raise Unavailable(s.rewind.hold)
    number = fields.integer("number", number_of(query.get("number", "")), 1, queries.MAX_NUMBER)
    submission = s.ledger.all.get(number)
    if submission is None or not queries.may_view(caller, submission.owner, submission.user):
        raise NotFound("submission", str(number))

    wanted = fields.integer("from", number_of(query.get("from", "0")), 0, queries.MAX_NUMBER)
    start = max(wanted, submission.next_ending - len(submission.endings))
    end = min(start + _PAGE_ENDINGS, submission.next_ending)
    job = s.ledger.job_of(submission) if submission.end_s is None else None
    live = [each for each in job.attempts.values() if each.run == RUN] if job else []
    reply: Json = {
        "revision": f"{s.nonce}.{submission.stamp}.{end}",
        "task_prefix": task_prefix_of(submission.job, submission.job_id),
        "framework_id": submission.framework_id,
        "timeout": submission.timeout_s,
        "forgotten": start - wanted,
        "ended": [_ended(submission.endings[serial]) for serial in range(start, end)],
        "next": end,
    }
    if submission.outputs_warning:
        reply["warning"] = submission.outputs_warning
    # An earlier page must not show the live tasks, whose output comes after that of ended ones.
    if end < submission.next_ending:
        return reply
    reply["live"] = [_live(s, job, each) for each in live] if job else []
    if job is not None:
        reply["queued_state"] = progress.RunProgress(s, job, job.runs[RUN], live).queued_state
    if submission.end_s is not None:
        reply["result"] = {
            "exit_code": exit_codes.of_submission(submission),
            "state": submission.state,
            "message": submission.message,
            "results": results.describe_files(submission),
            "has_undeclared": submission.has_undeclared,
        }
    elif job is not None and "explain" in query:
        reply |= _explanation(s, job)
    return reply


def _ended(ending: Ending) -> Json:
    return {key: getattr(ending, key) for key in _ENDING_KEYS}


def _live(s: State, job: Job, attempt: Attempt) -> Json:
    view: Json = {
        "task": attempt.task_id.removeprefix(job.task_prefix),
        "index": attempt.index,
        "agent_id": attempt.agent_id,
        "host": attempt.host,
        "ran": attempt.ran,
        "run_state": progress.task_state(s, job, attempt),
    }
    notice, until_s = attempt.notice
    optional = {
        "in_setup": attempt.wait_reason.startswith(IN_SETUP),
        "loan": attempt.paused and attempt.message,
        "lent_s": attempt.paused_s,
        "warning": attempt.warning,
        "notice": s.now.wall_s < until_s and attempt.is_up and notice,
        "outage": progress.is_out_of_contact(s, attempt) and waits.absence(job, attempt),
        "is_unreachable": bool(attempt.lost_s),
    }
    return view | {key: value for key, value in optional.items() if value}


def _explanation(s: State, job: Job) -> Json:
    framework = s.find_framework(job.current)
    return {
        "waits": waits.describe(s, job),
        "waiting": waits.count(s, job),
        "asks_master": framework.id if framework and job.wants else None,
        "misfit": _misfit(s, job),
    }


def _misfit(s: State, job: Job) -> str:
    """Return why a gang that has not begun would not fit even on an idle cluster, or ""."""
    framework, gang = s.find_framework(job.current), next(iter(job.wants), None)
    if framework is None or (room := framework.room) is None or not (gang and gang.is_gang):
        return ""
    has_begun = job.submission is not None and bool(job.submission.endings)
    # Agents that are out of service for a while say nothing about the size of the cluster.
    is_in_flux = room.maintenance or job.pace.refusals or any(a.inactive for a in room.view)
    if has_begun or is_in_flux or not room.view.agents:
        return ""
    if gangs.plan(s, job, gang.version, room).members:
        return ""
    return gangs.plan(s, job, gang.version, room.idle()).obstacle
