"""Launch the instances in `job.wants`: store their attempts, and send a commit to the master.

The master's `Outlook` says whether resources are booked for the job (ready), and whether other
launches would be rejected (blocked). The outlook decides which agents the job tries:

| Outlook           | The job claims                                         |
|-------------------|--------------------------------------------------------|
| Ready             | The booked agents first, and then any agent with room  |
| Ready and blocked | Only the booked agents                                 |
| Blocked           | Nothing. It sleeps until its outlook changes           |
| Neither           | Any agent with room, and again after a pause if denied |

An allocator that books nothing leaves every job in the last row.
"""

from __future__ import annotations

import copy
import math
from collections.abc import Iterator, Mapping
from typing import Final

from frameworks.jobs.core.control import attempts, returns, rights, runs, tasks, trails
from frameworks.jobs.core.placement import demand, gangs, gpu_models, homes, members, unfit, volumes
from frameworks.jobs.core.placement.placer import Claim, Placer
from frameworks.jobs.core.spec.job import BATCH
from frameworks.jobs.core.state.framework import Framework
from frameworks.jobs.core.state.pace import MAX_CLAIMS, Pace
from frameworks.jobs.core.state.records import Attempt, Job, Retry, Run, Slot, Version, Want
from frameworks.jobs.core.state.room import Room
from frameworks.jobs.core.state.state import State
from mesos_py.base.human_units import format_duration
from mesos_py.cell.refusals import AGAIN_S
from mesos_py.cell.view import CellAgent
from mesos_py.model.images import has_image
from mesos_py.resources import Resources
from mesos_py.resources.usable import usable
from mesos_py.resources.vector import EMPTY
from mesos_py.scheduler.avoidance import REVIEW_S
from mesos_py.scheduler.gangs import GangLayout, Member
from mesos_py.scheduler.maintenance import maintenance_of
from mesos_py.v1.types_pb2 import TaskInfo

# Larger commits delay the master's other work.
MAX_COMMIT_BYTES: Final = 2 * 1024 * 1024
# A gang's commit cannot be split, and must fit in one message of 32 MiB.
MAX_GANG_BYTES: Final = 28 * 1024 * 1024
_CLAIM_OVERHEAD_BYTES: Final = 8 * 1024
# If the master reports a job as blocked, the job tries to launch anyway after this long, and again
# whenever its waiting time has doubled. The launch may succeed, because the master judges the job
# by its declared `Need`, which can be inexact.
FIRST_PROBE_S: Final = 300.0

# The number of instances that each agent may take, by agent ID. None allows any agent with enough
# free resources.
type _Scope = Mapping[str, int] | None


def place(s: State, job: Job) -> None:
    """Launch as many of the instances in `job.wants` as fit, and leave the others there."""
    if not job.wants:
        if all(each.reported is not None for each in job.attempts.values()):
            job.starved_s, job.pace = math.inf, Pace()
        return
    job.starved_s = min(job.starved_s, s.now_s)
    may_retry = False
    for want in job.wants:
        room, framework = s.watch(want.version, job), s.framework_for(want.version)
        s.demand_changed(framework)
        if not rights.may_launch(s, job, want.version) or room is None:
            continue
        if returns.is_expected(s, job, room):
            continue
        unfit.review(s, job, want, room)
        if want.run is not None and not want.is_gang:
            _steer_retries(s, job, want, want.run, room)
            members.keep_in_group(want, want.run, room)
        scopes = _scopes(s, job, framework)
        may_retry |= bool(scopes)
        if scopes and _may_commit(s, job, want, framework):
            commit = _commit_gang if want.is_gang else _commit
            commit(s, job, want, framework, scopes)
        if want:
            _wake_after_maintenance(s, job, want, room)
            task = want.version.spec.task
            if any(v.size_milli for v in task.volumes) or task.named_volumes:
                s.wake(job, s.now_s + volumes.RECHECK_S)
    job.wants = [want for want in job.wants if want]
    if job.wants and job.pace.refusals and may_retry:
        s.wake(job, max(s.now_s + AGAIN_S, job.pace.not_before_s))


