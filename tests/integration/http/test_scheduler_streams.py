"""The Scheduler API's event stream: subscription, replacement and closing.

The master runs in this process, its clients use raw HTTP, and the test simulates the agents.
"""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from mesos_py.http.media import Media
from tests.kit.http.scheduler import INFO, offered, serving, welcomed

FORMS = pytest.mark.parametrize("media", list(Media), ids=["json", "protobuf"])
MULTI = [{"type": "MULTI_ROLE"}]


# ---- Subscribing -------------------------------------------------------------------------


@FORMS
async def test_scheduler_subscription_begins_with_subscribed_and_a_heartbeat(media: Media) -> None:
    async with serving(heartbeat_s=7.0) as master, master.client(media) as client:
        async with client.subscribed() as stream:
            head = stream.head.headers
            assert head["content-type"] == media.value
            assert head["transfer-encoding"] == "chunked"
            assert 0 < len(head["mesos-stream-id"]) <= 128
            event = await stream.next()
            assert event is not None
            reported = event["subscribed"]
            assert reported["framework_id"]["value"] == f"{master.term.info.id}-0000"
            assert reported["heartbeat_interval_seconds"] == 7.0
            address = reported["master_info"]["address"]
            assert (address["ip"], address["port"]) == ("127.0.0.1", master.port)
            assert reported["master_info"]["pid"] == f"master@127.0.0.1:{master.port}"
            assert await stream.next() == {"type": "HEARTBEAT"}


async def test_scheduler_event_stream_is_chunked_even_with_connection_close() -> None:
    async with serving() as master, master.client(Connection="close") as client:
        async with client.subscribed() as stream:
            assert stream.head.headers["transfer-encoding"] == "chunked"
            await welcomed(stream)


async def test_plain_mesos_client_receives_no_extension_fields_or_events() -> None:
    async with serving() as master, master.client() as client:
        async with client.subscribed() as stream:
            event = await stream.next()
            assert event is not None
            assert set(event["subscribed"]) == {
                "framework_id",
                "heartbeat_interval_seconds",
                "master_info",
            }
            stream.framework_id = event["subscribed"]["framework_id"]["value"]
            await stream.next()
            # A mesos-py client would receive REFUSED.
            assert (await client.call(stream, "SUPPRESS", suppress={"roles": ["x"]}))[0] == 202
            assert (await client.call(stream, "REQUEST", request={}))[0] == 202
            kill = {"task_id": {"value": "t"}}
            assert (await client.call(stream, "KILL", kill=kill))[0] == 202
            event = await stream.next()
            assert event is not None
            assert event["type"] == "UPDATE"


async def test_client_with_a_protocol_version_receives_extension_fields_and_events() -> None:
    async with serving() as master, master.client() as client:
        call = {
            "type": "SUBSCRIBE",
            "subscribe": {"framework_info": INFO, "protocol_version": 1},
        }
        async with client.subscribed_by(call) as stream:
            event = await stream.next()
            assert event is not None
            assert "protocol_version" in event["subscribed"]
            stream.framework_id = event["subscribed"]["framework_id"]["value"]
            await client.call(stream, "SUPPRESS", suppress={"roles": ["x"]})
            assert (await stream.event("REFUSED"))["refused"]["call"] == "SUPPRESS"


@FORMS
async def test_scheduler_stream_sends_heartbeats_periodically(media: Media) -> None:
    async with serving(heartbeat_s=0.05) as master, master.client(media) as client:
        async with client.subscribed() as stream:
            await welcomed(stream)
            for _ in range(3):
                assert await stream.next() == {"type": "HEARTBEAT"}


async def test_heartbeat_after_event_flag_sends_a_heartbeat_after_each_scheduler_event() -> None:
    async with serving(http_heartbeat_after_event=True) as master, master.client() as client:
        async with client.subscribed() as stream:
            kinds = []
            master.agent("a")
            for _ in range(5):
                event = await stream.next()
                assert event is not None
                kinds.append(event["type"])
    assert kinds == ["SUBSCRIBED", "HEARTBEAT", "HEARTBEAT", "OFFERS", "HEARTBEAT"]


@FORMS
@pytest.mark.parametrize(
    ("info", "says"),
    [
        ({"role": "/x"}, "framework_info.role: '/x'"),
        ({"role": "a b"}, "framework_info.role: 'a b'"),
        ({"roles": ["a"]}, "framework_info.roles: ['a']: needs the capability MULTI_ROLE"),
        ({"roles": ["a", "a"], "capabilities": MULTI}, "has a role twice"),
        ({"role": "a", "capabilities": MULTI}, "MULTI_ROLE frameworks use roles"),
        ({"failover_timeout": 1e12}, "framework_info.failover_timeout: 1000000000000.0"),
    ],
)
async def test_invalid_framework_info_gets_an_error_event_and_closes_the_stream(
    media: Media, info: dict[str, Any], says: str
) -> None:
    async with serving() as master, master.client(media) as client:
        async with client.subscribed(**info) as stream:
            event = await stream.next()
            assert event is not None
            assert event["type"] == "ERROR"
            assert says in event["error"]["message"]
            assert await stream.next() is None
        assert not master.term.shell.core.cluster.frameworks


@pytest.mark.parametrize(
    ("part", "says"),
    [
        ({"suppressed_roles": ["x"]}, "suppressed_roles: 'x'"),
        ({"offer_constraints": {"role_constraints": {"x": {}}}}, "offer_constraints"),
    ],
)
async def test_subscribe_fails_if_it_suppresses_or_constrains_a_role_the_framework_lacks(
    part: dict[str, Any], says: str
) -> None:
    async with serving() as master, master.client() as client:
        call = {"type": "SUBSCRIBE", "subscribe": {"framework_info": INFO, **part}}
        async with client.subscribed_by(call) as stream:
            event = await stream.next()
            assert event is not None
            assert says in event["error"]["message"]
            assert await stream.next() is None


