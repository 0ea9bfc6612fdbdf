"""Let only the first of the waiting submissions compete for resources.

Each competing job costs time whenever the cell changes. But if the first submissions of some size
find no room, then the next 10,000 of that size find none either. Submissions of one *shape*
therefore form a line, and only the front of the line keeps its wants. The fronts of a framework's
lines form a second line, which bounds the cost when every submission has another shape.
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Final

from frameworks.jobs.core.control import rights, runs
from frameworks.jobs.core.state.lines import Place
from frameworks.jobs.core.state.records import Job, Want
from frameworks.jobs.core.state.state import State

_REASON: Final = "waits behind the owner's earlier submissions"


def withhold(s: State, job: Job) -> None:
    """Keep a submission from launching tasks until it reaches the front of its queue."""
    if job.submission is None:
        return
    want = next((each for each in job.wants if each.run and each.run.submission), None)
    if want is None or job.inherited or not rights.may_launch(s, job, want.version):
        # Stay in the queue while a commit is pending, because the master may reject the commit.
        if not _is_committing(s, job):
            s.shape_lines.leave(job)
            s.framework_lines.leave(job)
        return
    order = -job.spec.priority, job.submission.number
    if not s.shape_lines.enter(job, Place(_shape(job, want), order, len(want))):
        s.framework_lines.leave(job)
    elif s.framework_lines.enter(job, Place(want.version.account, order, 0)):
        return
    assert want.run is not None
    runs.withhold(job, want.run, _REASON, "queue")
    s.demand_changed(s.framework_for(want.version))


def _is_committing(s: State, job: Job) -> bool:
    framework = s.find_framework(job.current)
    link = framework.link if framework is not None and job.attempts else None
    return link is not None and any(each.job == job.name for each in link.commits)


def _shape(job: Job, want: Want) -> Hashable:
    """Return everything that decides where and when the master lets a want's tasks start."""
    spec, task = want.version.spec, want.version.spec.task
    if task.volume or task.rules.max_per:
        # The job's own tasks or volume may block it, so give the job a line of its own.
        return job.id
    rules = tuple(task.rules.require.items()), tuple(task.rules.avoid.items())
    agents = task.size, rules, task.runtime, task.features, task.gang and (task.gang, len(want))
    return want.version.account, agents, spec.hard_limit_s, job.spec.priority, job.spec.preemptible
