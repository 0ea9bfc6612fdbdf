"""Policies that allow everything except one permission, so that a test isolates one check.

They also apply to anonymous callers, so a test needs no login.
"""

import json

from mesos_py.security.authorization.acl_file import parse_acls
from mesos_py.security.authorization.actions import OBJECT_KEY, Action
from mesos_py.security.caller import Caller, Login, Policy
from mesos_py.security.policy.contents import Rules
from mesos_py.security.tls.revocation import Revocations

VIEW_ACTIONS = (
    Action.VIEW_FRAMEWORKS,
    Action.VIEW_TASKS,
    Action.VIEW_EXECUTORS,
    Action.VIEW_CONTAINERS,
    Action.VIEW_ROLES,
    Action.VIEW_FLAGS,
    Action.GET_QUOTAS,
)


def denying(*actions, on=()):
    """Return an authorizer that denies `actions` on the objects `on`, by default on all."""
    objects = {"values": list(on)} if on else {"type": "ANY"}
    acls = {a: [{"principals": {"type": "NONE"}, OBJECT_KEY[a]: objects}] for a in actions}
    return parse_acls(json.dumps(acls), "acls")


def caller_without(*actions, on=(), principal="eve"):
    return Caller(Policy(denying(*actions, on=on)), Login(principal, "token"))


def deny(guard, *actions, on=()):
    """Replace a server's policy, which also rechecks its open requests."""
    guard.enforce(Rules(denying(*actions, on=on), {}, Revocations()), guard.policy_version + 1)


async def check_filtering(guard, fetch, needs):
    """Check that a reply loses exactly the words whose permission is withdrawn.

    `needs` maps each word to the actions that a caller needs to see it.
    """
    for withdrawn in ((), *((action,) for action in VIEW_ACTIONS)):
        deny(guard, *withdrawn)
        text = str(await fetch())
        expected = {word for word, actions in needs.items() if set(actions).isdisjoint(withdrawn)}
        assert {word for word in needs if word in text} == expected, f"without {withdrawn}: {text}"
