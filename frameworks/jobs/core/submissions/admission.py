"""Let only the first few waiting submissions compete for resources.

Suppose that 10,000 submissions of one size are waiting. If the first few do not fit, the others do
not fit either, and trying them all on every cell state change wastes time. Submissions with the
same requirements (their *shape*) therefore share a queue, and only the jobs at its front try to
launch. The front jobs of all of a framework's queues enter a second queue, which bounds the cost
when every submission has a different shape.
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
    order = job.submission.order(job.spec.priority, job.spec.interactive)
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
    """Return a queue key, which is equal for jobs with the same scheduling requirements."""
    spec, task = want.version.spec, want.version.spec.task
    if task.volumes or task.rules.max_per or job.unfit:
        # This job may be blocked by its own tasks, volume or failures while similar jobs could
        # start, so give the job its own queue.
        return job.id
    rules = tuple(task.rules.require.items()), tuple(task.rules.avoid.items()), task.rules.gpu_model
    gang = task.start_gang and (task.start_gang, len(want))
    agents = task.size, rules, task.runtime, len(task.ports), gang
    rank = job.spec.priority, job.spec.preemptible, job.spec.interactive
    return want.version.account, agents, spec.hard_limit_s, rank
