"""Resolve a number, a name or a task ID to a job or submission that the caller may see."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from frameworks.jobs.core.api.inputs import query_of
from frameworks.jobs.core.api.submissions.queries import may_view
from frameworks.jobs.core.api.views import Json
from frameworks.jobs.core.state import naming
from frameworks.jobs.core.state.records import Job, task_prefix_of
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.submission import RUN, Submission
from mesos_py.config import fields
from mesos_py.model.work_names import NUMBER, TASK_ID, Work, index_in
from mesos_py.security.caller import Caller


def resolve(s: State, caller: Caller, query: Mapping[str, str]) -> Json:
    """Answer GET /jobs:resolve. Raises InvalidValue."""
    query = query_of(query, "name", "user", "prefer", "kind")
    kind = fields.choice("kind", query.get("kind", "any"), "any", "submission")
    prefer = fields.choice("prefer", query.get("prefer", "latest"), "latest", "active")
    resolver = _Resolver(s, caller, query.get("user"), kind)
    work = resolver.find(fields.text("name", query.get("name")), live=prefer == "active")
    return {"work": work and work._asdict()}


class _Resolver:
    def __init__(self, s: State, caller: Caller, user: str | None, kind: str) -> None:
        self._s, self._caller, self._user, self._kind = s, caller, user, kind

    def find(self, text: str, *, live: bool) -> Work | None:
        ledger = self._s.ledger
        stored = naming.lookup(self._s, self._caller.principal, text)
        job = self._job(stored)
        if job and job.is_own:
            return job
        if match := NUMBER.fullmatch(text):
            return job or self._numbered(text, ledger.containing(int(match[1])))
        named = self._best((each for each in ledger.all.values() if each.name == text), live=live)
        if stored and job and named and named.is_own and named.is_active:
            return named._replace(hides=naming.qualified(stored.spec.name, stored.current.owner))
        if job or (named and named.is_own):
            return job or named
        if deleted := self._best(each for each in ledger.all.values() if each.job == text):
            return deleted._replace(match="job")
        return self._of_task(text) or named

    def _numbered(self, text: str, submission: Submission | None) -> Work | None:
        if submission is None or (work := self._best([submission])) is None:
            return None
        only = index_in(text, submission.number, submission.count, "NAME")
        return work._replace(match="number", only=only)

    def _of_task(self, text: str) -> Work | None:
        if (match := TASK_ID.fullmatch(text)) is None:
            return None
        submissions = self._s.ledger.all.values() if int(match[2]) == RUN else ()
        work = self._best(e for e in submissions if task_prefix_of(e.job, e.job_id) == match[1])
        if work is None:
            jobs = (each for each in self._s.jobs.values() if each.task_prefix == match[1])
            if (work := self._job(next(jobs, None))) is None:
                return None
            work = work._replace(number=None, task_prefix=f"{match[1]}{match[2]}.")
        return work._replace(match="task", only=int(match[3]))

    def _is_own(self, owner: str | None, user: str) -> bool:
        return user == self._user if owner is None else owner == self._caller.principal

    def _job(self, job: Job | None) -> Work | None:
        if job is None or not may_view(self._caller, job.current.owner, job.current.user):
            return None
        if self._kind == "submission" and job.submission is None:
            return None
        return Work(
            "job",
            naming.name_for(self._s, self._caller.principal, job),
            job.submission.number if job.submission else None,
            instances=job.instances,
            task_prefix=job.task_prefix,
            is_gang=job.spec.task.gang is not None,
            is_own=self._is_own(job.current.owner, job.current.user),
        )

    def _best(self, found: Iterable[Submission], *, live: bool = False) -> Work | None:
        """Choose among submissions: the caller's own, then with `live` active, then the latest."""

        def rank(each: Submission) -> tuple[bool, bool, int]:
            return self._is_own(each.owner, each.user), live and each.end_s is None, each.number

        ranked = sorted(found, key=rank, reverse=True)
        if not (best := next((e for e in ranked if may_view(self._caller, e.owner, e.user)), None)):
            return None
        job = self._s.ledger.job_of(best)
        return Work(
            "name",
            naming.name_for(self._s, self._caller.principal, job) if job else None,
            best.number,
            instances=best.count * best.members,
            task_prefix=f"{task_prefix_of(best.job, best.job_id)}{RUN}.",
            is_gang=best.members > 1,
            is_own=self._is_own(best.owner, best.user),
            is_active=best.end_s is None,
            submit_time=best.submit_s,
        )
