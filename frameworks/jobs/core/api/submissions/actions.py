"""The requests that control a submission or some of its indices."""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

from frameworks.common import job_fields
from frameworks.jobs.core.api import access, changes, coarse_states, requeuing
from frameworks.jobs.core.api.inputs import body_of, is_dry, number_of
from frameworks.jobs.core.api.previews import texts
from frameworks.jobs.core.api.submissions import previews, queries, updating
from frameworks.jobs.core.api.views import Json
from frameworks.jobs.core.control import attempts, gangs, outages
from frameworks.jobs.core.state import index_sets
from frameworks.jobs.core.state.records import Attempt, Job
from frameworks.jobs.core.state.state import MAX_MESSAGE, State
from frameworks.jobs.core.state.submission import RUN, Submission
from frameworks.jobs.core.submissions import cancelling, deadlines, holds, reruns
from frameworks.jobs.core.submissions.progress import ENDED, Progress
from mesos_py.config import fields
from mesos_py.errors import Conflict, InvalidValue, MesosPyError, NotFound, shortened
from mesos_py.model.job_calls import MAX_BATCH, error_content
from mesos_py.model.stopping import signal_name
from mesos_py.resources import ranges
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller, concealed

_RANGE: Final = re.compile(r" *([0-9]{1,9})(?:-([0-9]{1,9}))? *")


class _Call(NamedTuple):
    s: State
    caller: Caller
    body: Json
    progress: Progress
    job: Job | None
    indices: list[int]

    @property
    def is_dry(self) -> bool:
        return is_dry(self.body)

    def in_state(self, *states: str) -> list[int]:
        coarse, known = coarse_states.OF_SUBMISSION, self.progress.last_known_state_of
        return [index for index in self.indices if coarse[known(index)] in states]

    def tasks(self) -> list[Attempt]:
        """Return the attempts of the selected indices. For a gang, return all members."""
        if self.progress.is_gang and self.job is not None:
            return [each for each in self.job.attempts.values() if each.run == RUN]
        return list(filter(None, map(self.progress.live.get, self.indices)))


def handle(s: State, caller: Caller, number: str, action: str, given: object) -> Json:
    """Apply an action to a submission. The reply has the number of affected indices."""
    change, keys = ALL[action]
    body = body_of(given, "indices", *keys)
    fields.refuse(body, ("if_version",), "does not apply to a submission")
    submission = find(s, caller, number)
    job, request_id = s.ledger.job_of(submission), body.get("request_id", "")
    if job is not None and request_id in job.requests:
        effects = {"effects": [texts.REPEATED]} if is_dry(body) else {}
        return {"count": job.requests[request_id][-1], **effects}
    indices = _indices(body, submission.count)
    reply = change(_Call(s, caller, body, Progress(s, submission), job, indices))
    if job is not None and reply["count"] and not is_dry(body):
        # Do not deduplicate "signal" requests. The master sends the signal only after this handler
        # returns, so a retried request must send the signal again.
        if request_id and action != "signal":
            changes.remember(s, job, request_id, [job.current.number, RUN, reply["count"]])
        changes.finish(s, caller, job, action, changes.Outcome())
    return reply


def handle_many(s: State, caller: Caller, action: str, given: object) -> Json:
    """Apply an action to several submissions in order. Each gets its own result or error."""
    body = body_of(given, "submissions", *ALL[action][1])
    listed = fields.array("submissions", body.pop("submissions", None))
    if len(listed) > MAX_BATCH:
        raise InvalidValue("submissions", len(listed), f"must have at most {MAX_BATCH} entries")
    targets: dict[int, object] = {}
    for each in listed:
        target = fields.table("submissions", each, ("number", "indices"))
        number = fields.integer("number", target.get("number"), 1, queries.MAX_NUMBER)
        if number in targets:
            # The second entry would look like a retry of the first.
            raise InvalidValue("number", number, "is given more than once")
        targets[number] = target.get("indices")
    results = []
    for number, indices in targets.items():
        try:
            results.append(handle(s, caller, str(number), action, body | {"indices": indices}))
        except MesosPyError as error:
            results.append({"error": error_content(error)})
    return {"results": results}


