"""The master's side of the job scheduler's channel, against a scripted child."""

import asyncio
import sys

import pytest

from master.api.operator.agent_client import AgentChannels
from master.api.runtime.leader_lease import LeaderLease
from master.app import master_info
from master.flags import MasterFlags
from master.jobs import child, host, requests
from master.registry.base import Claimed
from master.term import Term, TermContext
from mesos_py.errors import Conflict, NotLeader, TooLarge, Unauthenticated, Unavailable
from mesos_py.model.job_requests import MAX_BODY_BYTES, json_response
from mesos_py.security.authorization.acl_file import parse_acls
from mesos_py.security.authorization.authorizer import Authorizer
from mesos_py.security.caller import Caller, Login
from mesos_py.security.guard import Guard, Realm
from mesos_py.v1.jobs_pb2 import Input, Output, Request
from mesos_py.v1.scheduler_pb2 import Call, Calls, Events
from tests.kit.waiting import gone


class Scene:
    """A leader term in which the test plays both the child and the storage."""

    pid = 0

    def __init__(self, records=None, **flags):
        self.guard, self.lease = Guard(), LeaderLease()
        info = master_info("m", "localhost", "127.0.0.1", 1, 2)
        context = TermContext(info, Claimed(1, records or {}), self.lease)
        self.term = Term(
            MasterFlags(**flags), context, AgentChannels(), 0, durable=True, guard=self.guard
        )
        self.jobs, self.cluster = self.term.jobs, self.term.shell.core.cluster
        self.jobs._spawn = lambda: self
        self.inputs, self.outputs, self.tasks = asyncio.Queue(), asyncio.Queue(), []

    async def __aenter__(self):
        self.jobs.resume()
        return self

    async def __aexit__(self, *_):
        self.term.end(NotLeader(None))
        await asyncio.gather(self.jobs.wait_ended(), *self.tasks, return_exceptions=True)

    async def exchange(self, message):
        self.inputs.put_nowait(message)
        return await self.outputs.get()

    async def idle(self, wake, until_s):
        await wake.wait()

    def close(self):
        return 0

    def ask(self, principal="ann", method="POST", path="/jobs", query=None, body=None):
        caller = Caller(self.guard.policy, Login(principal, "token"))
        self.tasks.append(asyncio.create_task(self.jobs.request(caller, method, path, query, body)))
        return self.tasks[-1]

    async def round(self, **output):
        """Answer the next input, and return it."""
        message = await self.inputs.get()
        self.outputs.put_nowait(Output(**output))
        await settle()
        return message

    async def store(self):
        self.term.stored(self.term.links.writes[-1][0])
        await settle()


async def settle():
    for _ in range(30):
        await asyncio.sleep(0)


def subscription():
    call = Call(type=Call.SUBSCRIBE, subscribe={"framework_info": {"name": "j", "user": "nobody"}})
    calls = Calls(calls=[call]).SerializeToString()
    return {"opens": [{"stream": 7, "principal": "ann"}], "calls": [{"stream": 7, "calls": calls}]}


@pytest.fixture(autouse=True)
def no_backoff(monkeypatch):
    monkeypatch.setattr(host, "_FIRST_RESTART_S", 1e-9)


async def test_listings_do_not_start_the_scheduler_without_jobs():
    async with Scene() as scene:
        assert await scene.ask(method="GET") == {"jobs": [], "orphans": []}
        assert await scene.ask("ann", "GET", "/endpoints", {"format": "prometheus"}) == []
        assert not scene.jobs.is_started


async def test_stored_jobs_start_the_scheduler_with_only_its_own_records():
    async with Scene({"jobs/a": b"1", "owners": b""}) as scene:
        assert dict((await scene.round()).start.records) == {"jobs/a": b"1"}


async def test_suspect_registry_does_not_answer_discovery_with_an_empty_list():
    async with Scene() as scene:
        scene.cluster.identity.record.suspicion = "it was empty"
        with pytest.raises(Unavailable, match="it was empty"):
            await scene.ask("ann", "GET", "/endpoints", {"format": "prometheus"})


async def test_jobs_off_refuses_requests_and_ignores_stored_jobs():
    async with Scene({"jobs/a": b"1"}, jobs="off") as scene:
        with pytest.raises(Conflict, match="--jobs off"):
            await scene.ask(method="GET")
        assert not scene.jobs.is_started


@pytest.mark.parametrize("realm", [Realm.FRAMEWORKS, Realm.HTTP_FRAMEWORKS])
async def test_anonymous_change_is_refused_if_frameworks_need_a_login(realm):
    async with Scene() as scene:
        scene.guard.realms = frozenset({realm})
        with pytest.raises(Unauthenticated):
            await scene.ask(None)
        assert await scene.ask(None, "GET")


