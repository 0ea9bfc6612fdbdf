"""INSPECT_HOSTS, which asks the connected agents about their GPUs, names and Unix accounts.

The login hosts first list the members of the admitted groups. Every agent then looks up those
members and the accounts that the policy names. The call takes no arguments, so its caller cannot
choose what an agent looks up.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

import grpc.aio

from master.api.operator.agent_client import MAX_PARALLEL, AgentChannels, address_of, metadata_for
from master.core.state.cluster import Cluster
from master.core.state.records import Agent
from mesos_py.errors import Forbidden, Unavailable
from mesos_py.security.authorization.actions import Action
from mesos_py.security.authorization.authorizer import Authorizer
from mesos_py.security.logins.admission import MAX_ACCOUNTS, Admission
from mesos_py.transport import rpc
from mesos_py.v1 import inspection_pb2_grpc
from mesos_py.v1.inspection_pb2 import Account, AccountQuery, Accounts, Host, InspectRequest, Report

# An agent gives up on its driver and its user database a little earlier, and says which was slow.
_CALL_S: Final = 25.0


async def inspect(c: Cluster, channels: AgentChannels, policy: Authorizer | None) -> Report:
    """Inspect the hosts. The accounts are left out if `policy` is None."""
    admission = Admission() if policy is None else policy.admission
    agents = [each for each in c.agents.values() if each.connected]
    agents.sort(key=lambda each: (not _is_login_host(each, admission), each.info.hostname))
    calls, report = _Calls(channels), Report()
    names = await _admitted(calls, agents, admission, report)
    if policy is not None:
        report.from_rules.extend(sorted(run_as_users(policy) - names))
    # An agent denies its GPUs by its own groups, so the accounts must be in them everywhere.
    groups = admission.groups if admission.denies_gpus else ()
    query = AccountQuery(names=sorted({*names, *report.from_rules}), groups=groups)
    hosts, answers = await asyncio.gather(
        asyncio.gather(*map(calls.inspect, agents)),
        asyncio.gather(*(calls.find_accounts(each, query) for each in agents)),
    )
    usual = {name: Account(name=name) for name in query.names}
    for account in (each for answer in reversed(answers) for each in answer.accounts):
        if account.exists and account.name in usual:
            usual[account.name] = account
    report.accounts.extend(usual.values())
    for agent, host, answer in zip(agents, hosts, answers, strict=True):
        host.agent_id = agent.agent_id
        deviating = [each for each in answer.accounts if _deviates(each, usual.get(each.name))]
        host.deviations.CopyFrom(Accounts(accounts=deviating, error=answer.error))
        report.hosts.append(host)
    return report


def run_as_users(policy: Authorizer) -> set[str]:
    """Return the users as which an ACL rule lets a principal run tasks by name."""
    # A revoked principal keeps its rule for running tasks, but may not register a framework.
    registering = [e for e in policy.rules.get(Action.REGISTER_FRAMEWORKS, ()) if e.allows]

    def is_active(principal: str) -> bool:
        return policy.permissive or any(each.principals.matches(principal) for each in registering)

    users: set[str] = set()
    for rule in policy.rules.get(Action.RUN_TASKS, ()):
        principals = rule.principals.values
        if rule.allows and (principals is None or any(map(is_active, principals))):
            users.update(rule.objects.values or ())
    return users


async def _admitted(
    calls: _Calls, agents: Sequence[Agent], admission: Admission, report: Report
) -> set[str]:
    """Return the accounts that may log in, and add to `report.gaps` why some may be missing."""
    known = {name for name in admission.accounts if admission.refusal(name) is None}
    if not admission.groups:
        return known
    hosts = [each for each in agents if _is_login_host(each, admission)]
    query = AccountQuery(groups=admission.groups)
    answers = await asyncio.gather(*(calls.find_accounts(each, query) for each in hosts))
    errors = dict.fromkeys(admission.hosts, "it is not connected")
    members: set[str] = set()
    for host, answer in zip(hosts, answers, strict=True):
        errors[host.info.hostname.lower()] = answer.error
        for each in answer.accounts:
            with contextlib.suppress(Forbidden):
                admission.roles_for(each.name, each.groups)
                members.add(each.name)
    for name, error in errors.items():
        if error:
            report.gaps.append(f"the login host {name} did not list its accounts: {error}")
    for group in admission.groups:
        # A group may well exist on only some of the login hosts.
        if answers and all(group in each.unknown_groups for each in answers):
            report.gaps.append(f"no login host knows the admitted group {group}")
    if len(members) > MAX_ACCOUNTS:
        report.gaps.append(
            f"the admitted groups have over {MAX_ACCOUNTS} members, so only those who have logged "
            "in were checked"
        )
        return known
    return known | members


def _is_login_host(agent: Agent, admission: Admission) -> bool:
    return agent.info.hostname.lower() in admission.hosts


def _deviates(account: Account, usual: Account | None) -> bool:
    if usual is None:
        return False
    has_both = account.HasField("uid") and usual.HasField("uid")
    lacks_group = bool(usual.groups) and not account.groups
    return bool(account.problem) or lacks_group or (has_both and account.uid != usual.uid)


class _Calls:
    """The calls of one inspection. A failure is returned in the response's `error`."""

    def __init__(self, channels: AgentChannels) -> None:
        self._channels = channels
        # Each agent gets two calls at once.
        self._slots = asyncio.Semaphore(2 * MAX_PARALLEL)

    async def inspect(self, agent: Agent) -> Host:
        metadata = metadata_for(agent)
        try:
            return await self._call(agent, lambda s: s.Inspect(InspectRequest(), metadata=metadata))
        except Unavailable as error:
            return Host(error=error.message)

    async def find_accounts(self, agent: Agent, query: AccountQuery) -> Accounts:
        if not (query.names or query.groups):
            return Accounts()
        metadata = metadata_for(agent)
        try:
            return await self._call(agent, lambda s: s.FindAccounts(query, metadata=metadata))
        except Unavailable as error:
            return Accounts(error=error.message)

    async def _call[T](
        self,
        agent: Agent,
        send: Callable[[inspection_pb2_grpc.AgentInspectionAsyncStub], Awaitable[T]],
    ) -> T:
        try:
            async with (
                self._slots,
                self._channels.open_temporary(agent) as channel,
                asyncio.timeout(_CALL_S),
            ):
                return await send(inspection_pb2_grpc.AgentInspectionStub(channel))
        except TimeoutError:
            raise Unavailable(f"it did not answer within {_CALL_S:g} s") from None
        except grpc.aio.AioRpcError as error:
            if error.code() is grpc.StatusCode.UNIMPLEMENTED:
                raise Unavailable("its release does not have this check") from None
            raise Unavailable(rpc.from_rpc_error(error, address_of(agent)).message) from None