def find(s: State, caller: Caller, number: str) -> Submission:
    """Return a submission that the caller may control."""
    unknown = NotFound("submission", number)
    found = s.ledger.all.get(fields.integer("number", number_of(number), 1, queries.MAX_NUMBER))
    if found is None:
        raise unknown
    is_visible = queries.may_view(caller, found.owner, found.user)
    with concealed(is_visible, unknown):
        caller.require(Action.TEARDOWN_FRAMEWORKS, found.owner)
        if (job := s.ledger.job_of(found)) is not None:
            # Check the job's owner too. The job of an anonymous submission gains an owner when a
            # principal applies the job.
            access.require_control(caller, job)
    if not is_visible:
        raise unknown
    return found


def _indices(body: Json, count: int) -> list[int]:
    text, pairs = fields.text("indices", body.get("indices", f"0-{count - 1}")), []
    for part in text.split(","):
        if (match := _RANGE.fullmatch(part)) is None:
            raise InvalidValue("indices", text, "must be numbers and ranges, such as 2-5,9")
        low, high = int(match[1]), int(match[2] or match[1])
        if not low <= high < count:
            raise InvalidValue("indices", part, f"must be ascending, and from 0 to {count - 1}")
        pairs.append((low, high))
    return list(ranges.numbers(ranges.normalised(pairs)))


def _cancel(call: _Call) -> Json:
    s, job, run, body = call.s, call.job, call.progress.run, call.body
    grace_s = job_fields.duration("grace", body["grace"]) if "grace" in body else None
    submission, active = call.progress.submission, call.in_state("pending", "running", "stopping")
    if job is not None and run is None and (later := job.active_runs):
        text = f"submission {submission.number} has ended, but its job has run {later[0].number}"
        raise Conflict(f"{text}; `mesos-py job stop {job.name}` stops that run")
    if job is None or not active:
        return {"count": 0} | (
            {"effects": previews.nothing(submission, "cancel")} if call.is_dry else {}
        )
    if call.is_dry:
        effects = previews.cancel(s, call.caller, submission, active, call.tasks())
        return {"count": len(active), "effects": effects}
    reason = changes.by("cancelled", call.caller)
    if run is not None and len(call.indices) == submission.count:
        cancelling.cancel_all(s, job, reason)
    elif run is not None:
        cancelling.cancel(s, job, index_sets.of(active), reason)
    if grace_s is not None:
        attempts.hurry(s, job, grace_s, call.tasks())
    return {"count": len(active)}


def _requeue(call: _Call) -> Json:
    s, job, number = call.s, call.job, call.progress.submission.number
    only_failed = fields.boolean("failed", call.body.get("failed", False))
    if job is None or job.deleting:
        raise Conflict(f"submission {number}: its job has been deleted; use `mesos-py job rerun`")
    run = job.runs[RUN]
    if call.progress.submission.has_stdin and run.end_s is not None:
        raise Conflict(f"submission {number} read the input of its `run -i`; run that again")
    access.require_launch(s, call.caller, reruns.version_for(job, run))
    cancelled = index_sets.unpack(run.cancelled)
    # A program that requeues itself on its stop signal must not undo a cancellation.
    for each in call.tasks():
        if run.end_s or index_sets.has(cancelled, each.index):
            name = f"{number}_{each.index}" if call.progress.submission.count > 1 else number
            raise Conflict(f"submission {name} is being stopped; wait until it has ended")
    ended = call.in_state("failed", "cancelled") if only_failed else call.in_state(*ENDED)
    live = [] if only_failed else call.tasks()
    lost = [each for each in live if each.lost_s]
    is_gang = call.progress.is_gang
    indices = {*ended, *(0 if is_gang else each.index for each in live)}
    # An active gang restarts as a whole, and an ended one runs all its members again.
    restarts_gang = is_gang and run.end_s is None
    chosen = 0
    if ended and not restarts_gang:
        chosen = index_sets.span(0, run.instances) if is_gang else index_sets.of(ended)
        requeuing.check_rerun(s, job, run, chosen)
    if call.is_dry:
        return {"count": len(indices), "effects": previews.requeue(s, call.progress, indices, live)}
    if not restarts_gang:
        for each in live:
            attempts.stop(s, job, each, Attempt.REQUEUED)
    elif indices:
        gangs.restart(s, job, run, Attempt.REQUEUED)
    outages.requeue(s, job, lost)
    if chosen:
        requeuing.rerun(s, call.caller, job, run, chosen)
    return {"count": len(indices)}


