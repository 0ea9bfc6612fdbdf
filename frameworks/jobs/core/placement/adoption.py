"""Adopt *orphans*: running tasks that are missing from a registry restored from a backup.

Suppose that a backup lists task A as instance 0, and that task B has replaced A since. After the
restore, the master reports B as an orphan. The job adopts B and forgets A, so it launches nothing.

An orphan that the job would have to stop, such as an index beyond its count, stays an orphan.
"""

from __future__ import annotations

import itertools
import re
from collections import defaultdict
from typing import Final

from frameworks.jobs.core.control import attempts, runs, scaling, updates
from frameworks.jobs.core.spec.job import BATCH, SYSTEM
from frameworks.jobs.core.state import naming
from frameworks.jobs.core.state.records import (
    Account,
    Attempt,
    Job,
    Retry,
    Run,
    Version,
    short_name,
)
from frameworks.jobs.core.state.rewind import PORTS_LABEL, REVISION_LABEL, UNKNOWN_VERSION, Orphan
from frameworks.jobs.core.state.state import State
from mesos_py.model.job_requests import JOB_LABEL
from mesos_py.model.task_states import TASK_RUNNING, is_terminal
from mesos_py.model.task_units import GANG_LABEL
from mesos_py.v1.jobs_pb2 import Input
from mesos_py.v1.types_pb2 import FrameworkInfo

# The format of `State.new_task_id`: job name, job ID, run, index and nonce.
_TASK_ID: Final = re.compile(r".+\.([0-9a-f]{8})\.([0-9]{1,12})\.([0-9]{1,12})\.[0-9a-f]+")
_NAMED_PORT: Final = re.compile(r"([^,=]+)=([0-9]{1,5})")
_MAX_PORTS: Final = 1000


def on_reported(s: State, reported: Input.Reported) -> None:
    """Record a task that an agent has reported. Adopt the task's framework if it is unknown."""
    info, task, task_id = reported.framework, reported.task, reported.task.task_id.value
    labels = {each.key: each.value for each in task.labels.labels}
    if not ((parts := _TASK_ID.fullmatch(task_id)) and JOB_LABEL in labels and info.roles):
        return
    if (framework := s.frameworks.get(info.id.value)) is None:
        gpus = any(c.type == FrameworkInfo.Capability.GPU_RESOURCES for c in info.capabilities)
        account = Account(info.principal or None, info.roles[0], info.user, gpus)
        framework = s.adopt_framework(info.id.value, account)
    if is_terminal(task.state) or task_id in framework.stale:
        return
    if task_id in framework.tasks:
        s.rewind.alive.add(task_id)
        return
    framework.orphans[task_id] = task.agent_id.value
    # Use the short name, because owners may apply their lost jobs again in any order.
    name = short_name(labels[JOB_LABEL])
    s.rewind.orphans.setdefault(name, {})[task_id] = _parse(reported, parts, labels)
    if (job := naming.lookup(s, framework.account.owner, name)) is not None:
        s.wake(job)


def _parse(reported: Input.Reported, parts: re.Match[str], labels: dict[str, str]) -> Orphan:
    task, revision = reported.task, labels.get(REVISION_LABEL, "")[:12]
    restarts = labels.get(GANG_LABEL, "").rpartition(".")[2][:12]
    spans = (span for each in task.resources if each.name == "ports" for span in each.ranges.range)
    ports = (port for span in spans for port in range(span.begin, span.end + 1))
    healthy = next((each.healthy for each in task.statuses if each.HasField("healthy")), None)
    return Orphan(
        task_id=task.task_id.value,
        framework_id=reported.framework.id.value,
        agent_id=task.agent_id.value,
        host=reported.host,
        job_id=parts[1],
        run=int(parts[2]),
        instance=int(parts[3]),
        revision=int(revision) if revision.isdecimal() else 0,
        gang_restarts=int(restarts) if restarts.isdecimal() else 0,
        start_s=task.launched_time,
        ports=sorted(itertools.islice(ports, _MAX_PORTS)),
        named_ports={k: int(v) for k, v in _NAMED_PORT.findall(labels.get(PORTS_LABEL, ""))},
        ran=task.state == TASK_RUNNING,
        healthy=healthy if task.HasField("health_check") else True,
    )


def _named(s: State, name: str) -> list[Orphan]:
    return [
        each
        for each in s.rewind.orphans.get(name, {}).values()
        if (framework := s.frameworks.get(each.framework_id)) and each.task_id in framework.orphans
    ]


def _owner(s: State, orphan: Orphan) -> str | None:
    return s.frameworks[orphan.framework_id].account.owner


