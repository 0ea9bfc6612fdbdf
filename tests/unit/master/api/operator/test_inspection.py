"""How the leader collects the accounts of the hosts, with fake agents on loopback."""

import contextlib
import json

import pytest

from master.api.operator import inspection
from master.api.operator.agent_client import AgentChannels
from mesos_py.security.authorization import grants
from mesos_py.security.authorization.acl_file import parse_acls
from mesos_py.security.authorization.actions import Action
from mesos_py.security.authorization.authorizer import with_accounts
from mesos_py.transport import rpc
from mesos_py.v1 import inspection_pb2_grpc as services
from mesos_py.v1.inspection_pb2 import Accounts, Host
from tests.kit.master.core import FakeAgent, World

LOGINS = {"hosts": ["login"], "groups": {"lab": "lab"}, "revoked": ["eve"]}


class Peer(services.AgentInspectionServicer):
    """An agent with these user IDs by name. It lists `members` as the group `lab`."""

    def __init__(self, members=(), **uids):
        self.members, self.uids = members, uids

    async def Inspect(self, request, context):
        return Host()

    async def FindAccounts(self, request, context):
        found = Accounts(unknown_groups=[each for each in request.groups if each != "lab"])
        for name in request.names or self.members:
            if name in self.uids:
                groups = ["lab"] if request.groups and name in self.members else []
                found.accounts.add(name=name, exists=True, uid=self.uids[name], groups=groups)
            else:
                found.accounts.add(name=name, problem="missing")
        return found


def policy(known=(), **logins):
    acls = {"permissive": False, "logins": LOGINS | logins}
    grants.add_grants(acls, "ci", grants.user_grants("ci", ["*"], ["builder"]))
    grants.add_grants(acls, "revoked", {Action.RUN_TASKS: ["former"]})
    return with_accounts(parse_acls(json.dumps(acls), "test"), dict(known))


async def inspect(authorizer, **peers):
    """Run the inspection. A peer of None is an older agent."""
    world = World()
    async with contextlib.AsyncExitStack() as stack:
        for name, peer in peers.items():
            server = rpc.new_server()
            if peer is not None:
                services.add_AgentInspectionServicer_to_server(peer, server)
            agent = FakeAgent(world, name, "cpus:1;mem:512", {})
            agent.info.ip, agent.info.port = "127.0.0.1", rpc.bind(server, "127.0.0.1", 0)
            await server.start()
            stack.push_async_callback(server.stop, None)
            agent.register()
        return await inspection.inspect(world.core.cluster, AgentChannels(), authorizer)


def names(accounts):
    return [each.name for each in accounts]


async def test_members_known_accounts_and_run_as_users_are_checked_unless_they_lost_access():
    login = Peer(["ann", "eve"], ann=1, eve=2)
    report = await inspect(policy({"remote": ["lab"], "removed": []}), login=login)
    assert names(report.accounts) == ["ann", "builder", "remote"]
    assert (report.from_rules, report.gaps) == (["builder"], [])


async def test_each_host_reports_how_it_differs_from_the_login_host():
    login = Peer(["ann", "ben", "cleo"], ann=1, ben=2, cleo=3, builder=4)
    report = await inspect(policy(), a=Peer(ann=1, ben=9, builder=4), login=login)
    assert [names(each.deviations.accounts) for each in report.hosts] == [[], ["ben", "cleo"]]
    assert [each.uid for each in report.accounts] == [1, 2, 4, 3]


@pytest.mark.parametrize(("denies", "expected"), [(False, []), (True, ["ann"])])
async def test_account_outside_the_admitted_groups_deviates_while_gpus_are_denied(denies, expected):
    login, other = Peer(["ann"], ann=1, builder=4), Peer(ann=1, builder=4)
    report = await inspect(policy(deny_gpus=denies), login=login, other=other)
    assert names(report.hosts[1].deviations.accounts) == expected


async def test_absent_login_host_and_unknown_group_are_gaps():
    groups = {"lab": "lab", "typo": "lab"}
    report = await inspect(policy(hosts=["login", "down"], groups=groups), login=Peer())
    assert report.gaps == [
        "the login host down did not list its accounts: it is not connected",
        "no login host knows the admitted group typo",
    ]


async def test_too_many_members_are_a_gap_and_known_accounts_are_still_checked(monkeypatch):
    monkeypatch.setattr(inspection, "MAX_ACCOUNTS", 1)
    report = await inspect(policy({"ann": ["lab"]}), login=Peer(["ann", "ben"], ann=1, ben=2))
    assert (names(report.accounts), len(report.gaps)) == (["ann", "builder"], 1)


async def test_older_agent_is_reported_as_unchecked():
    (host,) = (await inspect(policy(), old=None)).hosts
    assert host.error == host.deviations.error == "its release does not have this check"


async def test_report_without_the_policy_names_no_account():
    report = await inspect(None, login=Peer(["ann"], ann=1))
    assert (len(report.hosts), names(report.accounts)) == (1, [])