def _signal(call: _Call) -> Json:
    """List the tasks to signal. The master signals them before forwarding the reply."""
    name = signal_name("signal", call.body.get("signal"))
    running = [each for each in call.tasks() if each.ran]
    count = min(1, len(running)) if call.progress.is_gang else len(running)
    return {"count": count, "signal": name, "tasks": [[a.framework_id, a.task_id] for a in running]}


def _note(call: _Call) -> Json:
    text = " ".join(fields.text("message", call.body.get("message")).split())
    given = call.body.get("cause")
    cause = "" if given is None else fields.choice("cause", given, "memory", "error")
    for each in (tasks := call.tasks()):
        assert call.job is not None
        each.note, each.note_cause = shortened(text, MAX_MESSAGE), cause
        call.s.save(call.job, each)
        call.s.journal.seal()
    return {"count": min(len(tasks), len(call.indices))}


def _control(
    call: _Call, describe: Callable[[int], list[str]], *, must_wait: bool = True, **values: object
) -> Json:
    """Set the fields of a submission that determine when its waiting indices start.

    For a dry run, `describe` gets the number of those indices.
    """
    fields.refuse(call.body, ("indices",), "this action applies to a whole submission")
    submission, count = call.progress.submission, len(call.in_state("pending"))
    if call.job is None or (must_wait and not count):
        raise Conflict(f"submission {submission.number} has no waiting task")
    if call.is_dry:
        return {"count": count, "effects": describe(count)}
    for name, value in values.items():
        setattr(submission, name, value)
    call.s.ledger.save(submission)
    call.s.wake(call.job)
    return {"count": count}


def _hold(call: _Call) -> Json:
    held_by = call.progress.submission.held_by or holds.holder(call.caller, call.job)
    return _control(call, partial(previews.hold, call.progress), is_held=True, held_by=held_by)


def _release(call: _Call) -> Json:
    holds.require_release(call.caller, call.job)
    effects = previews.release(call.s, call.progress.submission)
    return _control(
        call, lambda _: effects, must_wait=False, is_held=False, held_by="", start_at_s=0.0
    )


def _defer(call: _Call) -> Json:
    holds.require_release(call.caller, call.job)
    start_at_s = holds.start_time(call.body.get("start_at"))
    describe = partial(previews.defer, call.s, call.progress, start_at_s=start_at_s)
    return _control(call, describe, is_held=False, held_by="", start_at_s=start_at_s)


def _front(call: _Call) -> Json:
    return _control(
        call, lambda _: previews.front(call.progress.submission), front_s=call.s.now.wall_s
    )


def _update(call: _Call) -> Json:
    fields.refuse(call.body, ("indices",), "this action applies to a whole submission")
    submission = call.progress.submission
    if call.job is None or call.progress.run is None:
        raise Conflict(f"submission {submission.number} has ended")
    updating.update(call.s, call.caller, call.job, submission, call.body)
    return {"count": len(call.in_state("pending", "running"))}


def _renew(call: _Call) -> Json:
    """Note that the client of an attached submission is alive, and which tasks have its input."""
    fed = fields.items("fed", call.body.get("fed", []), MAX_BATCH, fields.text)
    if call.job is not None:
        deadlines.renew(call.s, call.job, fed)
    return {"count": 0}


# The actions that a task may apply to its own submission.
FOR_TASKS: Final = ("cancel", "requeue", "signal", "note")
# Maps each action to its handler and the body fields that the handler accepts.
ALL: Final[dict[str, tuple[Callable[[_Call], Json], tuple[str, ...]]]] = {
    "cancel": (_cancel, ("grace", "dry_run")),
    "requeue": (_requeue, ("failed", "dry_run")),
    "signal": (_signal, ("signal",)),
    "note": (_note, ("message", "cause")),
    "hold": (_hold, ("dry_run",)),
    "release": (_release, ("dry_run",)),
    "defer": (_defer, ("start_at", "dry_run")),
    "front": (_front, ("dry_run",)),
    "update": (_update, updating.KEYS),
    "renew": (_renew, ("fed",)),
}
