"""Operator calls that read and update role weights, quota and policies."""

from __future__ import annotations

from functools import partial

from master.api.operator import convert, past_usage
from master.api.operator.durable_changes import DurableChanges
from master.api.operator.visibility import Visibility
from master.api.runtime.shell import Shell
from master.core.roles import policies, policy_preview, quotas
from mesos_py.policy import RolePolicy
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller
from mesos_py.telemetry import logs
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import types_pb2 as pb

log = logs.get("master.operator")


class RoleCalls:
    """The handlers of OperatorService for role calls."""

    def __init__(self, shell: Shell, changes: DurableChanges) -> None:
        self._shell = shell
        self._changes = changes

    def get_roles(self, view: Visibility) -> op.Response:
        c = self._shell.core.cluster
        roles = view.roles(c, convert.role_messages(c, c.allocator.shares(c.ledger)))
        past = past_usage.by_role(c, (each.name for each in roles), view)
        for role in roles if past else ():
            role.past_usage.CopyFrom(past[role.name])
        return op.Response(type=op.Response.GET_ROLES, get_roles=op.Response.GetRoles(roles=roles))

    def get_weights(self, view: Visibility) -> op.Response:
        weights = self._shell.core.cluster.weights
        infos = [
            pb.WeightInfo(role=role, weight=weights[role])
            for role in sorted(weights)
            if view.role(role)
        ]
        response = op.Response.GetWeights(weight_infos=infos)
        return op.Response(type=op.Response.GET_WEIGHTS, get_weights=response)

    async def update_weights(self, call: op.Call) -> op.Response:
        weights = {info.role: info.weight for info in call.update_weights.weight_infos}
        return await self._update(policies.weight_changes(weights), force=False)

    async def update_roles(self, call: op.Call) -> op.Response:
        return await self._update(_changes(call.update_roles), force=call.update_roles.force)

    def check_roles(self, call: op.Call, caller: Caller) -> op.Response:
        c = self._shell.core.cluster
        changed = policies.check(c, _changes(call.check_roles), call.check_roles.force)
        findings = policy_preview.describe(c, changed, caller, self._shell.now())
        checked = op.Response.CheckRoles(findings=findings)
        return op.Response(type=op.Response.CHECK_ROLES, check_roles=checked)

    def get_quota(self, caller: Caller) -> op.Response:
        status, response = quotas.status(self._shell.core.cluster), op.Response.GetQuota()
        may = partial(caller.may, Action.GET_QUOTAS)
        response.status.infos.extend(each for each in status.infos if may(each.role))
        response.status.configs.extend(each for each in status.configs if may(each.role))
        return op.Response(type=op.Response.GET_QUOTA, get_quota=response)

    async def update_quota(self, call: op.Call) -> op.Response:
        request = call.update_quota
        cluster = self._shell.core.cluster
        changes = quotas.changes(cluster, request.quota_configs, force=request.force)
        return await self._update(changes, force=request.force)

    async def set_quota(self, call: op.Call) -> op.Response:
        request = call.set_quota.quota_request
        changes = quotas.set_quota(self._shell.core.cluster, request)
        return await self._update(changes, force=request.force)

    async def remove_quota(self, call: op.Call) -> op.Response:
        changes = quotas.remove_quota(self._shell.core.cluster, call.remove_quota.role)
        return await self._update(changes, force=True)

    async def _update(self, changes: list[policies.Change], *, force: bool) -> op.Response:
        core, now = self._shell.core, self._shell.now()
        response = await self._changes.done(
            lambda done: core.update_roles(changes, now, done, force=force)
        )
        named = {change.role: core.cluster.policy(change.role).agents for change in changes}
        together = RolePolicy(agents=frozenset().union(*named.values()))
        missing = set(policies.unknown_agents(core.cluster, together))
        for change in changes:
            unknown = sorted(named[change.role] & missing)
            names = {"agents_not_known": ",".join(unknown)} if unknown else {}
            log.info("role changed", role=change.role, forced=force, **names)
        return response


def _changes(request: op.Call.UpdateRoles) -> list[policies.Change]:
    return [policies.Change(each.role, each.policy, tuple(each.fields)) for each in request.changes]