def orphans_of(s: State, job: Job) -> list[Orphan]:
    """Return the running orphans that have the job's name and belong to the job's owner."""
    if (name := short_name(job.name)) not in s.rewind.orphans:
        return []
    owners = {each.owner for each in job.versions.values()}
    return [each for each in _named(s, name) if _owner(s, each) in owners]


def former_id(s: State, name: str, owner: str | None) -> str:
    """Return the former ID of a service that is missing from the registry, or "".

    The ID is read from the service's orphan tasks. Reusing the ID lets `job logs` find those tasks.
    """
    own = (each for each in _named(s, name) if not each.run and _owner(s, each) == owner)
    return next((each.job_id for each in own), "")


def adopt(s: State, job: Job) -> None:
    """Add the orphan tasks that match the job to the job's attempts."""
    if job.stopped or not (orphans := orphans_of(s, job)):
        return
    stored: dict[tuple[int, int], list[Attempt]] = defaultdict(list)
    for each in job.attempts.values():
        stored[each.run, each.index].append(each)
    members = {
        each.task_id: each for run in job.active_runs for each in _revive_gang(s, job, run, orphans)
    }
    convert, count = _as_batch_task if job.type == BATCH else _as_instance, 0
    for orphan in sorted(orphans, key=lambda each: (each.instance, each.start_s)):
        attempt = members.get(orphan.task_id) or convert(s, job, orphan)
        if attempt is not None:
            _add(s, job, attempt, stored.pop((attempt.run, attempt.index), []))
            count += 1
    if count:
        s.log(job, f"adopted running tasks that the registry did not know: {count}")
        _follow_promotion(s, job)


def _is_alive(s: State, attempt: Attempt) -> bool:
    return not attempt.lost_s if attempt.confirmed else attempt.task_id in s.rewind.alive


def _add(s: State, job: Job, attempt: Attempt, predecessors: list[Attempt]) -> None:
    """Store an adopted attempt, and remove its dead predecessors without counting failures."""
    for each in predecessors:
        if each.start_s < attempt.start_s and not _is_alive(s, each):
            s.set_stale(s.frameworks[each.framework_id], each.task_id, each.agent_id)
            attempts.remove(s, job, each)
    if retry := job.retries.pop((attempt.run, attempt.revision, attempt.index), None):
        s.erase(job, retry)
    framework, task_id = s.frameworks[attempt.framework_id], attempt.task_id
    del framework.orphans[task_id], s.rewind.orphans[job.spec.name][task_id]
    job.attempts[task_id], framework.tasks[task_id] = attempt, job
    s.rewind.alive.add(task_id)
    s.save(job, attempt)
    s.journal.seal()
    if framework.link is not None and framework.link.session.subscribed:
        framework.link.session.reconcile_until_answered([(task_id, attempt.agent_id)])


def _attempt(orphan: Orphan, version: Version, index: int) -> Attempt:
    wanted = version.spec.task.ports
    known = [
        orphan.named_ports.get(each.name) or (each.host if each.host in orphan.ports else 0)
        for each in wanted
    ]
    others = (each for each in orphan.ports if each not in known)
    return Attempt(
        task_id=orphan.task_id,
        framework_id=orphan.framework_id,
        agent_id=orphan.agent_id,
        host=orphan.host,
        version=version.number,
        revision=version.revision,
        start_s=orphan.start_s,
        run=orphan.run,
        index=index,
        # Use 0 for a port that the job defines but the adopted task does not have.
        ports=[each or next(others, 0) for each in known],
        ran=orphan.ran,
        healthy=orphan.healthy,
        was_ready=orphan.ran and bool(orphan.healthy),
    )


# --- Services ------------------------------------------------------------------------------------


def _as_instance(s: State, job: Job, orphan: Orphan) -> Attempt | None:
    if orphan.run or (index := _index_for(s, job, orphan)) is None:
        return None
    if (version := _version_of(job, orphan)) is not None:
        return _attempt(orphan, version, index)
    # The orphan may run an update that the restore lost. Treat the task as up to date, because
    # replacing the task would undo that update.
    attempt = _attempt(orphan, job.current, index)
    attempt.version = UNKNOWN_VERSION
    return attempt


def _version_of(job: Job, orphan: Orphan) -> Version | None:
    """Return the stored version that an orphan runs, or None if it is unknown or superseded."""
    is_settled = job.update is None or job.update.state in ("complete", "rolled_back")
    if orphan.job_id != job.id or (is_settled and orphan.revision != job.current.revision):
        return None
    # Check the time too. A version created after the registry restore can reuse the revision number
    # of a lost version.
    same = (each for each in reversed(job.versions.values()) if each.revision == orphan.revision)
    return next((each for each in same if each.time_s <= orphan.start_s), None)


