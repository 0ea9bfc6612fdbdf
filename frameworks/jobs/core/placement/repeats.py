"""Keep batch work from running twice after a rewind, which forgets the work that has finished."""

from __future__ import annotations

from typing import Final

from frameworks.jobs.core.control import schedules
from frameworks.jobs.core.placement import adoption
from frameworks.jobs.core.spec.job import BATCH
from frameworks.jobs.core.state.records import Job, Run, Wait
from frameworks.jobs.core.state.rewind import HELD, REWIND_KEY
from frameworks.jobs.core.state.state import State
from mesos_py.v1.registry_pb2 import Restoration

_HELD: Final = (
    "may have run since the registry was saved; "
    "`mesos-py job start` continues the run, and `mesos-py job stop` ends it"
)
# The end of an orphan wakes no job.
_POLL_S: Final = 2.0


def on_rewind(s: State, rewind: Restoration) -> None:
    """Hold the unfinished runs and skip the past times of schedules, once for each rewind."""
    if rewind.id in ("", s.rewind.id):
        return
    time_s = rewind.restore_time.nanoseconds / 1e9
    for job in s.jobs.values():
        if (next_s := schedules.next_time_s(job)) is not None and next_s <= time_s:
            job.scheduled_until_s = time_s
            s.log(job, "the registry was restored or accepted; earlier scheduled times do not run")
        if rewind.resume_runs:
            release(s, job)
        elif active := job.active_runs:
            s.rewind.held_runs[job.id] = active[-1].number
            s.journal.put(HELD + job.id, active[-1].number)
        s.journal.seal()
        s.wake(job)
    # Written last, so that a restart repeats an incomplete pass.
    s.rewind.id = rewind.id
    s.journal.put(REWIND_KEY, rewind.id)
    s.journal.seal()


def held_runs(s: State, job: Job) -> list[Run]:
    """Return the active runs that wait for `job start`."""
    last = s.rewind.held_runs.get(job.id)
    return [] if last is None else [run for run in job.active_runs if run.number <= last]


def release(s: State, job: Job) -> None:
    """Let the job's held runs continue."""
    if s.rewind.held_runs.pop(job.id, None) is not None:
        s.journal.put(HELD + job.id, None)


def withhold(s: State, job: Job) -> None:
    """Turn the wants that could repeat work into waits."""
    if job.type != BATCH or not s.rewind.id:
        return
    if not (held := held_runs(s, job)):
        release(s, job)
    orphans = adoption.orphans_of(s, job)
    for want in [each for each in job.wants if orphans or each.run in held]:
        assert want.run is not None
        reason = _HELD
        if want.run not in held:
            reason = (
                f"waits for task {orphans[0].task_id}, which is newer than the registry, to end"
            )
            s.wake(job, s.now_s + _POLL_S)
        job.wants.remove(want)
        indices = [(slot.instance, slot.instance) for slot in want.slots]
        more = [(want.more[0], want.more[-1])] if want.more else []
        job.waits.append(Wait(want.run.number, indices + more, reason))
