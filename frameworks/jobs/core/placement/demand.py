"""Tell the master which tasks a framework wants to run, as a list of `Need`s in start order.

The master matches a framework's allocated resources to the list by amount and in order. The list
therefore has four parts:

1. The running tasks, under the name "running".
2. The tasks of unanswered commits. Listing them keeps them from counting towards an older job.
3. The waiting instances and restarting service instances, sorted by `precedence`.
4. The submissions that are queued behind similar submissions.

The second and third parts are named after their jobs. The master identifies a `Need` by its name
and size, to track its waiting time and to set resources aside for it. Only tasks that are labelled
with the same name can use those resources.
"""

from __future__ import annotations

import math
import zlib
from collections import Counter, defaultdict
from collections.abc import Collection, Hashable, Iterable, Iterator
from dataclasses import replace
from itertools import chain, groupby, islice
from operator import attrgetter
from typing import Final

from frameworks.jobs.core.placement import gangs, ranks
from frameworks.jobs.core.placement.placer import Placer
from frameworks.jobs.core.spec.job import BATCH, SYSTEM
from frameworks.jobs.core.spec.task import TaskSpec
from frameworks.jobs.core.state.framework import Framework, Link
from frameworks.jobs.core.state.records import Attempt, Job, Slot, Version, Want
from frameworks.jobs.core.state.room import Room
from frameworks.jobs.core.state.state import State
from mesos_py.cell.demand import Running, total_needs
from mesos_py.constraints import HOSTNAME
from mesos_py.model.images import has_image
from mesos_py.model.queued_jobs import NO_AGENT
from mesos_py.scheduler.needs import MAX_BYTES, MAX_NEEDS, Need

# Each change of needs costs the master an allocation, so changes are coalesced.
RESTATE_S: Final = 0.25
# The minimum time between updates of the `Need`s that list specific agents, when the cell state
# changes.
REVIEW_S: Final = 5.0
# After scanning a framework's tasks and agents, wait this long per scanned item before the next
# scan. The delay keeps such scans from taking most of the scheduler's time on a large cluster.
PAUSE_PER_ITEM_S: Final = 2e-5
_ITEMS_PER_WANT: Final = 20
# One step of `nice` outweighs this much waiting.
_NICE_S: Final = 10**7
_MAX_KINDS: Final = 20
_ANY_SLOT: Final = Slot(0)
_MAX_REPORTED: Final = 50
_MAX_NEEDS: Final = MAX_NEEDS - _MAX_REPORTED
_MERGE_KEY: Final = attrgetter(
    *("resources", "max_task_s", "agent_id", "hosts", "avoid", "gang"),
    *("priority", "service", "preemptible", "interactive", "gpu_model"),
)


def precedence(job: Job) -> tuple[int, bool, float, int, str]:
    """Return a job's sort key, which orders an owner's jobs as the master does.

    The highest priority comes first, then services and interactive jobs, and then the longest wait.
    """
    if job.type != BATCH or job.inherited:
        return -(job.inherited or job.spec).priority, False, job.starved_s, 0, job.name
    queued_s, number = _queued_s(job), job.submission.number if job.submission else 0
    since_s = math.inf if queued_s is None else queued_s
    return -job.spec.priority, not job.spec.interactive, since_s, number, job.name


def _queued_s(job: Job) -> float | None:
    """Return the time that orders a batch job among its owner's waiting jobs."""
    if job.submission is not None and job.submission.front_s:
        return -job.submission.front_s
    if (submitted_s := _submitted_s(job)) is None:
        return None
    return submitted_s + (job.submission.nice * _NICE_S if job.submission else 0)


def _submitted_s(job: Job) -> float | None:
    """Return the stored time at which a batch job's first waiting run entered the queue."""
    runs = [want.run for want in job.wants if want.run] or job.active_runs
    return (runs[0].queued_s or runs[0].start_s) if runs else None


