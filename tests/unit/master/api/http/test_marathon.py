"""The HTTP transport of the Marathon API, with a scripted job scheduler."""

import asyncio
import contextlib
import json

import pytest

from master.api.http.marathon import events, replies, routes
from master.api.http.server import MasterHttpServer
from master.api.server import LeaderState
from master.jobs import requests
from master.security import MasterSecurityFlags, make_guard
from mesos_py.base.address import Address, MasterAddress
from mesos_py.http.server import Limits
from mesos_py.model.job_requests import MAX_BODY_BYTES, json_response
from mesos_py.security.authenticator import basic_header
from mesos_py.security.authority import Authority
from mesos_py.security.authorization import grants
from mesos_py.security.identity import Identity
from mesos_py.v1.jobs_pb2 import Response
from tests.kit.http.raw_http import Connection, connected, request
from tests.kit.master.http_app import http_master

pytestmark = pytest.mark.long

HOST = "127.0.0.1"
# More than the socket buffers hold.
LARGE = 24 << 20
both_masters = pytest.mark.parametrize("target", ["leader", "standby"])


class Scheduler:
    """A job host that records requests. Long polls get what the test puts into `polls`."""

    def __init__(self):
        self.reply = json_response({"revision": "1", "frames": "data: first\n\n"})
        self.polls = asyncio.Queue()
        self.caller = self.request = None

    async def forward(self, caller, forwarded):
        self.caller, self.request = caller, forwarded
        return await self.polls.get() if "after" in forwarded.query else self.reply


class Pair(contextlib.AsyncExitStack):
    """The HTTP servers of a leader and a standby."""

    async def start(self, leader=None, standby=None):
        """Start both servers, with these security directories."""
        self.jobs, self.states, self.guards = Scheduler(), {}, {}
        for name, directory in {"leader": leader, "standby": standby}.items():
            flags = MasterSecurityFlags(security_dir=directory).with_security_defaults()
            state, guard = self.states[name], self.guards[name] = LeaderState(), make_guard(flags)
            server = MasterHttpServer(state, Limits(), guard).server
            state.own_http = Address(HOST, await server.start(HOST, 0))
            self.push_async_callback(server.close)
        self.states["leader"].jobs = self.jobs
        self.follow("standby", "leader")

    def follow(self, name, leader):
        detected = MasterAddress(HOST, 1)
        detected.http = self.states[leader].own_http
        self.states[name].jobs, self.states[name].detected = None, detected

    async def open(self, target, path, headers=None, method="GET", body=None, identity=None):
        port, context = self.states[target].own_http.port, identity and identity.ssl_context()
        client = Connection(*await asyncio.open_connection(HOST, port, ssl=context))
        # This keeps the writer alive, because newer Pythons close it when it is collected.
        self.callback(client.writer.close)
        self.callback(client.writer.transport.abort)
        await client.send(request(method, path, headers, body))
        return await client.head(), client

    async def ask(self, *args, **options):
        head, client = await self.open(*args, **options)
        return head, await client.body(head)


@pytest.fixture
async def pair():
    async with Pair() as made:
        yield made


async def assert_aborted(head, client):
    with pytest.raises((asyncio.IncompleteReadError, ConnectionError)):
        await client.body(head)


async def test_polling_a_cluster_without_jobs_does_not_start_the_scheduler():
    async with http_master() as master:
        assert await master.page("/v2/apps/?embed=apps.tasks") == {"apps": []}
        assert (await master.page("/v2/info"))["version"] == "1.11.0"
        assert await master.page("/v2/leader") == {"leader": f"{HOST}:{master.server.port}"}
        assert (await master.ask("/ping"))[1] == b"pong"
        assert not master.jobs.is_started


@both_masters
async def test_request_is_normalized_and_the_reply_keeps_its_headers(pair, target):
    await pair.start()
    headers = {"Location": "/v2/apps/a", "Content-Type": "text/plain"}
    pair.jobs.reply = Response(status=201, body=b"reply", headers=headers)
    path = "//marathon/v2/apps//a%2Fb/?embed=x&embed=y&after=1"
    head, body = await pair.ask(target, path, {"Accept": "text/plain"}, "PUT", b"{}")
    sent = pair.jobs.request
    assert (sent.method, sent.path, sent.query) == ("PUT", "/v2/apps/a/b", {"embed": "x,y"})
    assert (sent.body, sent.accept) == (b"{}", "text/plain")
    assert (head.status, body, head.headers["content-type"]) == (201, b"reply", "text/plain")
    assert head.headers["location"] == "http://test/v2/apps/a"
    assert head.headers["x-marathon-leader"] == f"http://{pair.states['leader'].own_http}"


