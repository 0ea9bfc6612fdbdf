"""Turn a job's wants into stored attempts and a commit."""

from __future__ import annotations

import math
from typing import Final

from frameworks.jobs.core.control import rights, tasks
from frameworks.jobs.core.placement.placer import Placer
from frameworks.jobs.core.spec.job import BATCH
from frameworks.jobs.core.state.framework import Framework
from frameworks.jobs.core.state.pace import MAX_CLAIMS, Pace
from frameworks.jobs.core.state.records import Attempt, Job, Retry, Run, Slot, Want
from frameworks.jobs.core.state.room import Room
from frameworks.jobs.core.state.state import State
from mesos_py.cell.refusals import AGAIN_S
from mesos_py.cell.view import CellAgent
from mesos_py.resources import Resources
from mesos_py.resources.usable import usable
from mesos_py.resources.vector import EMPTY
from mesos_py.scheduler.avoidance import REVIEW_S

# Larger commits delay the master's other work.
MAX_COMMIT_BYTES: Final = 2 * 1024 * 1024
_CLAIM_OVERHEAD_BYTES: Final = 8 * 1024


def place(s: State, job: Job) -> None:
    """Launch as many of the job's wants as fit, and leave the others in `job.wants`."""
    if not job.wants:
        if all(each.reported is not None for each in job.attempts.values()):
            job.starved_s, job.pace = math.inf, Pace()
        return
    job.starved_s = min(job.starved_s, s.now_s)
    for want in job.wants:
        room, framework = s.watch(want.version, job), s.framework_for(want.version)
        s.demand_changed(framework)
        if not rights.may_launch(s, job, want.version) or room is None:
            continue
        placer = Placer(s, job, want.version, room)
        if want.run is not None:
            _steer_retries(s, job, want, want.run, placer, room)
        if _may_commit(s, job, want, framework):
            _commit(s, job, want, framework, placer)
    job.wants = [want for want in job.wants if want]
    if job.wants and job.pace.refusals:
        s.wake(job, max(s.now_s + AGAIN_S, job.pace.not_before_s))


def _may_commit(s: State, job: Job, want: Want, framework: Framework) -> bool:
    assert framework.link is not None
    commits = framework.link.commits
    if s.now_s < job.pace.not_before_s:
        s.wake(job, job.pace.not_before_s)
        return False
    if want.run is not None and framework.kept_agents(s.now_s):
        s.wake(job, s.now_s + AGAIN_S)
        # At a quota, a launch on any agent would take the vacancy.
        if job.pace.window < MAX_CLAIMS:
            return False
    if want.run is not None and job.pace.is_held_up:
        # After a failover, services must be the first to find that the master accepts claims.
        services = (
            each for each in framework.watchers if each.type != BATCH and each.pace.is_held_up
        )
        if any(s.now_s < each.pace.not_before_s for each in services):
            s.wake(job, s.now_s + AGAIN_S)
            return False
    if not commits.remaining:
        framework.queued[job] = None
        return False
    return job.pace.window == MAX_CLAIMS or all(each.job != job.name for each in commits)


def _steer_retries(s: State, job: Job, want: Want, run: Run, placer: Placer, room: Room) -> None:
    """Keep retries away from the agents on which they have failed."""
    task = want.version.spec.task
    if task.volume or not any(slot.instance in run.avoidance for slot in want.slots):
        return
    suitable = {
        agent.id
        for agent in room.view
        if usable(room.total(agent)).contains(task.size) and not placer.unsuitable(agent, Slot(0))
    }
    occupied = {each.agent_id for each in job.attempts.values()}
    want.slots = [
        slot._replace(avoid=run.avoidance.avoided(slot.instance, s.now_s, suitable, occupied))
        for slot in want.slots
    ]
    s.wake(job, s.now_s + REVIEW_S)


def _commit(s: State, job: Job, want: Want, framework: Framework, placer: Placer) -> None:
    link, room = framework.link, framework.room
    assert link is not None
    assert room is not None
    transaction, template = link.commits.begin(room.view, job.name), tasks.template_of(want.version)
    env_bytes = sum(len(k) + len(v.encode()) for k, v in want.version.spec.task.env.items())
    claim_bytes = template.ByteSize() + env_bytes + _CLAIM_OVERHEAD_BYTES
    limit = min(job.pace.window, room.view.max_claims, MAX_COMMIT_BYTES // claim_bytes)
    task_ids: list[str] = []
    claimed: dict[str, Resources] = {}
    left = []
    for slot in want.slots:
        if len(task_ids) >= limit or (agent := placer.choose(slot)) is None:
            left.append(slot)
            continue
        task_id = s.new_task_id(job, want.run.number if want.run else 0, slot.instance)
        claim = placer.take(agent, slot, task_id)
        attempt = _add_attempt(s, job, want, slot.instance, task_id, agent)
        attempt.ports = claim.ports
        counted = want.version.spec.task.rules.max_per
        attempt.attributes = {key: room.attributes(agent)[key] for key in counted} or None
        s.journal.seal()
        info = transaction.message.claims.add(task=template).task
        tasks.fill_in(info, want.version, want.run, attempt, claim.resources)
        task_ids.append(task_id)
        claimed[agent.id] = claimed.get(agent.id, EMPTY) + claim.taken
    want.slots = left
    if task_ids:
        link.commits.add(transaction, task_ids, claimed)
        link.session.commit(transaction.message)
        if framework.hold is not None and framework.hold[0] is job:
            job.starved_s = s.now_s
        if want:
            s.wake(job)


def _add_attempt(
    s: State, job: Job, want: Want, index: int, task_id: str, agent: CellAgent
) -> Attempt:
    version, run, framework = want.version, want.run, s.framework_for(want.version)
    attempt = Attempt(
        task_id=task_id,
        framework_id=framework.id,
        agent_id=agent.id,
        host=agent.hostname,
        version=version.number,
        revision=version.revision,
        start_s=round(s.now.wall_s, 3),
        run=run.number if run else 0,
        index=index,
        healthy=None if version.spec.task.health else True,
    )
    attempt.confirmed = True
    if (retry := job.retries.pop((attempt.run, version.revision, index), None)) is not None:
        attempt.failures = retry.failures
        s.erase(job, retry)
    while run is not None and run.next_index <= index:
        passed, run.next_index = run.next_index, run.next_index + 1
        s.save(job, run)
        if passed < index:
            # An index whose volume is busy can be overtaken, and must not count as finished.
            retry = Retry(run.number, version.revision, passed)
            job.retries[retry.slot] = retry
            s.save(job, retry)
            s.journal.seal()
    job.attempts[task_id], framework.tasks[task_id] = attempt, job
    s.save(job, attempt)
    return attempt
