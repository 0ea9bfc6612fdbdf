"""Reports of results that were removed early, and how their owners learn of it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from frameworks.jobs.core.api.views import Json
from frameworks.jobs.core.control import notification_texts as texts
from frameworks.jobs.core.control import notifications
from frameworks.jobs.core.state.records import task_prefix_of
from frameworks.jobs.core.state.results import REMOVED
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.submission import RUN
from mesos_py.base.local_hosts import agent_name
from mesos_py.config import fields
from mesos_py.errors import shortened
from mesos_py.model.results import MAX_REMOVED
from mesos_py.model.work_names import TASK_ID
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller

_MAX_LISTED: Final = 10


def on_removed(s: State, caller: Caller, body: Mapping[str, Any]) -> Json:
    """Record the loss in each affected run, and notify its owner once."""
    caller.require(Action.REGISTER_AGENTS)
    host = agent_name(shortened(fields.name("host", body.get("host"))))
    task_ids = fields.items("tasks", body.get("tasks"), MAX_REMOVED, fields.name)
    matches = filter(None, map(TASK_ID.fullmatch, task_ids))
    runs = {(each[1].split(".")[-2], int(each[2])) for each in matches}
    text = f"{REMOVED} from {host} at {texts.moment(s.now.wall_s)}, because its disk was full"
    count = 0
    for submission in s.ledger.all.values():
        if (submission.job_id, RUN) in runs and REMOVED not in submission.outputs_warning:
            submission.outputs_warning, submission.is_loss_untold = text, True
            s.ledger.untold.add(submission.number)
            s.ledger.save(submission)
            notifications.on_removed_results(s, submission, text)
            s.journal.seal()
            count += 1
    for job in s.jobs.values():
        for run in (each for each in job.runs.values() if (job.id, each.number) in runs):
            if REMOVED not in run.outputs_warning:
                run.outputs_warning = text
                s.save(job, run)
                if run.submission is None:
                    notifications.on_lost_outputs(s, job, run, text, is_new=True)
                    count += 1
                s.journal.seal()
    return {"count": count}


def on_deleted(s: State, caller: Caller, body: Mapping[str, Any]) -> Json:
    """Stop advertising the files of a task whose sandbox was deleted on request."""
    caller.require(Action.REGISTER_AGENTS)
    submission = s.ledger.all.get(fields.integer("number", body.get("number"), 1, 2**53))
    if submission is None or not submission.left:
        return {"count": 0}
    # A gang has no `left_by`, so any of its members counts.
    prefix = task_prefix_of(submission.job, submission.job_id) + submission.left_by
    if is_affected := fields.name("task", body.get("task")).startswith(prefix):
        submission.left = submission.left_by = ""
        s.ledger.save(submission)
    return {"count": int(is_affected)}


def take_news(s: State, payer: str) -> list[str]:
    """Return the warning for an owner's next submission, which reaches people without a channel."""
    known = (s.ledger.all.get(number) for number in sorted(s.ledger.untold))
    lost = [each for each in known if each is not None and each.payer == payer]
    for each in lost:
        s.journal.seal()
        each.is_loss_untold = False
        s.ledger.untold.discard(each.number)
        s.ledger.save(each)
    numbers = ", ".join(str(each.number) for each in lost[:_MAX_LISTED])
    more = f" and {len(lost) - _MAX_LISTED} more" * (len(lost) > _MAX_LISTED)
    advice = "free space with `mesos-py rm`, and fetch what you need with `mesos-py cp`"
    text = f"a full disk has removed results of submission {numbers}{more}; {advice}"
    return [text] if lost else []
