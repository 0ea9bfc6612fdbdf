"""The permissions for a volume that a job declares."""

from __future__ import annotations

from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller


def reserves_with_volume(caller: Caller) -> bool:
    """Return whether the right to create or grow a job's volume covers reserving its disk.

    A volume's disk is checked against the role's quota, so jobs do not need `reserve_resources`.
    That permission would allow reserving any amount of any resource. In a permissive policy,
    however, the lack of `reserve_resources` is a deliberate denial.
    """
    return not caller.policy.authorizer.permissive


def authorize_declared_volume(caller: Caller, role: str) -> None:
    """Raise Forbidden unless the caller's jobs may create volumes in a role."""
    caller.require(Action.CREATE_VOLUMES, role)
    if not reserves_with_volume(caller):
        caller.require(Action.RESERVE_RESOURCES, role)
