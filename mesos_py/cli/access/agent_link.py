"""Open WebSockets to the agent of a task."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Final, NamedTuple
from urllib.parse import urlencode

import aiohttp

from mesos_py.base.address import Address
from mesos_py.cli.commands.tasks.exec import address_of, container_of
from mesos_py.errors import (
    Conflict,
    Forbidden,
    MesosPyError,
    Refused,
    Unauthenticated,
    Unavailable,
    shortened,
)
from mesos_py.model.streams import MAX_MESSAGE_BYTES
from mesos_py.operator import OperatorClient
from mesos_py.streams.relay import Detour, Relay, request_for
from mesos_py.streams.routes import http_client
from mesos_py.v1.types_pb2 import Task

# 404 means that the task has ended, which the master knows more about.
_ERRORS: Final[dict[int, type[MesosPyError]]] = {
    401: Unauthenticated,
    403: Forbidden,
    404: Unavailable,
    409: Conflict,
    503: Unavailable,
}


class Place(NamedTuple):
    """A running task, its top-level container and its agent."""

    task: Task
    container_id: str
    address: Address
    host: str


def place_of(client: OperatorClient, task: Task) -> Place:
    """Look up where a task runs. Blocks; raises MesosPyError."""
    container = container_of(task)
    while container.HasField("parent"):
        container = container.parent
    agents = client.agents(agent_ids=[task.agent_id.value])
    address = address_of(agents, task)
    info = next(each.agent_info for each in agents if each.agent_info.id == task.agent_id)
    return Place(task, container.value, address, info.hostname)


async def check(relay: Relay, place: Place, path: str, **query: int) -> None:
    """Raise the MesosPyError with which the agent would refuse a stream, if any."""
    async with _client(relay, place) as http, _opening(relay, place):
        await _raise_refusal(http, _url(relay, place, path, query))


@contextlib.asynccontextmanager
async def open_link(
    relay: Relay, place: Place, path: str, **query: int
) -> AsyncIterator[aiohttp.ClientWebSocketResponse]:
    """Open a stream. Leaving the block drops the connection at once. Raises MesosPyError."""
    url = _url(relay, place, path, query)
    async with _client(relay, place) as http:
        async with _opening(relay, place):
            try:
                link = await http.ws_connect(url, max_msg_size=MAX_MESSAGE_BYTES)
            except aiohttp.WSServerHandshakeError:
                # aiohttp discards the body of the refusal, so ask again without the upgrade.
                await _raise_refusal(http, url)
                raise
        try:
            yield link
        finally:
            # Do not wait for the agent's reply, because the network may be down.
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(0):
                    await link.close()


def _client(relay: Relay, place: Place) -> aiohttp.ClientSession:
    detour = Detour(relay, request_for(place.task))
    return http_client(relay.master.identity, relay.master.timeout_s, detour, "agent")


def _url(relay: Relay, place: Place, path: str, query: dict[str, int]) -> str:
    text = urlencode({"container_id": place.container_id, **query})
    return f"{relay.master.identity.scheme}://{place.address}{path}?{text}"


@contextlib.asynccontextmanager
async def _opening(relay: Relay, place: Place) -> AsyncIterator[None]:
    try:
        async with asyncio.timeout(2 * relay.master.timeout_s):
            yield
    except (aiohttp.ClientError, OSError) as error:
        raise Unavailable(f"agent {place.address}: {str(error) or 'timed out'}") from None


async def _raise_refusal(http: aiohttp.ClientSession, url: str) -> None:
    async with http.get(url) as response:
        if response.status != 200:
            text = shortened(" ".join((await response.text(errors="replace")).split()))
            raise _ERRORS.get(response.status, Refused)(text)
