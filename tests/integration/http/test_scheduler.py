"""HTTP statuses of the Scheduler API, with a test for each row of the reference.

The master runs in this process, and its clients use raw HTTP.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from mesos_py.http.media import Media
from tests.kit.http.raw_http import connected
from tests.kit.http.scheduler import INFO, PATH, serving, welcomed

FORMS = pytest.mark.parametrize("media", list(Media), ids=["json", "protobuf"])
SUBSCRIBE = {"type": "SUBSCRIBE", "subscribe": {"framework_info": INFO}}
F = {"value": "nobody"}
UUID = base64.b64encode(bytes(range(16))).decode()


# ---- What a request must be like, in the order in which it is looked at ------------------


@pytest.mark.parametrize("method", ["GET", "PUT", "DELETE", "PATCH", "OPTIONS"])
@pytest.mark.parametrize("path", [PATH, PATH + "/", "/master" + PATH, PATH + "/more"])
async def test_scheduler_api_returns_405_for_methods_other_than_post(
    method: str, path: str
) -> None:
    async with serving() as master, connected(master.port) as connection:
        head, _ = await connection.ask(method, path, {"Content-Type": "text/plain"}, b"{")
    assert (head.status, head.headers["allow"]) == (405, "POST")


@pytest.mark.parametrize(
    ("headers", "body", "status", "says"),
    [
        ({}, b"{", 400, "Content-Type: is missing"),
        ({"Content-Type": "text/plain"}, b"{", 415, "Content-Type: 'text/plain'"),
        ({"Content-Type": "application/json; charset=utf-8"}, b"{}", 415, "charset"),
        (
            {"Content-Type": "application/json", "Accept": "text/html"},
            b"{",
            400,
            "is not valid JSON",
        ),
        ({"Content-Type": "application/json", "Accept": "text/html"}, b"{}", 400, "type: "),
        ({"Content-Type": "application/json"}, b'{"type":1}', 400, "type: 1: must be an enum name"),
        ({"Content-Type": "application/x-protobuf"}, b"{}", 400, "is not a valid Call"),
        ({"Content-Type": "application/x-protobuf"}, b"", 400, "type: "),
        ({"Content-Type": "application/json"}, b'{"type":"UNKNOWN"}', 400, "framework_id: "),
        (
            {"Content-Type": "application/json"},
            b'{"type":"UNKNOWN","framework_id":{"value":"f"}}',
            501,
            "type: UNKNOWN",
        ),
    ],
)
async def test_invalid_scheduler_api_request_is_rejected_with_the_first_error_found(
    headers: dict[str, str], body: bytes, status: int, says: str
) -> None:
    async with serving() as master, connected(master.port) as connection:
        head, text = await connection.ask("POST", PATH, headers, body)
        assert head.status == status
        assert says in text.decode()
        assert head.headers["content-type"].startswith("text/plain")
        assert not master.term.shell.core.cluster.frameworks


@FORMS
@pytest.mark.parametrize(
    ("headers", "more", "status", "says"),
    [
        ({"Accept": "text/html"}, {}, 406, "Accept: 'text/html'"),
        ({"Mesos_Stream_Id": "x"}, {}, 400, "Mesos-Stream-Id: 'x': must not be sent"),
        ({}, {"framework_id": F}, 400, "framework_id: 'nobody': differs"),
    ],
)
async def test_subscribe_with_bad_headers_or_a_mismatched_id_gets_a_4xx_status(
    media: Media, headers: dict[str, str], more: dict[str, Any], status: int, says: str
) -> None:
    async with serving() as master, master.client(media) as client:
        head, body = await client.ask({**SUBSCRIBE, **more}, **headers)
        assert (head.status, says in body.decode()) == (status, True)
        assert not len(master.term.links)


@FORMS
async def test_scheduler_calls_without_a_valid_subscription_are_rejected(media: Media) -> None:
    async with serving() as master, master.client(media) as client:
        head, body = await client.ask({"type": "TEARDOWN", "framework_id": F})
        assert (head.status, b"is not a known framework" in body) == (400, True)
        async with client.subscribed(failover_timeout=1000) as stream:
            await welcomed(stream)
            call = {"type": "REVIVE", "framework_id": {"value": stream.framework_id}}
            head, body = await client.ask(call)
            assert (head.status, body) == (400, b"Mesos-Stream-Id: '': is missing\n")
            head, body = await client.ask(call, Mesos_Stream_Id="other")
            assert (head.status, b"does not match the framework's stream" in body) == (400, True)
            # Accept is checked only for calls that may have a response body.
            head, _ = await client.ask(call, Mesos_Stream_Id=stream.id, Accept="text/html")
            assert head.status == 202
            asked = {**call, "type": "RECONCILE_OPERATIONS", "reconcile_operations": {}}
            head, _ = await client.ask(asked, Mesos_Stream_Id=stream.id, Accept="text/html")
            assert head.status == 406
        await master.gone()
        head, body = await client.ask(call)
        assert (head.status, b"is not subscribed" in body) == (403, True)


@FORMS
@pytest.mark.parametrize(
    ("kind", "parts"),
    [
        ("DECLINE", {"decline": {"offer_ids": [F]}}),
        ("ACCEPT", {"accept": {"offer_ids": [F]}}),
        ("ACCEPT", {"accept": {}}),
        ("REVIVE", {}),
        ("REVIVE", {"revive": {"roles": ["*"]}}),
        ("SUPPRESS", {}),
        ("SUPPRESS", {"suppress": {"roles": ["not-mine"]}}),
        ("KILL", {"kill": {"task_id": F}}),
        ("SHUTDOWN", {"shutdown": {"agent_id": F, "executor_id": F}}),
        ("ACKNOWLEDGE", {"acknowledge": {"agent_id": F, "task_id": F, "uuid": UUID}}),
        (
            "ACKNOWLEDGE_OPERATION_STATUS",
            {
                "acknowledge_operation_status": {
                    "agent_id": F,
                    "operation_id": F,
                    "uuid": UUID,
                }
            },
        ),
        ("RECONCILE", {"reconcile": {}}),
        ("RECONCILE_OPERATIONS", {"reconcile_operations": {}}),
        ("MESSAGE", {"message": {"agent_id": F, "executor_id": F, "data": "YQ=="}}),
        ("REQUEST", {"request": {"requests": []}}),
        ("ACCEPT_INVERSE_OFFERS", {"accept_inverse_offers": {"inverse_offer_ids": [F]}}),
        ("DECLINE_INVERSE_OFFERS", {"decline_inverse_offers": {"inverse_offer_ids": [F]}}),
        ("TEARDOWN", {}),
    ],
)
async def test_valid_scheduler_calls_return_202_with_an_empty_body(
    media: Media, kind: str, parts: dict[str, Any]
) -> None:
    async with serving() as master, master.client(media) as client, client.subscribed() as stream:
        await welcomed(stream)
        head, body = await client.ask(
            {"type": kind, "framework_id": {"value": stream.framework_id}, **parts},
            Mesos_Stream_Id=stream.id,
        )
    assert (head.status, body) == (202, b"")
    assert head.headers["content-length"] == "0"
    assert "content-type" not in head.headers


@FORMS
async def test_update_framework_returns_200_on_success_and_400_on_error(media: Media) -> None:
    async with serving() as master, master.client(media) as client, client.subscribed() as stream:
        await welcomed(stream)
        info = {**INFO, "id": {"value": stream.framework_id}}

        async def update(**changed: Any) -> tuple[int, bytes]:
            part = {"framework_info": {**info, **changed}}
            return await client.call(stream, "UPDATE_FRAMEWORK", update_framework=part)

        assert await update(name="other") == (200, b"")
        status, body = await update(name="third", user="root")
        assert (status, body) == (
            400,
            b"framework_info.user: 'root': cannot change from 'nobody'\n",
        )
        (framework,) = master.term.shell.core.cluster.frameworks.values()
        assert framework.info.name == "other"


async def test_invalid_update_framework_sends_a_refused_event_to_a_versioned_client() -> None:
    async with serving() as master, master.client() as client:
        subscribe = {"framework_info": INFO, "protocol_version": 1}
        asked = {"type": "SUBSCRIBE", "subscribe": subscribe}
        async with client.subscribed_by(asked) as stream:
            await welcomed(stream)
            info = {**INFO, "id": {"value": stream.framework_id}, "user": "root"}
            part = {"framework_info": info}
            answer = await client.call(stream, "UPDATE_FRAMEWORK", update_framework=part)
            assert answer == (202, b"")
            refused = (await stream.event("REFUSED"))["refused"]
            assert refused["field"] == "framework_info.user"


# ---- What clients were seen to send ------------------------------------------------------


async def test_scheduler_api_accepts_a_large_chunked_request_body() -> None:
    async with serving() as master, master.client() as client, client.subscribed() as stream:
        await welcomed(stream)
        call = {
            "type": "MESSAGE",
            "framework_id": {"value": stream.framework_id},
            "message": {
                "agent_id": F,
                "executor_id": F,
                "data": base64.b64encode(bytes(600_000)).decode(),
            },
        }
        head = client.head(Mesos_Stream_Id=stream.id, Transfer_Encoding="chunked")
        lines = "".join(f"{name}: {value}\r\n" for name, value in head.items())
        await client.connection.send(f"POST {PATH} HTTP/1.1\r\nHost: h\r\n{lines}\r\n".encode())
        data = json.dumps(call).encode()
        for at in range(0, len(data), 50_000):
            piece = data[at : at + 50_000]
            await client.connection.send(b"%x\r\n%b\r\n" % (len(piece), piece))
        await client.connection.send(b"0\r\n\r\n")
        assert (await client.connection.head()).status == 202


async def test_scheduler_api_body_over_the_size_limit_gets_413() -> None:
    async with serving(http_max_body=2000) as master, master.client() as client:
        head, body = await client.ask({**SUBSCRIBE, "padding": "x" * 2000})
    assert (head.status, body) == (413, b"body: exceeds the limit of 2000 bytes\n")


async def test_scheduler_api_response_media_type_defaults_to_json() -> None:
    async with serving() as master, master.client(Media.PROTOBUF) as client:
        async with client.subscribed({"Accept": None}) as stream:
            assert stream.head.headers["content-type"] == "application/json"
            await welcomed(stream)
        async with client.subscribed({"Accept": "*/*"}) as stream:
            assert stream.head.headers["content-type"] == "application/json"


async def test_json_subscribe_can_request_a_protobuf_event_stream() -> None:
    async with serving() as master, master.client(Media.JSON) as client:
        async with client.subscribed({"Accept": Media.PROTOBUF.value}) as stream:
            assert stream.head.headers["content-type"] == "application/x-protobuf"
            await welcomed(stream)
            assert (await client.call(stream, "REVIVE"))[0] == 202


async def test_scheduler_api_accepts_json_nulls_and_quoted_numbers_and_booleans() -> None:
    async with serving() as master, master.client() as client:
        info = {"id": None, "failover_timeout": "1e3", "checkpoint": "true", "roles": None}
        async with client.subscribed_by(
            {
                "type": "SUBSCRIBE",
                "framework_id": None,
                "subscribe": {
                    "framework_info": {**INFO, **info},
                    "suppressed_roles": None,
                },
            }
        ) as stream:
            await welcomed(stream)
            (framework,) = master.term.shell.core.cluster.frameworks.values()
            assert (framework.info.failover_timeout, framework.info.checkpoint) == (1000.0, True)


async def test_scheduler_calls_are_accepted_on_any_connection() -> None:
    async with serving() as master, master.client() as client, client.subscribed() as stream:
        await welcomed(stream)
        for _ in range(3):
            async with master.client() as other:
                assert (await other.call(stream, "REVIVE"))[0] == 202
        # The connection that was idle in the meantime is still open.
        assert (await client.call(stream, "TEARDOWN"))[0] == 202
        assert await stream.next() is None


async def test_scheduler_call_waits_in_the_fair_queue_when_the_master_is_busy(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with serving() as master, master.client() as client, client.subscribed() as stream:
        await welcomed(stream)
        shell = master.term.shell
        waited = []
        take = shell.fair_queue.take

        async def taken(step: Callable[[], bool]) -> bool:
            waited.append(len(shell.core.cluster.frameworks))
            return await take(step)

        monkeypatch.setattr(shell.fair_queue, "can_run_now", lambda: False)
        monkeypatch.setattr(shell.fair_queue, "take", taken)
        assert (await client.call(stream, "TEARDOWN"))[0] == 202
        assert await stream.next() is None
        assert waited == [1]
        assert not shell.core.cluster.frameworks


async def test_http_responses_are_counted_in_metrics_by_status() -> None:
    async with serving() as master, connected(master.port) as connection:
        await connection.ask("GET", PATH)
        _, page = await connection.ask("GET", "/metrics")
    assert b'mesos_py_master_http_answers_total{status="405"} 1.0' in page


# ---- Authentication ----------------------------------------------------------------------


def basic(text: str) -> str:
    return "Basic " + base64.b64encode(text.encode()).decode()


@pytest.fixture
def credentials(tmp_path: Path) -> Path:
    path = tmp_path / "credentials.json"
    rows = [{"principal": "anna", "secret": "a"}, {"principal": "bert", "secret": "b"}]
    path.write_text(json.dumps({"credentials": rows}))
    return path


async def test_scheduler_api_returns_401_for_missing_or_wrong_credentials(
    credentials: Path,
) -> None:
    async with serving(credentials=credentials) as master, master.client() as client:
        for header in (None, basic("anna:b"), basic("carl:c"), "Bearer x"):
            head, _ = await client.ask(SUBSCRIBE, Authorization=header)
            assert head.status == 401
            assert head.headers["www-authenticate"] == 'Basic realm="mesos-master-scheduler"'


async def test_framework_principal_must_match_the_authenticated_principal(
    credentials: Path,
) -> None:
    async with (
        serving(credentials=credentials) as master,
        master.client(Authorization=basic("anna:a")) as client,
        master.client(Authorization=basic("bert:b")) as other,
    ):
        named = {"framework_info": {**INFO, "principal": "bert"}}
        head, body = await client.ask({"type": "SUBSCRIBE", "subscribe": named})
        assert (head.status, b"does not match the authenticated principal 'anna'" in body) == (
            400,
            True,
        )
        async with client.subscribed() as stream:
            await welcomed(stream)
            (framework,) = master.term.shell.core.cluster.frameworks.values()
            # An omitted principal defaults to the authenticated one.
            assert framework.info.principal == "anna"
            status, body = await other.call(stream, "REVIVE")
            assert (
                status,
                b"belongs to 'anna', not to the authenticated principal 'bert'" in body,
            ) == (400, True)
            assert (await client.call(stream, "REVIVE"))[0] == 202


async def test_authentication_is_skipped_when_no_credentials_are_configured() -> None:
    async with serving() as master, master.client(Authorization=basic("x:y")) as client:
        async with client.subscribed(principal="anyone") as stream:
            await welcomed(stream)
