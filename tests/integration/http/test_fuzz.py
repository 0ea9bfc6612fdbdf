"""Fuzzing of the HTTP Scheduler API: a status below 500 with a reason, and no partial changes.

The inputs are random calls in both media types, and bodies that are not valid calls.
"""

from __future__ import annotations

import random

import pytest

from mesos_py.http.media import Media
from mesos_py.v1 import scheduler_pb2 as sched
from tests.kit.http.fuzz import Client, Endpoint, check, requests
from tests.kit.http.raw_http import connected
from tests.kit.http.scheduler import PATH, HttpMaster, serving, welcomed
from tests.kit.master.fuzz import Fuzz
from tests.kit.master.http_app import http_master

Call = sched.Call
CALLS = 40
# The allowed statuses. 501 is only for UNKNOWN.
ANSWERS = frozenset({200, 202, 400, 403, 406, 413, 415, 501})


def known(master: HttpMaster) -> dict[str, bytes]:
    """Return the serialized info of each framework."""
    frameworks = master.term.shell.core.cluster.frameworks
    return {key: each.info.SerializeToString() for key, each in frameworks.items()}


def sound(master: HttpMaster) -> None:
    assert master.term.shell.failures == 0
    assert master.server.failures == 0


@pytest.mark.parametrize("seed", range(6))
@pytest.mark.parametrize("media", list(Media), ids=["json", "protobuf"])
async def test_random_scheduler_calls_cause_no_internal_errors(media: Media, seed: int) -> None:
    rng = random.Random(seed)
    async with serving() as master, master.client(media) as client:
        master.agent("a")
        async with client.subscribed(failover_timeout=1000) as stream:
            await welcomed(stream)
            offer = (await stream.event("OFFERS"))["offers"]["offers"][0]
            fuzz = Fuzz(
                rng, [stream.framework_id, *(offer[n]["value"] for n in ("id", "agent_id"))]
            )
            for _ in range(CALLS):
                call = fuzz.generate(Call)
                if rng.random() < 0.8:
                    call.framework_id.value = stream.framework_id
                if call.type in (Call.SUBSCRIBE, Call.TEARDOWN):
                    call.type = Call.ACCEPT
                headers = client.head(Mesos_Stream_Id=stream.id)
                head, body = await client.connection.ask("POST", PATH, headers, media.dumps(call))
                assert head.status in ANSWERS, (head, body, call)
                assert (head.status < 400) == (body == b"")
            sound(master)


@pytest.mark.parametrize("seed", range(2))
async def test_fuzzed_scheduler_requests_without_a_subscription_are_rejected_and_change_nothing(
    seed: int,
) -> None:
    rng = random.Random(seed)
    fuzz = Fuzz(rng)

    def call(_: random.Random) -> bytes:
        made = fuzz.generate(Call)
        if made.type == Call.SUBSCRIBE:
            made.type = Call.REVIVE
        return Media.JSON.dumps(made)

    async with serving() as master, master.client() as client:
        async with client.subscribed(failover_timeout=1000) as stream:
            await welcomed(stream)
            before = known(master)
            async with Client(master.port) as other:
                scheduler = Endpoint(("POST",), call, often=40)
                for asked in requests(rng, PATH, scheduler, 2, [scheduler]):
                    head, body = await other.ask(asked)
                    check(asked, head, body)
                    # The client has no stream, so every call is rejected.
                    assert head.status >= 400, (asked, head, body)
                    assert known(master) == before, asked
            sound(master)


async def test_running_master_has_the_same_routes_as_the_fuzzed_test_master() -> None:
    # tests/unit/master/api/http/test_master_endpoints.py fuzzes these routes.
    async with serving() as running, http_master() as asked:
        assert running.daemon.http is not None
        assert running.daemon.http.routes.paths() == asked.routes.paths()


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("media", list(Media), ids=["json", "protobuf"])
async def test_random_subscribe_calls_cause_no_internal_errors(media: Media, seed: int) -> None:
    fuzz = Fuzz(random.Random(seed))
    async with serving() as master:
        for _ in range(CALLS):
            call = Call(type=Call.SUBSCRIBE, subscribe=fuzz.generate(Call.Subscribe))
            call.framework_id.value = call.subscribe.framework_info.id.value
            async with connected(master.port) as connection:
                headers = {"Content-Type": media.value}
                body = media.dumps(call, ours=True)
                head, text = await connection.opened("POST", PATH, headers, body)
                assert head.status in ANSWERS, (head, text, call)
        await master.gone()
        sound(master)


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("media", list(Media), ids=["json", "protobuf"])
async def test_corrupted_request_bodies_cause_no_internal_errors(media: Media, seed: int) -> None:
    rng = random.Random(seed)
    fuzz = Fuzz(rng)
    async with serving() as master, master.client(media) as client:
        for _ in range(CALLS):
            body = bytearray(media.dumps(fuzz.generate(Call)))
            for _ in range(rng.randint(1, 5)):
                at = rng.randrange(len(body) + 1)
                body[at : at + rng.randint(0, 3)] = rng.randbytes(rng.randint(0, 4))
            head, text = await client.connection.ask("POST", PATH, client.head(), bytes(body))
            assert head.status in ANSWERS, (head, text, body)
        sound(master)