@both_masters
@pytest.mark.parametrize("path", ["/v2/apps", "/v2/events"])
async def test_head_request_gets_no_body(pair, target, path):
    await pair.start()
    head, client = await pair.open(target, path, method="HEAD")
    assert (head.status, (await client.ask("GET", "/ping"))[1]) == (200, b"pong")


@both_masters
async def test_refused_request_gets_a_message_and_is_not_forwarded(pair, target):
    await pair.start()
    for method, query, headers, status in (
        ("POST", "", {"Origin": "http://other.invalid"}, 403),
        ("DELETE", "", {"Sec-Fetch-Site": "cross-site"}, 403),
        ("OPTIONS", "", {}, 405),
        ("PUT", "?force=true&force=false", {}, 400),
        ("POST", "", {"Content-Length": str(MAX_BODY_BYTES + 1)}, 413),
    ):
        head, body = await pair.ask(target, f"/v2/apps{query}", headers, method)
        assert (head.status, list(json.loads(body))) == (status, ["message"])
    assert pair.jobs.request is None


async def test_standby_replies_503_to_a_proxy_loop_and_without_a_leader(pair):
    await pair.start()
    pair.follow("leader", "standby")
    head, body = await pair.ask("standby", "/v2/apps")
    assert (head.status, b"not the leader" in body) == (503, True)
    pair.states["standby"].detected = None
    for path in ("/v2/apps", "/ping"):
        assert (await pair.ask("standby", path))[0].status == 503


async def test_ping_is_json_for_a_client_that_prefers_it(pair):
    await pair.start()
    assert (await pair.ask("leader", "/ping", {"Accept": "application/json"}))[1] == b'"pong"'


# --- Streams and slow readers ---------------------------------------------------------------------


@both_masters
async def test_stream_sends_events_and_keep_alives_until_a_poll_fails(pair, target, monkeypatch):
    monkeypatch.setattr(events, "KEEP_ALIVE_S", 0.01)
    await pair.start()
    head, client = await pair.open(target, "/v2/events?event_type=a&event_type=b")
    assert head.headers["content-type"].startswith("text/event-stream")
    assert (await client.chunk()).startswith(b"data: first\n\n")
    assert (await client.chunk()).isspace()
    pair.jobs.polls.put_nowait(json_response({"revision": "2", "frames": "data: second\n\n"}))
    pair.jobs.polls.put_nowait(json_response({"message": "too slow"}, 410))
    assert (await client.body(head)).strip() == b"data: second"
    assert pair.jobs.request.query == {"event_type": "a,b", "after": "2"}


async def test_burst_of_streams_is_served_until_the_leadership_ends(monkeypatch):
    monkeypatch.setattr(requests, "MAX_REQUESTS", 1)
    async with http_master() as master, connected(master.server.port) as other:
        clients = (master.client, other)
        for client in clients:
            await client.send(request("GET", "/v2/events"))
        heads = [await client.head() for client in clients]
        master.jobs.end()
        for head, client in zip(heads, clients, strict=True):
            assert b"event_stream_attached" in await client.body(head)


async def test_proxied_stream_ends_when_the_leader_is_deposed(pair):
    await pair.start()
    stream = await pair.open("standby", "/v2/events")
    pair.states["standby"].detected = None
    await assert_aborted(*stream)


@both_masters
@pytest.mark.parametrize("path", ["/v2/apps", "/v2/events"])
@pytest.mark.extended_except("events-leader")
async def test_stalled_reader_is_disconnected(pair, target, path, monkeypatch, caplog):
    disconnected, disconnect = asyncio.Event(), replies.disconnect

    def observe(*args):
        disconnect(*args)
        disconnected.set()

    monkeypatch.setattr(replies, "disconnect", observe)
    monkeypatch.setattr(replies, "MAX_STALL_S", 0.05)
    await pair.start()
    pair.jobs.reply = Response(status=200, body=b'{"revision":"1","frames":"%b"}' % (b"x" * LARGE))
    reply = await pair.open(target, path)
    async with asyncio.timeout(90):
        await disconnected.wait()
    assert "reply aborted" in caplog.text
    await assert_aborted(*reply)


