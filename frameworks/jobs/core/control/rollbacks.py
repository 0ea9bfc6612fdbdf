"""Choose the version and the instance count to which a rollback returns.

A *release* is a job definition that a user deploys, plus the versions that `job scale` and `job
restart` derive from it. A rollback undoes the whole release. All decisions derive from the stored
versions, so they survive a restart of the master.
"""

from __future__ import annotations

import contextlib
from dataclasses import astuple, replace
from itertools import pairwise
from typing import Final

from frameworks.jobs.core.spec import parse_job
from frameworks.jobs.core.spec.job import SERVICE
from frameworks.jobs.core.state.records import Job, Version
from frameworks.jobs.core.state.state import State
from mesos_py.errors import InvalidValue

_CAUSES: Final = ("rollback", "automatic rollback")


def same_release(one: Version, other: Version) -> bool:
    """Return whether two versions differ at most by scaling, restarts and their owner."""
    spec, wanted = one.spec, other.spec
    if spec.type == SERVICE and spec.instances != wanted.instances:
        # Ignore the update limits, because percentages and Marathon's upgradeStrategy derive them
        # from the instance count.
        limits = {key: getattr(wanted.update, key) for key in ("surge", "unavailable", "canary")}
        spec = replace(spec, instances=wanted.instances, update=replace(spec.update, **limits))
    return spec == wanted and _outside_spec(one) == _outside_spec(other)


def _outside_spec(version: Version) -> object:
    # Port equality ignores the service port and the labels, so compare all fields.
    ports = [astuple(port) for port in version.spec.task.ports]
    secrets = version.secret_env, version.secret_files, version.registry_config
    return ports, secrets, version.role, version.user


def has_worked(job: Job, version: Version) -> bool:
    """Return whether this version, or a scaled or restarted copy of it, became stable."""
    return any(each.stable and same_release(each, version) for each in job.versions.values())


def previous(job: Job) -> Version | None:
    """Return the newest stable version whose definition differs from the current version's.

    Differences from scaling and restarts do not count.
    """
    stable = (each for each in reversed(job.versions.values()) if each.stable)
    return next((each for each in stable if not same_release(each, job.current)), None)


def stays_in_release(job: Job, version: Version) -> bool:
    """Return whether a version is a rollback that undid only a restart or scaling."""
    before = job.versions.get(version.number - 1)
    return version.cause in _CAUSES and before is not None and same_release(before, version)


def is_rolled_back(job: Job) -> bool:
    """Return whether the job's current definition comes from a rollback to a stable definition."""
    for each in reversed(job.versions.values()):
        if not same_release(each, job.current):
            break
        if each.cause in _CAUSES and not stays_in_release(job, each):
            return has_worked(job, each)
    return False


def _count_source(job: Job, target: Version) -> Version:
    """Return the version that supplies the instance count for a rollback to `target`.

    Suppose that `target` last ran with 4 instances, and a new job file changes the command and asks
    for 6. A rollback returns to 4 instances. If the user has since run `job scale` with 8, the
    rollback keeps 8.
    """
    own = source = target
    since = (each for each in job.versions.values() if each.number >= target.number)
    for before, each in pairwise(since):
        if same_release(each, target):
            own = source = each
        elif each.cause == "scale":
            source = each
        elif each.stable and each.cause == "apply":
            if not same_release(before, each):
                # A successfully deployed job file overrides any earlier `job scale`.
                source = own
            elif before.spec.instances != each.spec.instances:
                source = each
    return source


def count_after(job: Job, target: Version) -> int:
    """Return the number of instances that a rollback to `target` would lead to."""
    return _count_source(job, target).spec.instances


def restored(job: Job, target: Version) -> Version:
    """Copy an earlier version for a rollback, with the instance count from `count_after`."""
    count = count_after(job, target)
    if job.type == SERVICE and count != target.spec.instances:
        document = {**target.document, "instances": count}
        # Keep the version's original count if its volume or labels do not allow the new count.
        with contextlib.suppress(InvalidValue):
            parse_job(document)
            return replace(target, document=document)
    return replace(target)


def reject_current(s: State, job: Job, target: Version) -> None:
    """Mark the current definition's versions as unstable, so that later rollbacks skip them."""
    if same_release(job.current, target) or not has_worked(job, target):
        return
    for each in job.versions.values():
        if each.stable and same_release(each, job.current):
            each.stable = False
            s.save(job, each)


def needed(job: Job) -> set[Version | None]:
    """Return the versions on which the next rollback depends."""
    if is_rolled_back(job):
        # Repeating a rollback changes nothing, so no older version is needed. Versions are pruned
        # oldest first, so older definitions are gone by the time that the rollback is forgotten.
        return {job.stable}
    target = previous(job)
    return {job.stable, target, target and _count_source(job, target)}
