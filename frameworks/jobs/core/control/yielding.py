"""Make a framework's batch tasks give way, so that its services keep the places that they had."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from frameworks.jobs.core.spec.job import BATCH, SYSTEM
from frameworks.jobs.core.state.framework import Framework, Vacancy
from frameworks.jobs.core.state.records import Attempt, Job
from frameworks.jobs.core.state.state import State
from mesos_py.resources import Resources
from mesos_py.resources.overlap import overlap, without
from mesos_py.resources.vector import total
from mesos_py.scheduler.needs import AskedBack

# As long as the master keeps freed resources for a framework that still needs them.
KEEP_S: Final = 3.0
# How long a system job claims its place back from a framework that was quicker.
RETAKE_S: Final = 120.0
# A substitute must have exited this long before a revocation's deadline.
_MARGIN_S: Final = 1.5


class Holder(NamedTuple):
    """An attempt and its job."""

    job: Job
    attempt: Attempt

    @property
    def size(self) -> Resources:
        """The scalar resources that it holds."""
        return self.job.version_of(self.attempt).spec.task.size

    @property
    def in_gang(self) -> bool:
        """Whether its end stops other tasks too."""
        return self.job.version_of(self.attempt).spec.task.gang is not None


def evictable(framework: Framework) -> dict[str, list[Holder]]:
    """Return the running batch tasks by agent, youngest first and members of gangs last."""
    found: dict[str, list[Holder]] = {}
    holders = (Holder(job, job.attempts[task]) for task, job in framework.tasks.items())
    for each in sorted(holders, key=lambda each: (each.in_gang, -each.attempt.start_s)):
        attempt = each.attempt
        if each.job.type == BATCH and attempt.ready and attempt.confirmed and not attempt.evicted:
            found.setdefault(attempt.agent_id, []).append(each)
    return found


def covering(holders: Iterable[Holder], lacking: Resources) -> list[Holder]:
    """Return the first holders that together free `lacking`, or none if all of them do not."""
    chosen = []
    for each in holders:
        if not each.attempt.evicted and overlap(lacking, each.size):
            chosen.append(each)
            lacking = without(lacking, each.size)
    return [] if lacking else chosen


def evict(s: State, holders: Iterable[Holder], service: Job, max_grace_s: float) -> None:
    """Have batch tasks killed. Their indices run again without using a retry."""
    for job, attempt in holders:
        attempt.evicted = service.name
        attempt.grace_s = min(job.version_of(attempt).spec.kill_grace_s, max_grace_s)
        s.save(job, attempt)
        s.journal.seal()
        s.wake(job)


def substitute(s: State, framework: Framework, asked: AskedBack) -> None:
    """Answer the revocation of a service's instances with batch tasks from the same agent."""
    named = [
        Holder(j, j.attempts[task]) for task in asked.task_ids if (j := framework.tasks.get(task))
    ]
    services = [each for each in named if each.job.type != BATCH and not each.attempt.stopping]
    if not services or (grace_s := asked.deadline_s - s.now.wall_s - _MARGIN_S) < 0:
        return
    there = evictable(framework).get(asked.agent_id, [])
    others = [each for each in there if each not in named]
    chosen, spared = list[Holder](), list[Holder]()
    for each in services:
        # The master repeats a revocation when it shrinks.
        is_new = each.attempt.spared_until_s < asked.deadline_s
        if is_new and (enough := covering(others, total(one.size for one in (*spared, each)))):
            each.attempt.spared_until_s, chosen = asked.deadline_s, enough
            spared.append(each)
    if spared:
        # The named batch tasks go too, or the master might kill a service for their part.
        evict(s, [*chosen, *(each for each in there if each in named)], spared[0].job, grace_s)


def keep_place(s: State, job: Job, attempt: Attempt) -> None:
    """Keep what an ended instance has freed, if another is about to start."""
    retry = job.retries.get((0, attempt.revision, attempt.index))
    restarts = retry is not None and 0 < retry.delay_s < KEEP_S
    updates = bool(attempt.stopping) and job.update is not None and job.update.active
    if restarts or updates:
        # Once a service's instance may start, it has a need of its own.
        need_s = retry.delay_s if retry else 0.0
        if job.type == SYSTEM:
            need_s = RETAKE_S if Holder(job, attempt).size.contains(job.spec.task.size) else 0.0
        vacancy = Vacancy(attempt.agent_id, s.now_s + KEEP_S, s.now_s + need_s)
        s.frameworks[attempt.framework_id].vacancies[job, attempt.index] = vacancy