def _index_for(s: State, job: Job, orphan: Orphan) -> int | None:
    if job.type == SYSTEM:
        known = {each.agent_id: each.index for each in job.retries.values()}
        known |= {each.agent_id: each.index for each in job.attempts.values()}
        taken = set(known.values())
        unused = (index for index in itertools.count(orphan.instance) if index not in taken)
        return known.get(orphan.agent_id, next(unused))
    if orphan.instance < job.spec.instances:
        return orphan.instance
    if scaling.has_fixed_indices(job.spec):
        return None
    taken = {each.index for each in job.attempts.values() if _is_alive(s, each)}
    return next((index for index in range(job.spec.instances) if index not in taken), None)


def _follow_promotion(s: State, job: Job) -> None:
    """Promote an update if the running tasks show that it was promoted after the backup."""
    if job.update is None or job.update.promoted or job.update.fresh:
        return
    alive = [each for each in job.attempts.values() if _is_alive(s, each)]
    updated = sum(each.revision == job.current.revision for each in alive)
    if updated > job.spec.update.canary or updated == len(alive) >= job.instances:
        updates.enter(s, job, "rolling", "its instances were already running")


def confirm(s: State, job: Job) -> list[str]:
    """Assume that adopted instances of unknown version run the job file that was just applied.

    Returns warnings for the user.
    """
    if job.type == BATCH or not s.rewind.id or s.rewind.hold:
        return []
    adopt(s, job)
    count = 0
    for each in job.attempts.values():
        if each.version == UNKNOWN_VERSION and each.revision == job.current.revision:
            each.version, count = job.current.number, count + 1
            s.save(job, each)
            s.journal.seal()
    if not count:
        return []
    s.wake(job)
    return [
        f"the adopted instances now count as version {job.current.number}; if they were started "
        f"from another job file, replace them with `mesos-py job restart {job.name}`"
    ]


def describe(job: Job) -> str:
    """Return a warning if the version of some adopted instances is unknown, or ""."""
    if not (count := sum(each.version == UNKNOWN_VERSION for each in job.attempts.values())):
        return ""
    return (
        f"{count} adopted instance{'s' * (count > 1)} may run a newer version than the registry "
        "has; apply the current job file, or replace the instances with `mesos-py job restart`"
    )


# --- Batch jobs ----------------------------------------------------------------------------------


def _revive_gang(s: State, job: Job, run: Run, orphans: list[Orphan]) -> list[Attempt]:
    """Resume a gang if all members of one launch are running. Return the members to adopt."""
    version = job.versions[run.version]
    if not version.spec.task.gang:
        return []
    own = (each for each in orphans if (each.job_id, each.run) == (job.id, run.number))
    new = [each for each in own if each.start_s >= run.start_s]
    # A crash of the scheduler can interrupt an adoption, so some members may be stored already.
    known = [a for a in job.attempts.values() if a.run == run.number and _is_alive(s, a)]
    launches = {each.gang_restarts for each in new} | {run.restarts for _ in known}
    indices = sorted([each.instance for each in new] + [each.index for each in known])
    is_whole = len(launches) == 1 and indices == list(range(run.instances))
    if not (new and is_whole) or any(each.stopping for each in known):
        return []
    run.next_index, run.restarts = run.instances, launches.pop()
    run.succeeded, run.verdict, run.message = 0, "", ""
    s.save(job, run)
    return [_attempt(each, version, each.instance) for each in new]


def _as_batch_task(s: State, job: Job, orphan: Orphan) -> Attempt | None:
    run, index = job.runs.get(orphan.run), orphan.instance
    if orphan.job_id != job.id or run is None or run.end_s or orphan.start_s < run.start_s:
        return None
    version = job.versions[run.version]
    if version.spec.task.gang or index >= min(run.instances, run.next_index + runs.MAX_RETRYING):
        return None
    if not run.is_fresh(index) and (run.number, version.revision, index) not in job.retries:
        same = [a for a in job.attempts.values() if (a.run, a.index) == (run.number, index)]
        if not same or any(_is_alive(s, a) or a.start_s >= orphan.start_s for a in same):
            return None
    while run.next_index <= index:
        # The restore lost the results of the indices between `next_index` and the orphan's index.
        # Add retries, so that those indices do not count as finished.
        retry = Retry(run.number, version.revision, run.next_index)
        if run.selects(retry.index):
            job.retries[retry.slot] = retry
            s.save(job, retry)
        run.next_index += 1
        s.save(job, run)
        s.journal.seal()
    return _attempt(orphan, version, index)
