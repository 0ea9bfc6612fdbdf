"""Decide which buttons the console shows. The actions themselves are authorized separately."""

from __future__ import annotations

from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller


def of_cluster(caller: Caller) -> dict[str, bool]:
    """Return the permissions that do not depend on one object."""
    may, may_all = caller.may, caller.may_all
    return {
        "deactivate": may(Action.DEACTIVATE_AGENTS),
        "add_policy": may_all(Action.UPDATE_QUOTAS) or may_all(Action.UPDATE_WEIGHTS),
        "check_plan": may_all(Action.VIEW_ROLES, Action.GET_QUOTAS),
        "apply_plan": may_all(Action.UPDATE_QUOTAS, Action.UPDATE_WEIGHTS),
    }


def may_control(caller: Caller, owner: str | None) -> bool:
    """Return whether the caller may change the jobs, frameworks and tasks of a principal."""
    return caller.may(Action.TEARDOWN_FRAMEWORKS, owner)


def may_edit_policy(caller: Caller, role: str) -> bool:
    """Return whether the caller may change some part of a role's policy."""
    return caller.may(Action.UPDATE_QUOTAS, role) or caller.may(Action.UPDATE_WEIGHTS, role)
