"""Apply a change of the ACLs or the plan to the frameworks that are already subscribed."""

from __future__ import annotations

from master.core.offers import offer_lifecycle
from master.core.roles import needs
from master.core.roles.access import role_refusal
from master.core.state.cluster import Cluster
from master.core.state.records import Framework
from mesos_py.base.clock import Now
from mesos_py.model.messages import Message, role_name
from mesos_py.security.caller import Caller, Policy
from mesos_py.v1 import scheduler_pb2 as sched


def recheck_roles(c: Cluster, framework: Framework, now: Now) -> None:
    """Suspend or resume allocation in each of a framework's roles, as its permissions now allow.

    The framework stays connected, because a disconnect would kill its tasks after the failover
    timeout.
    """
    # Check with a copy of the caller that has no audit log, so that only new denials are audited.
    caller = framework.caller
    quiet = Caller(Policy(caller.policy.authorizer), caller.login)
    withdrawn = frozenset(role for role in framework.roles if role_refusal(c, quiet, role))
    if withdrawn == framework.withdrawn_roles:
        return
    for role in sorted(withdrawn - framework.withdrawn_roles):
        if (error := role_refusal(c, caller, role)) is not None:
            c.refuse_call(framework, sched.Call.SUBSCRIBE, error, now)
    framework.withdrawn_roles = withdrawn
    stale = [offer for offer in framework.offers if c.offers[offer].role in withdrawn]
    offer_lifecycle.drop_all(c, stale, "the framework may no longer use the role", now, notify=True)
    needs.roles_changed(c, framework)
    c.publish_framework(framework, now)


def findings(framework: Framework) -> list[str]:
    """Describe the roles that the framework may no longer use, for EXPLAIN."""
    return [
        Message(
            "its principal may no longer use ",
            role_name(role),
            ", so it is offered nothing in that role",
        )
        for role in sorted(framework.withdrawn_roles)
    ]