async def test_oldest_unread_reply_is_dropped_at_the_memory_limit(pair, monkeypatch):
    monkeypatch.setattr(routes, "MAX_UNSENT_BYTES", LARGE - 1)
    await pair.start()
    pair.jobs.reply = Response(status=200, body=bytes(LARGE))
    unread = await pair.open("leader", "/v2/apps")
    assert len((await pair.ask("standby", "/v2/apps"))[1]) == LARGE
    await assert_aborted(*unread)


# --- Secure clusters ------------------------------------------------------------------------------


@pytest.fixture
def authority(tmp_path):
    return Authority.create(tmp_path / "security", [HOST])


def certified(authority, name):
    return Identity.from_directory(authority.issue_certificate(name))


def anonymous(authority):
    return Identity(ca_file=authority.directory / "admin/ca.pem")


def token_of(authority, name):
    return (authority.issue_token(name) / "token").read_text().strip()


async def start_secure(pair, authority, standby=None):
    master = authority.directory / "master"
    await pair.start(master, standby or master)


@both_masters
async def test_each_login_method_names_the_client_despite_failed_logins(pair, authority, target):
    token, nobody = token_of(authority, "bob"), anonymous(authority)
    await start_secure(pair, authority)
    for header in (f"token={token}", f"Bearer {token}", basic_header("bob", token)):
        for value, status in ((header[:-4], 401), (header, 200)):
            head, _ = await pair.ask(target, "/v2/apps", {"Authorization": value}, identity=nobody)
            assert head.status == status
        assert pair.jobs.caller.principal == "bob"
    await pair.ask(target, "/v2/apps", identity=certified(authority, "alice"))
    assert pair.jobs.caller.login[:2] == ("alice", "certificate")


@pytest.mark.parametrize("path", ["/v2/apps", "/v2/../version", "/v2/%2e%2e/version"])
async def test_anonymous_request_does_not_gain_the_identity_of_the_standby(pair, authority, path):
    await start_secure(pair, authority)
    pair.guards["standby"].realms = frozenset()
    pem = (authority.directory / "admin/cert.pem").read_text()
    claim = {"X-Mesos-Py-Client-Cert": pem.replace("\n", "%0A")}
    head, _ = await pair.ask("standby", path, claim, identity=anonymous(authority))
    assert (head.status, "x-marathon-via" in head.headers) == (401, True)


@pytest.mark.parametrize("name", ["other", "master"])
async def test_certificate_from_an_untrusted_proxy_gets_a_redirect(pair, authority, name):
    login = {"Authorization": f"token={token_of(authority, 'bob')}"}
    authority.grant(name, grants.AGENT)
    await start_secure(pair, authority, authority.issue_certificate(name, [HOST]))
    alice = certified(authority, "alice")
    head, _ = await pair.ask("standby", "/v2/apps", identity=alice)
    assert (head.status, pair.jobs.caller) == (307, None)
    assert head.headers["location"] == f"https://{pair.states['leader'].own_http}/v2/apps"
    await pair.ask("standby", "/v2/apps", login, identity=alice)
    assert pair.jobs.caller.principal == "bob"


async def test_standby_refuses_a_leader_with_an_unknown_certificate(pair, authority, tmp_path):
    other = Authority.create(tmp_path / "other", [HOST])
    await start_secure(pair, other, authority.directory / "master")
    head, body = await pair.ask("standby", "/v2/apps", identity=certified(authority, "alice"))
    assert (head.status, b"CERTIFICATE_VERIFY_FAILED" in body) == (503, True)


@pytest.mark.parametrize(
    ("target", "revoked"), [("leader", "alice"), ("standby", "alice"), ("standby", "master")]
)
async def test_revocation_on_the_leader_ends_the_stream(pair, authority, target, revoked):
    await start_secure(pair, authority)
    alice = certified(authority, "alice")
    stream = await pair.open(target, "/v2/events", identity=alice)
    authority.revoke(revoked)
    pair.guards["leader"].reload()
    await assert_aborted(*stream)
    assert (await pair.ask(target, "/v2/apps", identity=alice))[0].status == 401


async def test_stream_limit_disconnects_the_principal_with_the_most(pair, authority, monkeypatch):
    monkeypatch.setattr(events, "MAX_STREAMS", 2)
    await start_secure(pair, authority)
    alice, bob = certified(authority, "alice"), certified(authority, "bob")
    streams = [await pair.open("leader", "/v2/events", identity=each) for each in (alice, bob, bob)]
    await assert_aborted(*streams.pop(1))
    for _ in range(3):
        pair.jobs.polls.put_nowait(json_response({"message": "ended"}, 503))
    for head, client in streams:
        assert (await client.body(head)).strip() == b"data: first"