async def test_replies_and_calls_wait_for_durable_writes_and_a_valid_lease():
    async with Scene() as scene:
        asked, reply = scene.ask(), Output.Reply(ids=[1], response=json_response("done"))
        await scene.round(writes=[{"put": {"jobs/a": b""}}], replies=[reply], **subscription())
        assert (asked.done(), scene.cluster.frameworks) == (False, {})
        scene.lease.suspend()
        await scene.store()
        assert (asked.done(), scene.cluster.frameworks) == (False, {})
        scene.lease.resume()
        assert await asked == "done"
        (stream,) = (await scene.round()).streams
        framework_id = Events.FromString(stream.events).events[0].subscribed.framework_id.value
        assert scene.cluster.frameworks[framework_id].info.principal == "ann"


async def test_foreign_key_restarts_the_child_once_its_earlier_writes_are_durable():
    async with Scene({"owners": b""}) as scene:
        asked = scene.ask()
        await scene.round(writes=[{"put": {"jobs/a": b"1"}}, {"delete": ["owners"]}])
        with pytest.raises(Unavailable, match="must start with jobs/"):
            await asked
        assert "owners" in scene.cluster.registry
        assert scene.inputs.empty()
        await scene.store()
        assert dict((await scene.round()).start.records) == {"jobs/a": b"1"}


async def test_unreadable_records_fail_requests_with_the_reason():
    async with Scene() as scene:
        asked = scene.ask()
        await scene.round(fatal="format 9")
        with pytest.raises(Conflict, match="cannot start: format 9"):
            await asked


async def test_stream_whose_queue_overflows_is_reported_closed():
    async with Scene({"jobs/a": b""}, max_peer_queue_bytes=1) as scene:
        await scene.round(**subscription())
        assert "reads too slowly" in (await scene.round()).streams[0].closed
        assert not scene.cluster.framework_of_link


async def test_changed_acls_reach_the_child():
    async with Scene({"jobs/a": b""}) as scene:
        assert parse_acls((await scene.round()).acls, "").permissive
        scene.guard.policy.authorizer = Authorizer(permissive=False)
        scene.term.acls_changed()
        assert not parse_acls((await scene.round()).acls, "").permissive


@pytest.mark.parametrize(
    ("query", "limit"), [({}, requests.MAX_REQUESTS), ({"after": "r"}, requests.MAX_POLLS)]
)
async def test_principal_at_its_request_limit_does_not_delay_another(query, limit):
    async with Scene() as scene:
        flood = [scene.ask("ann", query=query) for _ in range(limit + 1)]
        scene.ask("bob", query=query)
        with pytest.raises(Unavailable, match=f"'ann' already has {limit}"):
            await flood[-1]
        assert [each.principal for each in (await scene.round()).requests] == ["ann", "bob"]


async def test_abandoned_request_is_cancelled_in_the_child():
    async with Scene() as scene:
        asked = scene.ask()
        (sent,) = (await scene.round()).requests
        asked.cancel()
        scene.ask()
        assert (await scene.round()).cancelled == [sent.id]


@pytest.mark.parametrize("part", ["body", "path"])
async def test_oversized_request_is_refused_by_part(part):
    async with Scene() as scene:
        with pytest.raises(TooLarge, match=part):
            await scene.ask(**{part: "x" * MAX_BODY_BYTES})


async def test_end_of_the_term_fails_open_requests():
    async with Scene() as scene:
        asked = scene.ask()
        await scene.round()
    with pytest.raises(Unavailable, match="outcome is unknown"):
        await asked


async def test_hung_child_times_out_and_is_killed(monkeypatch):
    monkeypatch.setattr(child, "COMMAND", (sys.executable, "-Sc", "import signal; signal.pause()"))
    monkeypatch.setattr(child, "ROUND_TIMEOUT_S", 0.01)
    process = child.Child()
    try:
        with pytest.raises(Unavailable, match="did not respond"):
            await process.exchange(Input(acls="x" * 1_000_000))
    finally:
        process.close()
    assert gone(process.pid)


async def test_round_has_at_most_one_marathon_listing():
    async with Scene() as scene:
        for name in ("ann", "bob"):
            caller = Caller(scene.guard.policy, Login(name, "token"))
            listing = scene.jobs.forward(caller, Request(method="GET", path="/v2/apps/shop/*"))
            scene.tasks.append(asyncio.create_task(listing))
        assert [len((await scene.round()).requests) for _ in range(2)] == [1, 1]