def _wake_after_maintenance(s: State, job: Job, want: Want, room: Room) -> None:
    """Wake the job when a maintenance window that blocks it ends.

    A timer is needed because the master sends no cell state update at that time.
    """
    now_s, limit_s = s.now.wall_s, want.version.spec.hard_limit_s
    ends = (each.end_s for each in room.maintenance if each.excludes(now_s, limit_s))
    attempts.is_due(s, job, min(ends, default=math.inf))


def _scopes(s: State, job: Job, framework: Framework) -> list[_Scope]:
    """Return the sets of agents on which the job may launch now, in order of preference."""
    assert framework.link is not None
    booked = framework.booked(job)
    # Do not launch again until the master has answered the job's previous commit. Until then,
    # `booked` still lists the resources that the previous commit has taken.
    if booked and any(each.job == job.name for each in framework.link.commits):
        return []
    scopes: list[_Scope] = [booked] if booked else []
    if not framework.is_blocked(job):
        return [*scopes, None]
    if job.pace.probe_s <= s.now_s:
        job.pace.probe_s = math.inf
        scopes.append(None)
    on_blocked(s, job)
    return scopes


def on_blocked(s: State, job: Job) -> None:
    """Schedule a trial launch for a job that the master reports as blocked, if none is pending."""
    if job.pace.probe_s == math.inf:
        job.pace.probe_s = s.now_s + max(FIRST_PROBE_S, s.now_s - job.starved_s)
    s.wake(job, job.pace.probe_s)


def _may_commit(s: State, job: Job, want: Want, framework: Framework) -> bool:
    assert framework.link is not None
    commits = framework.link.commits
    if s.now_s < job.pace.not_before_s:
        s.wake(job, job.pace.not_before_s)
        return False
    if want.run is not None and framework.kept_agents(s.now_s):
        s.wake(job, s.now_s + AGAIN_S)
        # Hold back batch tasks while a service instance restarts, if the master recently denied
        # launches (which shrinks `window`). The role may be at its quota, and a batch task on any
        # agent would use the quota that the service needs.
        if job.pace.window < MAX_CLAIMS:
            return False
    if want.run is not None and job.pace.is_held_up:
        # After a failover, let services retry before batch jobs, so that services get resources
        # first.
        watchers = framework.active_watchers()
        services = (each for each in watchers if each.type != BATCH and each.pace.is_held_up)
        if any(s.now_s < each.pace.not_before_s for each in services):
            s.wake(job, s.now_s + AGAIN_S)
            return False
    if not commits.remaining:
        framework.queued[job] = None
        return False
    return job.pace.window == MAX_CLAIMS or all(each.job != job.name for each in commits)


def _steer_retries(s: State, job: Job, want: Want, run: Run, room: Room) -> None:
    """Keep retries away from the agents on which they have failed."""
    task = want.version.spec.task
    if task.volumes or not any(slot.instance in run.avoidance for slot in want.slots):
        return
    placer = Placer(s, job, want.version, room)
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


