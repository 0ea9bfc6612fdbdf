"""The permissions for a volume that a job declares."""

from __future__ import annotations

from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller


def reserves_with_volume(caller: Caller) -> bool:
    """Return whether a job may reserve its volume's disk without the `reserve_resources` right.

    Under a default-deny policy, the right to create or grow the volume is enough, because the
    role's quota limits the disk. Granting `reserve_resources` would allow any amount of any
    resource. Under a permissive policy, that right is missing only if it was deliberately denied.
    """
    return not caller.policy.authorizer.permissive


def authorize_declared_volume(caller: Caller, role: str) -> None:
    """Raise Forbidden unless the caller's jobs may create volumes in a role."""
    caller.require(Action.CREATE_VOLUMES, role)
    if not reserves_with_volume(caller):
        caller.require(Action.RESERVE_RESOURCES, role)