# ---- Subscribing again ---------------------------------------------------------------------


@FORMS
async def test_resubscribing_closes_the_frameworks_previous_stream(media: Media) -> None:
    async with serving() as master, master.client(media) as client:
        master.agent("a")
        async with client.subscribed(failover_timeout=1000) as first:
            await welcomed(first)
            await offered(first)
            own: dict[str, Any] = {"id": {"value": first.framework_id}, "failover_timeout": 1000}
            async with client.subscribed(**own) as second:
                await welcomed(second)
                assert second.framework_id == first.framework_id
                assert second.id != first.id
                error = await first.next()
                message = "Framework failed over"
                assert error == {"type": "ERROR", "error": {"message": message}}
                assert await first.next() is None
                # The new stream starts with no offers and is offered what the old one held.
                await offered(second)
                assert (await client.call(first, "REVIVE"))[0] == 400
                assert (await client.call(second, "REVIVE"))[0] == 202


async def test_framework_can_resubscribe_within_its_failover_timeout() -> None:
    async with serving() as master, master.client() as client:
        async with client.subscribed(failover_timeout=1000) as stream:
            framework_id = (await welcomed(stream)).framework_id
        await master.gone()
        assert master.term.shell.core.cluster.frameworks[framework_id].link is None
        own: dict[str, Any] = {"id": {"value": framework_id}, "failover_timeout": 1000}
        async with client.subscribed(**own) as stream:
            assert (await welcomed(stream)).framework_id == framework_id


async def test_framework_without_a_failover_timeout_is_removed_on_disconnect() -> None:
    async with serving() as master, master.client() as client:
        async with client.subscribed() as stream:
            framework_id = (await welcomed(stream)).framework_id
        await master.gone()
        assert framework_id not in master.term.shell.core.cluster.frameworks
        async with client.subscribed(id={"value": framework_id}) as stream:
            event = await stream.next()
            assert event is not None
            assert "Framework has been removed" in event["error"]["message"]
            assert await stream.next() is None


async def test_subscribing_with_an_unknown_framework_id_is_accepted() -> None:
    async with serving() as master, master.client() as client:
        async with client.subscribed(id={"value": "of-another-master"}) as stream:
            assert (await welcomed(stream)).framework_id == "of-another-master"


async def test_resubscribing_with_a_different_principal_is_refused() -> None:
    async with serving() as master, master.client() as client:
        async with client.subscribed(principal="anna") as stream:
            framework_id = (await welcomed(stream)).framework_id
            async with client.subscribed(id={"value": framework_id}, principal="bert") as other:
                event = await other.next()
                assert event is not None
                assert "cannot change from 'anna'" in event["error"]["message"]
            assert (await client.call(stream, "REVIVE"))[0] == 202


async def test_resubscribing_updates_framework_info_except_user_and_checkpoint() -> None:
    async with serving() as master, master.client() as client:
        async with client.subscribed(failover_timeout=1000) as stream:
            framework_id = (await welcomed(stream)).framework_id
            changed: dict[str, Any] = {
                "user": "root",
                "checkpoint": True,
                "name": "new",
                "webui_url": "http://w",
            }
            async with client.subscribed(id={"value": framework_id}, **changed) as again:
                await welcomed(again)
                info = master.term.shell.core.cluster.frameworks[framework_id].info
                assert (info.user, info.checkpoint) == ("nobody", False)
                assert (info.name, info.webui_url) == ("new", "http://w")
                # An omitted field is reset to its default.
                assert info.failover_timeout == 0


async def test_subscribing_again_replaces_the_suppressed_roles() -> None:
    async with serving() as master, master.client() as client:
        call = {
            "type": "SUBSCRIBE",
            "subscribe": {
                "framework_info": {**INFO, "failover_timeout": 1000},
                "suppressed_roles": ["*"],
            },
        }
        async with client.subscribed_by(call) as stream:
            framework_id = (await welcomed(stream)).framework_id
            master.agent("a")
            async with client.subscribed(id={"value": framework_id}) as again:
                await welcomed(again)
                await offered(again)


async def test_teardown_closes_the_stream_and_removes_the_framework() -> None:
    async with serving() as master, master.client() as client:
        async with client.subscribed(failover_timeout=1000) as stream:
            await welcomed(stream)
            assert (await client.call(stream, "TEARDOWN"))[0] == 202
            assert await stream.next() is None
        status, body = await client.call(stream, "REVIVE")
        assert (status, b"is not a known framework" in body) == (400, True)


async def test_slow_http_scheduler_is_disconnected_when_its_queue_overflows() -> None:
    async with serving(max_peer_queue_bytes=20_000) as master, master.client() as client:
        async with client.subscribed(failover_timeout=1000) as stream:
            await welcomed(stream)
            tasks = [{"task_id": {"value": f"t{n}"}} for n in range(1000)]
            # The responses together exceed the queue limit.
            await client.call(stream, "RECONCILE", reconcile={"tasks": tasks})
            await master.gone()
            assert master.term.links.overflows == 1


async def test_master_shutdown_closes_event_streams() -> None:
    async with serving() as master, master.client() as client, client.subscribed() as stream:
        await welcomed(stream)
        stopping = asyncio.create_task(master.daemon.stop())
        assert await stream.next() is None
        await stopping
