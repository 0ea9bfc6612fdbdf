"""Check the permissions and the time limit needed to launch a version."""

from __future__ import annotations

import copy
from collections.abc import Mapping
from typing import Final

from frameworks.jobs.core.control.tasks import template_of
from frameworks.jobs.core.state.records import Job, Version
from frameworks.jobs.core.state.state import State
from mesos_py.errors import Forbidden, InvalidValue
from mesos_py.model.time_limits import decode_limits
from mesos_py.security.authorization.actions import Action
from mesos_py.security.authorization.launches import authorize_task
from mesos_py.security.authorization.volumes import authorize_declared_volume
from mesos_py.security.caller import Caller
from mesos_py.v1.types_pb2 import TimeLimits

_RECHECK_S: Final = 5.0


def require_launch(caller: Caller, version: Version) -> None:
    """Raise Forbidden unless the caller may launch a version."""
    if any(each.size_milli for each in version.spec.task.volumes):
        _require_volumes(caller, version.role)
    try:
        caller.require(Action.REGISTER_FRAMEWORKS, version.role)
    except Forbidden as error:
        if version.role != "*":
            raise
        # The job probably got the role "*" because it sets no role.
        hint = "set the job's role, or get a default role by having the identity issued again"
        raise Forbidden(f"{error.message}; {hint}", **error.fields) from None
    caller.require(Action.WATCH_CELL_STATE, version.role)
    authorize_task(caller, template_of(version), version.user)


def check_timeout(s: State, version: Version) -> None:
    """Raise InvalidValue if a version's `timeout` is above the maximum of its role."""
    if version.spec.timeout_s and (limits := decode_limits(s.time_limits, version.role)):
        limits.check("timeout", version.spec.timeout_s, version.spec.kill_grace_s)


def set_time_limits(s: State, limits: Mapping[str, TimeLimits]) -> None:
    """Adopt the roles' time limits, and check the jobs again if the limits have changed."""
    if dict(limits) != s.time_limits:
        s.time_limits = copy.deepcopy(dict(limits))
        for job in s.jobs.values():
            for version in job.versions.values():
                version.checked_by = None
            if job.wants:
                s.wake(job)


def _require_volumes(caller: Caller, role: str) -> None:
    try:
        authorize_declared_volume(caller, role)
    except Forbidden as error:
        command = f"mesos-py security issue DIR user {caller.principal or 'NAME'} --role {role}"
        hint = f"volume.size needs this right, which an administrator grants with `{command}`"
        raise Forbidden(f"{error.message}; {hint}", **error.fields) from None


def may_launch(s: State, job: Job, version: Version) -> bool:
    """Return whether the owner is still authorized to launch a version. If not, recheck later.

    Without this check, the master would reject the launches as invalid, which would fail every
    index of a batch job.
    """
    if version.checked_by is not s.policy.authorizer:
        version.checked_by, version.denial = s.policy.authorizer, ""
        try:
            require_launch(s.owner_of(version), version)
            check_timeout(s, version)
        except (Forbidden, InvalidValue) as error:
            version.denial = error.message
    if version.denial:
        s.wake(job, s.now_s + _RECHECK_S)
    return not version.denial
