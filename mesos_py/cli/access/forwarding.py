"""Forward the connections to local ports to a task."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Callable, Sequence
from typing import Final

import click

from mesos_py.cli.access.agent_link import Place, check, open_link
from mesos_py.cli.access.local_ports import LOOPBACK
from mesos_py.cli.output import printable
from mesos_py.errors import Conflict, MesosPyError, Refused
from mesos_py.model.streams import PORT_PATH
from mesos_py.security.own_account import is_own
from mesos_py.streams import tunnel
from mesos_py.streams.relay import Relay

_ACCEPT_RETRY_S: Final = 0.5


class Forwarder:
    """Opens a stream for each local connection, so a failure costs only the open connections.

    `locate` blocks. It is called again after a failure, because the work may have a new task.
    """

    def __init__(self, relay: Relay, locate: Callable[[], Place], *, any_user: bool) -> None:
        self._relay = relay
        self._locate = locate
        self._any_user = any_user
        self._place = locate()
        self._said = ""

    async def run(self, listeners: Sequence[tuple[socket.socket, int]]) -> None:
        """Forward each listening socket to its port until cancelled. Raises MesosPyError."""
        for listening, port in listeners:
            try:
                await check(self._relay, self._place, PORT_PATH, port=port)
            except Conflict as error:
                self._warn(error.message)
            click.echo(f"http://{LOOPBACK}:{listening.getsockname()[1]} -> port {port}")
        async with asyncio.TaskGroup() as tasks:
            for listening, port in listeners:
                tasks.create_task(self._accept(tasks, listening, port))

    async def _accept(self, tasks: asyncio.TaskGroup, listening: socket.socket, port: int) -> None:
        while True:
            try:
                connection, _ = await asyncio.get_running_loop().sock_accept(listening)
            except OSError as error:
                self._warn(f"cannot accept a connection: {error.strerror}")
                await asyncio.sleep(_ACCEPT_RETRY_S)
            else:
                tasks.create_task(self._serve(connection, port))

    async def _serve(self, connection: socket.socket, port: int) -> None:
        with connection, contextlib.suppress(OSError):
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            try:
                ends = connection.getpeername(), connection.getsockname()
                if not (self._any_user or is_own(*ends)):
                    raise Refused("refused a connection that may be another user's; see --any-user")
                await self._carry_or_follow(connection, port)
            except MesosPyError as error:
                tunnel.reset_on_close(connection)
                self._warn(error.message)

    async def _carry_or_follow(self, connection: socket.socket, port: int) -> None:
        tried = self._place
        try:
            await self._carry(tried, connection, port)
        except MesosPyError:
            place = self._place = await self._relay.ask(self._locate)
            if (place.container_id, place.address) == (tried.container_id, tried.address):
                raise
            await self._carry(place, connection, port)

    async def _carry(self, place: Place, connection: socket.socket, port: int) -> None:
        async with open_link(self._relay, place, PORT_PATH, port=port) as link:
            self._said = ""
            await tunnel.carry(link, connection)
            await link.close()

    def _warn(self, text: str) -> None:
        # A web page retries every few seconds.
        if text != self._said:
            self._said = text
            click.echo(f"mesos-py forward: {printable(text)}", err=True)
