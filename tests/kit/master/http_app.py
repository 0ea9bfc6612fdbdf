"""A master core with a manual clock, behind a real HTTP server on loopback."""

from __future__ import annotations

import contextlib
import json
from collections.abc import AsyncIterator
from typing import Any
from unittest.mock import AsyncMock

from master.api.http.operator_routes import add_operator_routes
from master.api.http.server import MasterHttpServer
from master.api.operator.agent_client import AgentChannels, UsageRelay
from master.api.operator.log_proxy import LogRelay
from master.api.operator.master_info import TermInfo
from master.api.operator.service import OperatorService
from master.api.runtime.shell import Shell
from master.api.server import LeaderState
from mesos_py.base.address import Address, MasterAddress
from mesos_py.http.log_file import OwnLog
from mesos_py.http.server import Limits
from tests.kit.http.raw_http import Connection, Head, connected, request
from tests.kit.master.core import World
from tests.kit.master.job_host import job_host

JSON = {"Content-Type": "application/json"}


class HttpMaster:
    """The HTTP server of the core in `world`. `ask` and `call` go through the server."""

    def __init__(self, log: OwnLog | None) -> None:
        """Create the master. `log` is the log that it serves as its own."""
        self.world = World()
        self.shell = Shell(self.world.core, self.world.clock)
        self.channels = AgentChannels()
        self.operator = OperatorService(
            self.shell,
            LogRelay(self.channels),
            UsageRelay(self.channels),
            {"port": "5050"},
            TermInfo(4.0, 5.0, 3),
        )
        self.leading = LeaderState()
        self.leading.operator = self.operator
        self.jobs = self.leading.jobs = job_host(self.shell, self.world.clock)
        http_server = MasterHttpServer(self.leading, Limits())
        self.routes, self.server = http_server.routes, http_server.server
        flags = {"port": "5050"}
        body = self.server.body
        render = AsyncMock(return_value=b"metrics 1\n")
        add_operator_routes(self.routes, self.leading, body, flags, render, log)
        self.client: Connection

    def elsewhere(self) -> None:
        """Make another master, at //head:5050, the leader."""
        self.leading.operator = self.leading.jobs = None
        other = self.leading.detected = MasterAddress("10.0.0.2", 5060)
        other.http = Address("head", 5050)

    async def ask(
        self,
        path: str,
        body: bytes | None = None,
        headers: dict[str, str] | None = None,
        method: str | None = None,
    ) -> tuple[Head, bytes]:
        chosen = method or ("GET" if body is None else "POST")
        return await self.client.ask(chosen, path, headers, body)

    async def head(self, path: str, headers: dict[str, str]) -> Head:
        """Send a GET whose response has no body, and return the response head."""
        await self.client.send(request("GET", path, headers))
        return await self.client.head()

    async def call(self, kind: str, **members: Any) -> tuple[int, Any]:
        """POST a JSON call to /api/v1 and return the status and the decoded body."""
        body = json.dumps({"type": kind, **members}).encode()
        head, response = await self.ask("/api/v1", body, JSON)
        if head.headers.get("content-type") == "application/json":
            return head.status, json.loads(response)
        return head.status, response.decode()

    async def page(self, path: str) -> Any:
        """GET a path and return its body, which must be JSON."""
        head, response = await self.ask(path)
        assert (head.status, head.headers["content-type"]) == (200, "application/json"), response
        return json.loads(response)


@contextlib.asynccontextmanager
async def http_master(log: OwnLog | None = None) -> AsyncIterator[HttpMaster]:
    """Serve a master for the duration of the block."""
    master = HttpMaster(log)
    await master.server.start("127.0.0.1", 0)
    master.leading.own_http = Address("127.0.0.1", master.server.port)
    try:
        async with connected(master.server.port) as master.client:
            yield master
    finally:
        await master.server.close()
        await master.channels.close()
        master.jobs.end()
        await master.jobs.wait_ended()
        master.operator.end()
        master.shell.stop()
    master.world.check()