def on_commit(s: State, framework: Framework) -> None:
    """Resend the framework's `Need`s right after a commit if several jobs are waiting.

    Otherwise the master could count the new tasks towards another job's `Need`.
    """
    if len(framework.watchers) > 1:
        s.remind("declare", framework.id, max(s.now_s, framework.prompt_declare_s))


def declare(s: State, framework: Framework) -> None:
    """Send the master the `Need`s for the running and waiting instances, if they have changed."""
    link, room = framework.link, framework.room
    if link is None or not link.session.subscribed:
        return
    vacant = _vacant(s, framework)
    waiting: list[Need] = []
    reported: list[Need] = []
    items, names_agents = len(framework.tasks), False
    framework.partly_declared.clear()
    for job in sorted(framework.watchers.keys() | vacant.keys(), key=precedence):
        waiting += vacant.get(job, ())
        for want in job.wants:
            if room is None or want.version.account != framework.account or want.version.denial:
                continue
            items += _ITEMS_PER_WANT
            if _runs_anywhere(framework, job, want):
                # If the task has an image, schedule a later update of its `Need`. An agent that
                # cannot run the image may join, and must then be excluded.
                names_agents |= has_image(want.version.spec.task.container)
                waiting.append(_need_of(job, want.version, len(want)))
                continue
            items, names_agents = items + len(room.view.agents), True
            own = _confined_needs(s, framework, job, want, room)
            waiting += own
            if not own:
                size = want.version.spec.task.size
                reported.append(Need(job.name, size, len(want), attributes=NO_AGENT))
    if restarting := {job.name for job, _ in framework.vacancies}:
        waiting = [replace(n, surge=n.service and n.name in restarting) for n in waiting]
    waiting += list(_backlog(s, framework, link, waiting))
    held = total_needs(_running(framework, link), _committed(framework, link), _MAX_NEEDS)
    if _is_one_sweep(framework, held, waiting):
        # The master skips its scheduling passes while the whole cluster has only one `Need`.
        count = sum(need.count for need in (*held, *waiting))
        held, waiting = [], [replace(waiting[0], count=count)]
    needs = chain(held, _within(waiting, _MAX_NEEDS - len(held)))
    link.session.request(total_needs({}, needs, _MAX_NEEDS, MAX_BYTES // 2))
    link.session.wait_for(reported[:_MAX_REPORTED])
    framework.prompt_declare_s = s.now_s + items * PAUSE_PER_ITEM_S
    framework.declare_s = max(framework.prompt_declare_s, s.now_s + RESTATE_S)
    framework.review_s = max(framework.declare_s, s.now_s + REVIEW_S) if names_agents else math.inf


def _is_one_sweep(framework: Framework, held: list[Need], waiting: list[Need]) -> bool:
    """Return whether all running and waiting tasks are interchangeable parts of one batch job."""
    if len(waiting) != 1 or len(framework.watchers) != 1:
        return False
    (job,), (need,) = framework.watchers, waiting
    return (
        job.type == BATCH
        and not need.gang
        and all(_runs_anywhere(framework, job, want) for want in job.wants)
        and all(each.resources == need.resources for each in held)
        and all(each is job for each in framework.tasks.values())
    )


def _backlog(s: State, framework: Framework, link: Link, waiting: list[Need]) -> Iterator[Need]:
    """Yield one `Need` for the backlog of each queue of similar submissions.

    Only the first few jobs in a queue (the front) try to launch. The other jobs are the backlog.
    The master sets resources aside for an owner's oldest `Need` first, but only the front can use
    those resources. The backlog's `Need` is therefore ordered behind the front. It is also renamed
    whenever the front changes, so that it does not keep a booking that the new front needs.
    """
    lines, committing = s.shape_lines, {each.job for each in link.commits}
    # While the first jobs of a queue are launching, `waiting` has no entry for the queue. Keep
    # declaring the queue's backlog anyway. Otherwise the resources that the master preempted for
    # the backlog would go back to the preempted jobs.
    framework.backlogs = {
        line: need
        for line, need in framework.backlogs.items()
        if any(job in s.dirty or job.name in committing for job in lines.front(line))
    }
    for need in waiting:
        job = None if need.gang else s.jobs.get(need.name)
        if job is not None and (line := lines.of(job)) is not None:
            framework.backlogs[line] = need
    for line, need in framework.backlogs.items():
        if count := lines.backlog(line):
            # Add a millisecond, because several submissions can have the same time.
            queued_s = max(need.queued_s or 0, _queued_s(lines.first_of_backlog(line)) or 0) + 1e-3
            yield replace(need, name=backlog_name(s, line), count=count, queued_s=queued_s)


def backlog_name(s: State, line: Hashable) -> str:
    """Return the name of the `Need` for the backlog of a queue of similar submissions."""
    digest = zlib.crc32(" ".join(j.id for j in s.shape_lines.front(line) if j.wants).encode())
    return f"queued submissions {digest:08x}"


def _need_of(job: Job, version: Version, count: int = 1) -> Need:
    """Build the `Need` for `count` instances of a version, without placement constraints."""
    spec, task, rank = version.spec, version.spec.task, ranks.rank_of(job)
    per_agent, same, same_is_preferred = 0, "", False
    if (gang := task.start_gang if spec.starts_together(count) else None) is not None:
        same, same_is_preferred = gang.attribute, bool(gang.prefer_same)
        limits = gang.per_agent, task.rules.max_per.get(HOSTNAME)
        per_agent = min(filter(None, limits), default=0)
    return Need(
        job.name,
        task.size,
        count,
        gang=gang is not None,
        per_agent=per_agent,
        max_task_s=spec.hard_limit_s,
        priority=rank.priority,
        service=rank.is_service,
        preemptible=job.spec.preemptible,
        same=same,
        same_is_preferred=same_is_preferred,
        interactive=job.spec.interactive,
        queued_s=_queued_s(job),
        submitted_s=_submitted_s(job),
        gpu_model=task.rules.gpu_model,
    )


def _within(needs: list[Need], limit: int) -> Iterable[Need]:
    """Shorten `needs` by merging similar adjacent entries, if there are more than `limit`.

    The first entries, up to half of `limit`, are not merged, so that they keep their job names.
    """
    if len(needs) <= limit:
        return needs
    return chain(needs[: limit // 2], _merged(needs[limit // 2 :]))


def _merged(needs: list[Need]) -> Iterator[Need]:
    """Merge adjacent `Need`s that differ only in name and count, keeping the first name."""
    for _, group in groupby(needs, _MERGE_KEY):
        first, *others = group
        if first.gang:
            yield from (first, *others)
        else:
            yield replace(first, count=first.count + sum(each.count for each in others))


def _vacant(s: State, framework: Framework) -> dict[Job, list[Need]]:
    """Return the `Need`s that reserve resources for restarting service instances, by job.

    Also removes the expired entries of `framework.vacancies`.
    """
    found: dict[Job, list[Need]] = {}
    for (job, index), each in list(framework.vacancies.items()):
        if s.now_s >= each.until_s:
            del framework.vacancies[job, index]
            continue
        s.remind("declare", framework.id, each.until_s)
        retries = (r for r in job.retries.values() if r.index == index and s.now_s < r.due_s)
        # Add a `Need` only during the instance's restart backoff. After the backoff, `declare`
        # finds the instance in `job.wants`.
        if (retry := next(retries, None)) is not None:
            task = job.spec.task
            is_tied = job.type == SYSTEM or _is_confined(framework, task) or task.fixed_ports
            need = replace(_need_of(job, job.current), agent_id=each.agent_id if is_tied else "")
            found.setdefault(job, []).append(need)
            s.remind("declare", framework.id, retry.due_s)
    return found


def _running(framework: Framework, link: Link) -> Counter[Running]:
    claimed = {task_id for commit in link.commits for task_id in commit.task_ids}
    running: Counter[Running] = Counter()
    for job in dict.fromkeys(framework.tasks.values()):
        # Group the attempts by revision first, because resource sizes are slow to look up and hash.
        groups: defaultdict[int, list[Attempt]] = defaultdict(list)
        for task_id, attempt in job.attempts.items():
            if task_id in framework.tasks and task_id not in claimed and not attempt.lost_s:
                groups[attempt.revision].append(attempt)
        for group in groups.values():
            task = job.version_of(group[0]).spec.task
            key = Running(task.size, is_service=job.type != BATCH)
            if _is_confined(framework, task):
                running.update(key._replace(agent_id=each.agent_id) for each in group)
            else:
                running[key] += len(group)
    return running


def _committed(framework: Framework, link: Link) -> Iterator[Need]:
    for commit in link.commits:
        # The tasks of a pending commit can end before its final result arrives.
        if live := [each for each in commit.task_ids if each in framework.tasks]:
            job = framework.tasks[live[0]]
            yield _need_of(job, job.version_of(job.attempts[live[0]]), len(live))


def _is_confined(framework: Framework, task: TaskSpec) -> bool:
    """Return whether a task's placement rules, volume or image rule out some agents."""
    room = framework.room
    return bool(task.rules or task.is_pinned) or (
        room is not None and room.is_confined_by_image(task)
    )


def _runs_anywhere(framework: Framework, job: Job, want: Want) -> bool:
    task = want.version.spec.task
    if task.ports or job.unfit or _is_confined(framework, task):
        return False
    return want.is_gang or all(each[1:] == _ANY_SLOT[1:] for each in want.slots)


def _confined_needs(s: State, framework: Framework, job: Job, want: Want, room: Room) -> list[Need]:
    """Return the `Need`s for waiting instances that can run only on some agents."""
    task, placer = want.version.spec.task, Placer(s, job, want.version, room)
    if want.is_gang:
        return list(_gang_need(s, job, want, placer, room))
    kinds = Counter(slot if task.is_pinned else slot._replace(instance=0) for slot in want.slots)
    if want.more and not task.is_pinned:
        kinds[_ANY_SLOT] += len(want.more)
    if len(kinds) > _MAX_KINDS:
        framework.partly_declared.add(job)
    needs = []
    for slot, count in islice(kinds.items(), _MAX_KINDS):
        # A `Need` cannot express `max_per` or fixed ports, so ask for one instance at a time.
        # Otherwise the master might set resources aside on an agent where a second instance cannot
        # run.
        is_single = task.rules.max_per or task.fixed_ports
        if agents := {a.id for a in placer.agents_for(slot) if not placer.mismatch(a, slot)}:
            need = _need_of(job, want.version, 1 if is_single else count)
            if task.is_pinned:
                need = replace(need, resources=placer.size_of(slot))
            needs.append(_restricted(need, agents, room))
    return needs


def _gang_need(s: State, job: Job, want: Want, placer: Placer, room: Room) -> Iterator[Need]:
    task, need = want.version.spec.task, _need_of(job, want.version, len(want))
    if task.is_pinned or task.rules.max_per.keys() - {HOSTNAME}:
        # A `Need` cannot express volumes or `max_per` on attributes, so list the agents of one
        # valid placement.
        if counts := gangs.plan(s, job, want.version, room.idle()).counts:
            yield _restricted(replace(need, per_agent=max(counts.values())), counts, room)
    elif agents := {a.id for a in room.view if not placer.mismatch(a, want.slots[-1])}:
        yield _restricted(need, agents, room)


def _restricted(need: Need, agent_ids: Collection[str], room: Room) -> Need:
    """Restrict a `Need` to `agent_ids` with an allow list or a deny list, whichever is shorter."""
    if len(agent_ids) == 1:
        return replace(need, agent_id=next(iter(agent_ids)))
    are_few = 2 * len(agent_ids) < len(room.view.agents)
    hosts = {room.view.agents[each].hostname for each in agent_ids} if are_few else set()
    others = (each for each in room.view if each.id not in agent_ids)
    avoid = [each.id for each in others if not hosts or each.hostname in hosts]
    return replace(need, hosts=hosts, avoid=avoid)