def _commit(s: State, job: Job, want: Want, framework: Framework, scopes: list[_Scope]) -> None:
    link, room = framework.link, framework.room
    assert link is not None
    assert room is not None
    transaction, template = link.commits.begin(room.view, job.name), tasks.template_for(job, want)
    gpu_models.add_labels(s, room, want.version.spec.task, template)
    env_bytes = sum(len(k) + len(v.encode()) for k, v in want.version.spec.task.env.items())
    claim_bytes = template.ByteSize() + env_bytes + _CLAIM_OVERHEAD_BYTES
    limit = min(job.pace.window, room.view.max_claims, MAX_COMMIT_BYTES // claim_bytes)
    task_ids: list[str] = []
    claimed: dict[str, Resources] = {}
    placer = Placer(s, job, want.version, room)
    for slot, agent in _choices(want, placer, scopes, limit):
        task_id = s.new_task_id(job, want.run.number if want.run else 0, slot.instance)
        claim = placer.take(agent, slot, task_id)
        attempt = _new_attempt(s, want, slot.instance, task_id, agent, room)
        attempt.ports = claim.ports
        _take_index(s, job, want, attempt)
        members.move(s, job, attempt)
        _store(s, job, attempt, claim)
        info = transaction.message.claims.add(task=template, operations=claim.operations).task
        tasks.fill_in(info, want.version, want.run, attempt, claim.resources)
        members.introduce(info, job, attempt)
        trails.add_sources(s, job, attempt, info)
        task_ids.append(task_id)
        claimed[agent.id] = claimed.get(agent.id, EMPTY) + claim.taken
    if task_ids:
        link.commits.add(transaction, task_ids, claimed)
        link.session.commit(transaction.message)
        demand.on_commit(s, framework)
        if want:
            s.wake(job)


def _choices(
    want: Want, placer: Placer, scopes: list[_Scope], limit: int
) -> Iterator[tuple[Slot, CellAgent]]:
    """Yield up to `limit` instances with their chosen agents, and remove them from `want`.

    The caller must call `placer.take` for each pair before it asks for the next pair.
    """
    for scope in scopes:
        placer.confine(scope)
        left = []
        for slot in want.slots:
            if limit > 0 and (agent := placer.choose(slot)) is not None:
                limit -= 1
                yield slot, agent
            else:
                left.append(slot)
        want.slots = left


def _commit_gang(
    s: State, job: Job, want: Want, framework: Framework, scopes: list[_Scope]
) -> None:
    link, room, run, version = framework.link, framework.room, want.run, want.version
    assert link is not None
    assert room is not None
    assert run is not None
    if run.instances > (most := room.view.max_claims):
        _fail(s, job, want, f"a gang may have at most {most} instances (--max-commit-claims)")
        return
    # Check the total capacity first, which is much cheaper than planning a gang that won't fit.
    if room.capacity(version.spec.task.size) < run.instances:
        return
    plans = (gangs.plan(s, job, version, room, booked=scope) for scope in scopes)
    if (plan := next((each for each in plans if each.members), None)) is None:
        return
    launched = []
    for rank, (agent, claim) in enumerate(plan.members):
        task_id = s.new_task_id(job, run.number, rank)
        launched.append(_new_attempt(s, want, rank, task_id, agent, room))
        launched[-1].ports = claim.ports[: len(version.spec.task.ports)]
        if retry := job.retries.get((run.number, version.revision, rank)):
            launched[-1].failures, launched[-1].losses = retry.failures, retry.losses
    transaction = link.commits.begin(room.view, job.name)
    transaction.message.gang = True
    gpu_models.add_labels(s, room, version.spec.task, template := tasks.template_for(job, want))
    infos = _gang_tasks(template, version, run, launched, plan)
    for attempt, info, (_, claim) in zip(launched, infos, plan.members, strict=True):
        trails.add_sources(s, job, attempt, info)
        transaction.message.claims.add(task=info, operations=claim.operations)
    if (size := transaction.message.ByteSize()) > MAX_GANG_BYTES:
        reason = f"the gang's tasks have {size} bytes, but at most {MAX_GANG_BYTES} are allowed"
        _fail(s, job, want, f"{reason}; shorten its command, variables or secrets")
        return
    claimed: dict[str, Resources] = {}
    is_independent = version.spec.task.gang is None
    for attempt, (agent, claim) in zip(launched, plan.members, strict=True):
        room.take(agent, claim.taken)
        claimed[agent.id] = claimed.get(agent.id, EMPTY) + claim.taken
        if is_independent:
            _take_index(s, job, want, attempt)
        _store(s, job, attempt, claim)
    want.slots = []
    if is_independent:
        members.remember(s, job, run, [agent for agent, _ in plan.members])
    else:
        # Store the run after its members. If the scheduler restarts between the writes, the gang
        # counts as not launched, and the stored members are discarded.
        run.next_index, run.message = run.instances, ""
        run.leader_port = plan.members[0][1].ports[-1]
        s.save(job, run)
        if run.submission is not None:
            run.submission.hosts = [each.host for each in launched]
            run.submission.gpu_models = [e.gpu_model for e in launched if version.account.gpus]
            leader = launched[0]
            run.submission.leader = [leader.task_id.removeprefix(job.task_prefix), leader.agent_id]
            s.ledger.save(run.submission)
    link.commits.add(transaction, [each.task_id for each in launched], claimed)
    link.session.commit(transaction.message)
    demand.on_commit(s, framework)


def _gang_tasks(
    template: TaskInfo, version: Version, run: Run, launched: list[Attempt], plan: gangs.Plan
) -> Iterator[TaskInfo]:
    task, ports = version.spec.task, plan.members[0][1].ports
    # Only the leader of an independent gang has no extra port.
    port = ports[-1] if task.gang else next(iter(ports), None)
    layout = GangLayout(
        [Member(each.agent_id, each.host) for each in launched],
        task.size,
        leader_port=port,
        attempt=run.restarts,
        torch=task.gang is not None and task.gang.torch,
        # Containers have separate /dev/shm mounts, so NCCL would not use peer-to-peer transfers.
        share_gpus=task.gang is not None and not has_image(task.container),
    )
    for attempt, (_, claim) in zip(launched, plan.members, strict=True):
        info = copy.deepcopy(template)
        tasks.fill_in(info, version, run, attempt, claim.resources)
        if task.gang and task.bridged and attempt.index == 0:
            tasks.map_port(info, ports[-1], ports[-1], "tcp")
        layout.apply(attempt.index, info)
        yield info


def _fail(s: State, job: Job, want: Want, reason: str) -> None:
    assert want.run is not None
    job.last_result, want.slots = "failed", []
    runs.end(s, job, want.run, "failed", reason)


def _new_attempt(
    s: State, want: Want, index: int, task_id: str, agent: CellAgent, room: Room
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
        attributes={key: room.attributes(agent)[key] for key in version.spec.task.rules.max_per}
        or None,
        # A batch task serves no requests, so nothing waits for its first health check.
        healthy=None if version.spec.task.health and run is None else True,
    )
    attempt.confirmed = True
    if run is not None and version.account.gpus:
        attempt.gpu_model = gpu_models.model_at(room, version.spec.task, agent)
    if run is not None and (submission := run.submission) and submission.is_attached:
        attempt.warning = _maintenance_warning(s, version, agent)
        if submission.framework_id != framework.id:
            submission.framework_id = framework.id
            s.ledger.save(submission)
    return attempt


def _maintenance_warning(s: State, version: Version, agent: CellAgent) -> str:
    period = maintenance_of(agent.unavailability)
    if version.spec.timeout_s is not None or not period.is_pending(s.now.wall_s):
        return ""
    left_s = period.start_s - s.now.wall_s
    when = f"in {format_duration(left_s)}" if left_s > 0 else "now"
    return (
        f"its agent is due for maintenance {when}, which may end the task; "
        "with --time-limit, a task starts only where it can finish"
    )


def _take_index(s: State, job: Job, want: Want, attempt: Attempt) -> None:
    """Mark a new attempt's index as launched: drop its retry and advance `run.next_index`."""
    version, run, index = want.version, want.run, attempt.index
    if (retry := job.retries.pop((attempt.run, version.revision, index), None)) is not None:
        attempt.failures, attempt.losses = retry.failures, retry.losses
        s.erase(job, retry)
    while run is not None and run.next_index <= index:
        passed, run.next_index = run.next_index, run.next_index + 1
        s.save(job, run)
        if passed < index and run.selects(passed):
            # This index was skipped, for example because its volume is busy. Add a retry, or the
            # index would count as finished.
            retry = Retry(run.number, version.revision, passed)
            job.retries[retry.slot] = retry
            s.save(job, retry)
            s.journal.seal()


def _store(s: State, job: Job, attempt: Attempt, claim: Claim) -> None:
    for provision in claim.provisions:
        volumes.on_claim(s, job, attempt, provision)
    homes.record(s, job, attempt, has_run=False)
    job.attempts[attempt.task_id] = attempt
    s.frameworks[attempt.framework_id].tasks[attempt.task_id] = job
    s.save(job, attempt)
    s.journal.seal()
