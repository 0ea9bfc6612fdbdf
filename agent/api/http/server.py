"""The agent's HTTP server and its routing table."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final

from aiohttp import web

from agent.api.access.logins import Logins, bearer_token
from agent.api.access.visibility import Visibility
from agent.api.http import executor, libprocess, operator
from agent.api.http.executor import ExecutorApi
from agent.api.http.files import FilesEndpoints
from agent.api.http.flags import HttpFlags
from agent.api.http.operator import OperatorApi
from agent.api.http.sandboxes import SandboxFiles
from agent.api.http.v0_routes import V0Endpoints
from agent.api.streams.routes import Streams
from mesos_py.base.atomic_files import write_atomically
from mesos_py.config import mesos_compat
from mesos_py.errors import PortInUse
from mesos_py.http import access, help, log_toggle
from mesos_py.http.help import Help
from mesos_py.http.log_toggle import LoggingToggle
from mesos_py.http.server import HttpServer, Routes
from mesos_py.security.guard import transport_uid
from mesos_py.telemetry import logs, prometheus
from mesos_py.telemetry.metrics import Metrics

log = logs.get("agent.http")

# The agent's libprocess id in Mesos. Routes are also served under this prefix.
PROCESS: Final = "slave(1)"


class AgentHttp:
    """The agent's HTTP server.

    It binds before the core is created, because the port goes into task environments. Endpoints
    that need the core respond with 503 until they are opened.
    """

    def __init__(
        self, work_dir: Path, files: SandboxFiles, flags: HttpFlags, logins: Logins | None = None
    ) -> None:
        self.logins = logins = logins or Logins()
        self._port_file = work_dir / "sandboxes" / "http-port"
        self.sandboxes = files
        routes = Routes(PROCESS)
        self._server = HttpServer(routes, flags.http_limits(), logins.guard)
        # An executor may run under another account, or exit before it can be identified.
        self._server.receive_messages(libprocess.reject, lambda *_: False, from_anyone=True)
        self.executors = ExecutorApi(
            self._server,
            logins.executors,
            flags.executor_heartbeat_interval_s,
            heartbeat_after_event=flags.http_heartbeat_after_event,
        )
        # Renders /metrics. Set once the agent has started.
        self.metrics: Callable[[Visibility], Awaitable[bytes]] | None = None
        self.operator = OperatorApi(self._server, flags.http_heartbeat_interval_s)
        self.v0 = V0Endpoints(mesos_compat.as_texts(flags))
        self.files = FilesEndpoints()
        self.streams = Streams()
        # These three also accept tokens that the guard does not know, so they check the login.
        for_tasks = access.Access(None, for_tasks=True)
        routes.add(executor.PATH, self.executors.handle, access=for_tasks)
        routes.add(operator.PATH, self._operator_call, access=for_tasks)
        routes.add("/files", self._sandbox_file, access=for_tasks)
        self.v0.add_to(routes)
        self.files.add_to(routes)
        self.streams.add_to(routes)
        routes.add(log_toggle.PATH, LoggingToggle().answer, access=log_toggle.ACCESS)
        routes.add(help.PATH, Help(routes).answer, access=access.READ)
        routes.add(prometheus.PATH, self._metrics, exact=True, access=access.METRICS)

    @property
    def port(self) -> int:
        return self._server.port

    async def serve(self, ip: str, port: int) -> None:
        """Start listening. Raises PortInUse.

        Port 0 reuses the previous run's port if it is free, because running executors and tasks
        still have that address.
        """
        if port == 0 and (earlier := self._previous_port()):
            try:
                await self._server.start(ip, earlier)
            except PortInUse:
                log.info("previous http port is in use; picking another", earlier=earlier)
            else:
                return
        await self._server.start(ip, port)
        try:
            write_atomically(self._port_file, f"{self.port}\n")
        except OSError as error:
            log.warning("failed to save the http port", error=error)

    async def close(self) -> None:
        self.sandboxes.close()
        self.executors.close()
        await self._server.close()

    def count(self, metrics: Metrics) -> None:
        """Register the server's request and connection counters in `metrics`."""
        server = self._server
        counts: dict[str, tuple[str, Callable[[], float]]] = {
            "requests": ("HTTP requests handled", lambda: sum(server.answered.values())),
            "requests_refused": ("HTTP responses with status 400 or higher", self._refused),
            "requests_failed": (
                "HTTP requests that hit an internal error",
                lambda: server.failures,
            ),
            "unreadable": ("Malformed HTTP requests or bodies", lambda: server.unreadable),
            "crowded_out": (
                "Connections dropped at the connection limit",
                lambda: server.crowded_out,
            ),
        }
        for name, (text, read) in counts.items():
            metrics.watch(f"http_{name}", text, read)

    def _refused(self) -> float:
        return sum(n for status, n in self._server.answered.items() if status >= 400)

    def _previous_port(self) -> int:
        try:
            port = int(self._port_file.read_text())
        except OSError, ValueError:
            return 0
        return port if 0 < port < 65536 else 0

    async def _operator_call(self, request: web.Request) -> web.StreamResponse:
        with self.logins.http_operator(request) as caller:
            return await self.operator.answer(request, caller)

    async def _sandbox_file(self, request: web.Request) -> web.StreamResponse:
        anonymous, guard = access.caller_of(request), self.logins.guard
        if token := bearer_token(request.headers.get("Authorization")):
            response = await self.sandboxes.answer_shared(request, token, anonymous)
            if response is not None:
                return response
        uid = transport_uid(request.transport) if guard.is_owner_only else None
        if uid is not None and guard.is_stranger(uid):
            # Tasks that run as another account fetch each other's files, such as a shuffle's.
            access.check_host(guard, request)
            response = await self.sandboxes.answer_own(request, uid, anonymous)
            if response is not None:
                return response
        with self.logins.http(request, access.READ) as caller:
            return await self.sandboxes.answer(request, caller)

    async def _metrics(self, request: web.Request) -> web.StreamResponse:
        async def render() -> bytes:
            view = Visibility(access.caller_of(request))
            return await self.metrics(view) if self.metrics is not None else b""

        return await prometheus.answering(render)(request)
