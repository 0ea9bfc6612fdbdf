"""Warn about the effects of a job's new version that its definition does not show."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from frameworks.jobs.core.control import stuck
from frameworks.jobs.core.spec.job import BATCH
from frameworks.jobs.core.state.records import Job, Run, Version
from frameworks.jobs.core.state.state import State
from mesos_py.config.types import duration_text
from mesos_py.model.time_limits import decode_limits, obeys_limits

# Job fields that cannot change for a running task, mapped to their `JobSpec` attributes.
_FIXED_AT_LAUNCH: Final = {
    "priority": "priority",
    "preemptible": "preemptible",
    "pausable": "pausable",
    "timeout": "timeout_s",
    "timeout_notice": "timeout_notice",
    "preemption_signal": "preemption_signal",
    "kill_mode": "kill_mode",
    "spread": "spread",
    "labels": "labels",
}
# New values of these fields apply when the scheduler kills a running task. When the agent kills the
# task, the agent uses the values from the task's launch.
_KILL_POLICY: Final = ("kill_signal", "kill_grace_s")


def role_limits(s: State, new: Version) -> list[str]:
    """Warn that a role's time limit will stop the instances of a service."""
    if new.spec.type == BATCH or not obeys_limits(new.spec.task.size, is_service=True):
        return []
    if (limits := decode_limits(s.time_limits, new.role)) is None:
        return []
    return [
        f"gpus: role {new.role!r} stops each instance after {duration_text(limits.default_s)}, and "
        "the instance then waits for its turn; an operator can provide a role without time limits"
    ]


def continues_with(job: Job, run: Run, new: Version) -> bool:
    """Return whether an active run can start its remaining tasks from the version `new`."""
    return job.versions[run.version].revision == new.revision and (
        run.instances == new.spec.instances
    )


def _fate(s: State, job: Job, run: Run, new: Version) -> str:
    if stuck.is_renewed_by(s, job, run, new):
        return f"run {run.number} has no task, so it starts again with this version"
    return f"run {run.number} continues with version {run.version}; the next run uses this version"


def delays(s: State, job: Job, new: Version, ending: Collection[Run]) -> list[str]:
    """Return warnings about the runs and tasks that will keep their old settings.

    `ending` holds the runs that the version stops.
    """
    runs = [run for run in job.active_runs if run not in ending]
    behind = [run for run in runs if not continues_with(job, run, new)]
    warnings = [_fate(s, job, run, new) for run in behind]
    if any(job.has_tasks(run) for run in runs):
        warnings += [each.reason for each in stuck.advice(job)]
    if runs and new.spec.paused and not job.spec.paused:
        warnings.append(f"paused: run {runs[-1].number} continues; `job stop` ends it")
    # The tasks of a service belong to run 0.
    following = {0} | {run.number for run in runs if run not in behind}
    staying = [
        job.versions.get(each.version, job.current).spec
        for each in job.attempts.values()
        if each.revision == new.revision and each.run in following and not each.stopping
    ]
    # Compare with the settings that each task was launched with. After a rollback, a task may
    # already have the new value.
    stale = {
        name: sum(getattr(launched, key) != value for launched in staying)
        for name, key in _FIXED_AT_LAUNCH.items()
        if getattr(job.spec, key) != (value := getattr(new.spec, key))
    }
    if changed := [name for name, count in stale.items() if count]:
        count = max(stale.values())
        tasks = "1 running task keeps" if count == 1 else f"{count} running tasks keep"
        text = f"{', '.join(changed)}: applies to new tasks; {tasks} the earlier setting"
        if job.type != BATCH:
            text += " until `job restart`"
            text += ", but discovery shows the new labels now" * ("labels" in changed)
        warnings.append(text)
    if staying and _changes_only_minimum(job, new):
        warnings.append(
            "update.unavailable: updates use the new value now, and preemption once a task starts"
        )
    if staying and any(getattr(job.spec, key) != getattr(new.spec, key) for key in _KILL_POLICY):
        warnings.append(
            "kill_signal and kill_grace: running tasks get the new values when this job stops, "
            "moves or restarts them, but the earlier ones on a preemption or any other kill"
        )
    return warnings


def _changes_only_minimum(job: Job, new: Version) -> bool:
    """Return whether `new` changes the minimum number of ready instances without scaling.

    The master reads this minimum from the service's newest task, so the master sees the change only
    after the next launch.
    """
    before, after = (max(1, job.instances - e.update.unavailable) for e in (job.spec, new.spec))
    return job.type != BATCH and before != after and job.spec.instances == new.spec.instances
