"""Resolve a task ID, a number or a name to the jobs and submissions that the caller may see.

The master adds the tasks of other frameworks to the answer, in `master.jobs.names`.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from functools import cache, partial
from typing import Final

from frameworks.jobs.core.api.inputs import query_of
from frameworks.jobs.core.api.submissions.queries import may_view
from frameworks.jobs.core.api.views import Json
from frameworks.jobs.core.state import naming
from frameworks.jobs.core.state.records import Job, short_name, task_prefix_of
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.submission import RUN, Submission
from mesos_py.config import fields
from mesos_py.errors import Conflict
from mesos_py.model.work_names import (
    MAX_NAMESAKES,
    NUMBER,
    TASK_ID,
    Asker,
    Resolution,
    Work,
    index_in,
    latest_group,
)
from mesos_py.security.caller import Caller

# Limits the size of a reply, because scheduling pauses while the reply is built.
MAX_GROUP: Final = 1000


def resolve(s: State, caller: Caller, query: Mapping[str, str]) -> Json:
    """Answer GET /jobs:resolve. Raises InvalidValue, or Conflict if too many runs match."""
    query = query_of(query, "name", "user", "prefer", "kind")
    kind = fields.choice("kind", query.get("kind", "any"), "any", "job", "submission")
    prefer = fields.choice("prefer", query.get("prefer", "latest"), "latest", "active")
    resolver = _Resolver(s, caller, query.get("user"), kind, live=prefer == "active")
    return resolver.find(fields.text("name", query.get("name"))).to_json()


class _Resolver:
    def __init__(
        self, s: State, caller: Caller, user: str | None, kind: str, *, live: bool
    ) -> None:
        self._s, self._kind, self._live = s, kind, live
        self._asker = Asker(caller.principal, user)
        self._may_view = cache(partial(may_view, caller))

    def find(self, text: str) -> Resolution:
        if work := self._by_task_id(text) or self._by_number(text):
            return Resolution([work])
        named = self._visible(e for e in self._s.ledger.all.values() if e.name == text)
        stored = self._by_job_name(text)
        own = [each for each in named if self._asker.owns(each.owner, each.user)]
        own_job = stored if stored and stored.is_own and stored.job else None
        if found := self._choose(text, own_job, own):
            return found
        if found := self._by_owner(text):
            return found
        # A job's stored name is unique in the cluster, so it also selects another user's job.
        if stored:
            return Resolution([stored])
        return Resolution(namesakes=self._namesakes(text, named))

    def _by_task_id(self, text: str) -> Work | None:
        if (match := TASK_ID.fullmatch(text)) is None:
            return None
        prefix, run = match[1], int(match[2])
        job_id = prefix.split(".")[-2]
        candidates = self._s.ledger.all.values() if run == RUN else ()
        for each in self._visible(each for each in candidates if each.job_id == job_id):
            if task_prefix_of(each.job, job_id) == prefix:
                return self._of_submission(each)._replace(match="task", only=int(match[3]))
        jobs = (each for each in self._s.jobs.values() if each.task_prefix == prefix)
        if (work := self._of_job(next(jobs, None))) is None:
            return None
        return work._replace(
            match="task", number=None, only=int(match[3]), task_prefix=f"{prefix}{run}."
        )

    def _by_number(self, text: str) -> Work | None:
        match = NUMBER.fullmatch(text)
        found = self._s.ledger.containing(int(match[1])) if match else None
        if found is None or not self._may_view(found.owner, found.user):
            return None
        only = index_in(text, found.number, found.count, "NAME")
        return self._of_submission(found)._replace(match="number", only=only)

    def _by_job_name(self, text: str) -> Work | None:
        """Find a job, or else the submission whose deleted job had this name."""
        if work := self._of_job(naming.lookup(self._s, self._asker.principal, text)):
            return work
        past = self._visible(each for each in self._s.ledger.all.values() if each.job == text)
        return self._of_submission(past[-1])._replace(match="job") if past else None

    def _by_owner(self, text: str) -> Resolution | None:
        name, at, owner = text.partition("@")
        if not at:
            return None
        job = naming.lookup(self._s, None, text) or naming.lookup(self._s, None, f"{name}@")
        if job is not None and (job.current.owner or job.current.user) != owner:
            job = None
        named = (each for each in self._s.ledger.all.values() if each.name == name)
        runs = self._visible(each for each in named if (each.owner or each.user) == owner)
        return self._choose(text, self._of_job(job), runs)

    def _choose(self, text: str, job: Work | None, runs: list[Submission]) -> Resolution | None:
        """Choose among one owner's job and submissions of a name.

        Runs that overlap in time were meant as one piece of work, such as a grid from a shell loop,
        so the name means all of them. A run that starts after the others have ended is a repeat,
        and takes the name over. Times cannot tell a repeat from a loop whose first run failed at
        once, so the reply counts the runs that it leaves out, and commands report that count.
        """
        active = [each for each in runs if each.end_s is None]
        if job is not None:
            return Resolution([job], left_out=sum(each.number != job.number for each in active))
        if not runs:
            return None
        if self._live:
            # All active runs overlap. The ended runs do not matter to a command for live work.
            group, left_out = active or runs[-1:], 0
        else:
            group = list(latest_group(runs, lambda each: each.submit_s, _end_s))
            left_out = len(runs) - len(group)
        if len(group) > MAX_GROUP:
            raise Conflict(
                f"{text!r} names {len(group)} submissions, and a name can select {MAX_GROUP}; "
                f"use their numbers, which `mesos-py job submissions --name {runs[0].name}` lists"
            )
        return Resolution([self._of_submission(each) for each in group], left_out=left_out)

    def _namesakes(self, name: str, runs: list[Submission]) -> list[str]:
        jobs = (each for each in self._s.jobs.values() if short_name(each.name) == name)
        owners = {each.current.owner or each.current.user for each in jobs if self._of_job(each)}
        owners.update(each.owner or each.user for each in runs)
        return [naming.qualified(name, each) for each in sorted(owners)[:MAX_NAMESAKES]]

    def _visible(self, found: Iterable[Submission]) -> list[Submission]:
        return [each for each in found if self._may_view(each.owner, each.user)]

    def _of_job(self, job: Job | None) -> Work | None:
        if job is None or not self._may_view(job.current.owner, job.current.user):
            return None
        if self._kind == "submission" and job.submission is None:
            return None
        return Work(
            "job",
            naming.name_for(self._s, self._asker.principal, job),
            job.submission.number if job.submission else None,
            instances=job.instances,
            task_prefix=job.task_prefix,
            is_gang=job.spec.task.gang is not None,
            is_own=self._asker.owns(job.current.owner, job.current.user),
        )

    def _of_submission(self, submission: Submission) -> Work:
        job = self._s.ledger.job_of(submission)
        return Work(
            "name",
            naming.name_for(self._s, self._asker.principal, job) if job else None,
            submission.number,
            instances=submission.count * submission.members,
            task_prefix=f"{task_prefix_of(submission.job, submission.job_id)}{RUN}.",
            is_gang=submission.members > 1,
            is_own=self._asker.owns(submission.owner, submission.user),
            is_active=submission.end_s is None,
        )


def _end_s(submission: Submission) -> float:
    return math.inf if submission.end_s is None else submission.end_s
