"""Decide whether a subscribed framework may still launch in a role."""

from __future__ import annotations

from master.core.roles import plans
from master.core.state.cluster import Cluster
from mesos_py.errors import MesosPyError
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller


def role_refusal(c: Cluster, caller: Caller, role: str) -> MesosPyError | None:
    """Return why the caller may not use the role, or None. Denials are audited."""
    try:
        caller.require(Action.REGISTER_FRAMEWORKS, role)
        # Only the job scheduler's frameworks need these checks here. Other frameworks are checked
        # when they subscribe.
        if caller.is_job:
            if caller.principal is None and c.options.authenticate_jobs:
                return caller.denied(Action.REGISTER_FRAMEWORKS, role, "frameworks need a login")
            plans.check_roles(c, [role], None)
    except MesosPyError as error:
        return error
    return None
