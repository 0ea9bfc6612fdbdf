"""The operator call that accepts a registry that seems empty, outdated or another cluster's."""

from __future__ import annotations

from master.api.operator.durable_changes import DurableChanges
from master.api.runtime.shell import Shell
from master.core.agents import identity
from mesos_py.security.authorization.actions import ADMINISTRATIVE
from mesos_py.security.caller import Caller
from mesos_py.v1 import operator_pb2 as op


def _require_administrator(caller: Caller) -> None:
    """Raise Forbidden unless the caller is an administrator. Without ACLs, every caller is."""
    principal = caller.principal
    is_named = principal is not None and caller.policy.authorizer.is_administrator(principal)
    if not (is_named or all(map(caller.may_all, ADMINISTRATIVE))):
        raise caller.denied("accept_registry", None, "administrators only")


class IdentityCalls:
    """The handler of the ACCEPT_REGISTRY operator call."""

    def __init__(self, shell: Shell, changes: DurableChanges) -> None:
        self._shell = shell
        self._changes = changes

    async def accept(self, caller: Caller) -> op.Response:
        """Handle ACCEPT_REGISTRY, responding once the decision is durable."""
        _require_administrator(caller)
        c = self._shell.core.cluster
        accepted = op.Response.AcceptRegistry(suspicion=c.identity.record.suspicion)
        await self._changes.done(lambda done: identity.accept(c, done, self._shell.now()))
        return op.Response(type=op.Response.ACCEPT_REGISTRY, accept_registry=accepted)
