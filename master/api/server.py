"""The master's gRPC server, which outlives individual leader terms.

A standby master answers calls about itself and redirects all others to the leader.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Mapping
from functools import partial
from typing import Any, Final

import grpc.aio

from master.api.grpc_streams import add_streams
from master.api.operator import outputs
from master.api.operator.call_table import authorize
from master.api.operator.master_info import flags_response, health_response, version_response
from master.api.operator.service import OperatorService
from master.api.runtime.fair_queue import FairQueue
from master.api.stream_handler import Streams
from master.jobs.host import JobHost, realm_for
from master.relay.service import RelayService
from master.uploads.service import UploadService
from mesos_py.base.address import Address, MasterAddress
from mesos_py.base.full_disk import MASTER_IS_FULL
from mesos_py.errors import Conflict, MesosPyError, NotLeader, Unavailable
from mesos_py.host.open_files import raise_open_file_limit
from mesos_py.model import job_credentials
from mesos_py.security.caller import Caller, Login
from mesos_py.security.grpc_calls import (
    LoginFirst,
    bind_guarded,
    interrupted_if_revoked,
    require_caller,
)
from mesos_py.security.guard import Guard, Realm
from mesos_py.transport import health, rpc
from mesos_py.v1 import agent_pb2, jobs_pb2, operator_pb2_grpc, scheduler_pb2, transfer_pb2
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import types_pb2 as pb

# How long a stream waits for an imminent term; well below the peers' response timeout.
TERM_WAIT_S: Final = 2.0

type Context = grpc.aio.ServicerContext[Any, Any]


class LeaderState:
    """The services of the current leader term, if any, and the detected leader's address."""

    def __init__(self) -> None:
        self.streams: Streams | None = None
        self.operator: OperatorService | None = None
        self.jobs: JobHost | None = None
        # This master's advertised gRPC and HTTP addresses.
        self.own: Address | None = None
        self.own_http: Address | None = None
        # The registry error that last kept this master from leading. Cleared once any master leads.
        self.registry_error = ""
        # Whether a full disk caused `registry_error`.
        self.is_disk_full = False
        # Adding or removing --zk can leave the previous registry behind, unused. This callback
        # returns a description of that registry, or "" if there is none.
        self.unused_registry: Callable[[], str] = lambda: ""
        self._detected: Address | None = None
        self._changed = asyncio.Event()

    @property
    def detected(self) -> Address | None:
        """The leader last reported by the election, which may be this master."""
        return self._detected

    @detected.setter
    def detected(self, leader: Address | None) -> None:
        self._detected = leader
        if leader not in (None, self.own):
            self.registry_error = ""
        self._wake()

    def begin(
        self, streams: Streams, operator: OperatorService, jobs: JobHost | None = None
    ) -> None:
        """Publish the services of a new term."""
        self.streams, self.operator, self.jobs = streams, operator, jobs
        self.registry_error = ""
        self._wake()

    def end(self) -> None:
        """Withdraw the term's services. Idempotent."""
        self.streams = self.operator = self.jobs = None

    def not_leader(self) -> NotLeader:
        return NotLeader(None if self.detected is None else str(self.detected))

    def refusal(self) -> NotLeader | Unavailable:
        """Return the error for a user's call while this master does not lead."""
        if self.registry_error and self.is_disk_full:
            return Unavailable(f"{MASTER_IS_FULL}; it serves again once there is space")
        return self.not_leader()

    def job_login(self, token: str) -> Login:
        """Authenticate a job token. Raises NotLeader on a standby, which has no job tokens."""
        if self.jobs is None:
            raise self.not_leader()
        return self.jobs.login_for(token)

    def other_leader_http(self) -> Address | None:
        """Return the leader's HTTP address, or None if it is unknown or is this master."""
        leader = self._detected
        if leader is None or leader == self.own:
            return None
        return leader.http if isinstance(leader, MasterAddress) else None

    def http_leader(self) -> Address | None:
        """Return the leader's HTTP address, even if it is this master."""
        return self.own_http if self.streams is not None else self.other_leader_http()

    def require_streams(self) -> Streams:
        """Return the current term's stream handlers, or raise NotLeader."""
        if self.streams is None:
            raise self.not_leader()
        return self.streams

    async def wait_for_streams(self) -> Streams:
        """Like `require_streams`, but wait briefly if this master may be about to lead.

        Peers learn of an election before the winner has loaded the registry. Rejecting them would
        cost each a reconnect delay.
        """
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(TERM_WAIT_S):
                while self.streams is None and self.detected in (None, self.own):
                    await self._changed.wait()
        return self.require_streams()

    async def wait_until_deposed(self, leader_http: Address) -> None:
        """Wait until the other master with this HTTP address is no longer the detected leader."""
        while self.other_leader_http() == leader_http:
            await self._changed.wait()

    def _wake(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()


@contextlib.asynccontextmanager
async def serving(
    guard: Guard, context: Context, realm: Realm, *, for_jobs: bool = False
) -> AsyncIterator[Caller]:
    """Authenticate a gRPC call, and interrupt it if the caller's credentials are revoked.

    Credentials are required if either `realm` or the operator API requires them.
    """
    protected = realm if realm in guard.realms else Realm.OPERATOR
    caller = await require_caller(guard, protected, context, for_jobs=for_jobs)
    try:
        with interrupted_if_revoked(guard, caller):
            yield caller
    except MesosPyError as error:
        await rpc.abort(context, error)


class OperatorRouter(operator_pb2_grpc.OperatorServiceServicer):
    """A servicer that forwards to the current term, or answers local calls on a standby."""

    def __init__(
        self,
        leader_state: LeaderState,
        flags: Mapping[str, str],
        metrics: Callable[[], list[pb.Metric]],
        uploads: UploadService,
        guard: Guard | None = None,
        relay: RelayService | None = None,
    ) -> None:
        self._uploads = uploads
        self._relay = relay
        self._guard = guard or Guard()
        self._leader_state = leader_state
        self._flags = flags
        self._metrics = metrics

    async def Execute(self, request: op.Call, context: Context) -> op.Response:
        caller = await require_caller(self._guard, Realm.OPERATOR, context)
        operator = self._leader_state.operator
        if operator is not None:
            return await operator.Execute(request, context, caller)
        try:
            answer = _LOCAL.get(request.type)
            if answer is None:
                raise self._leader_state.refusal()
            authorize(caller, request)
        except MesosPyError as error:
            await rpc.abort(context, error)
        return answer(self)

    async def ReadLog(
        self, request: agent_pb2.ReadLogRequest, context: Context
    ) -> AsyncIterator[agent_pb2.LogChunk]:
        async with self._leading(context) as (operator, caller):
            async for chunk in operator.ReadLog(request, context, caller):
                yield chunk

    async def ReadOutput(
        self, request: agent_pb2.OutputRequest, context: Context
    ) -> agent_pb2.OutputResponse:
        async with self._leading(context) as (operator, caller):
            return await operator.ReadOutput(request, context, caller)

    async def RemoveSandbox(
        self, request: agent_pb2.ReadLogRequest, context: Context
    ) -> agent_pb2.Removed:
        async with self._leading(context, Realm.FRAMEWORKS) as (operator, caller):
            return await operator.sandboxes.remove(request, caller)

    async def GetOutputs(
        self, request: agent_pb2.OutputsRequest, context: Context
    ) -> AsyncIterator[agent_pb2.OutputsReply]:
        async with self._leading(context, Realm.AGENTS) as (operator, caller):
            async for reply in outputs.serve(operator.cluster, operator.sandboxes, request, caller):
                yield reply

    async def WriteInput(
        self, request: transfer_pb2.InputRequest, context: Context
    ) -> transfer_pb2.InputResponse:
        async with self._leading(context, Realm.FRAMEWORKS) as (operator, caller):
            return await operator.sandboxes.write_input(request, caller)

    async def PutUpload(
        self, request: transfer_pb2.PutUploadRequest, context: Context
    ) -> transfer_pb2.PutUploadResponse:
        async with serving(self._guard, context, Realm.FRAMEWORKS) as caller:
            # Standbys accept durable uploads too, so that a job's files survive a failover right
            # after submission.
            if self._leader_state.operator is None and not request.durable:
                raise self._leader_state.refusal()
            return await self._uploads.put(request, caller)

    async def GetUpload(
        self, request: transfer_pb2.GetUploadRequest, context: Context
    ) -> AsyncIterator[transfer_pb2.UploadChunk]:
        async with (
            self._leading(context, Realm.AGENTS) as (_, caller),
            contextlib.aclosing(self._uploads.get(request, caller)) as chunks,
        ):
            async for chunk in chunks:
                yield chunk

    async def ReadUpload(
        self, request: transfer_pb2.GetUploadRequest, context: Context
    ) -> transfer_pb2.UploadChunk:
        async with self._leading(context, Realm.FRAMEWORKS) as (_, caller):
            return await self._uploads.read_chunk(request, caller)

    async def CallJobs(self, request: jobs_pb2.Request, context: Context) -> jobs_pb2.Response:
        realm = realm_for(self._guard, request.method)
        async with serving(self._guard, context, realm, for_jobs=True) as caller:
            if (jobs := self._leader_state.jobs) is None:
                raise self._leader_state.refusal()
            return await jobs.forward(caller, request)

    async def OpenRelay(
        self, request: transfer_pb2.RelayRequest, context: Context
    ) -> transfer_pb2.RelayTicket:
        async with self._leading(context, Realm.FRAMEWORKS) as (operator, caller):
            if self._relay is None:
                raise Conflict("the relay is off; see the master's --front and --relay-streams")
            return self._relay.issue(operator.cluster, request, caller)

    @contextlib.asynccontextmanager
    async def _leading(
        self, context: Context, realm: Realm = Realm.OPERATOR
    ) -> AsyncIterator[tuple[OperatorService, Caller]]:
        """Authenticate a call that only the leader can serve. Raises NotLeader on a standby."""
        async with serving(self._guard, context, realm) as caller:
            if (operator := self._leader_state.operator) is None:
                raise self._leader_state.refusal()
            yield operator, caller

    # --- Calls that a standby answers ------------------------------------------------------------

    def get_health(self) -> op.Response:
        return health_response()

    def get_version(self) -> op.Response:
        return version_response()

    def get_flags(self) -> op.Response:
        return flags_response(self._flags)

    def get_metrics(self) -> op.Response:
        metrics = op.Response.GetMetrics(metrics=self._metrics())
        return op.Response(type=op.Response.GET_METRICS, get_metrics=metrics)

    def get_master(self) -> op.Response:
        answer = op.Response.GetMaster(leading=False)
        leader = self._leader_state.detected
        if leader is not None:
            http = getattr(leader, "http", None) or leader
            answer.master_info.address.hostname = http.host
            answer.master_info.address.port = http.port
            answer.master_info.grpc_port = leader.port
        return op.Response(type=op.Response.GET_MASTER, get_master=answer)


_LOCAL: Final[dict[int, Callable[[OperatorRouter], op.Response]]] = {
    op.Call.GET_HEALTH: OperatorRouter.get_health,
    op.Call.GET_VERSION: OperatorRouter.get_version,
    op.Call.GET_FLAGS: OperatorRouter.get_flags,
    op.Call.GET_METRICS: OperatorRouter.get_metrics,
    op.Call.GET_MASTER: OperatorRouter.get_master,
}


class GrpcServer:
    """The gRPC server: the built-in HTTP/2 server, or grpc.aio for `--front grpc`."""

    def __init__(self, kind: str, guard: Guard) -> None:
        raise_open_file_limit()
        self._guard = guard
        self.server: Any
        self.fair_queue = FairQueue()
        self.health = health.Health(
            agent_pb2.DESCRIPTOR.services_by_name["AgentService"],
            op.DESCRIPTOR.services_by_name["OperatorService"],
            scheduler_pb2.DESCRIPTOR.services_by_name["SchedulerService"],
        )
        self._builtin: Any = None
        if kind == "lean":
            # Imported lazily, because `--front grpc` does not need it.
            from master.api.http2.server import Http2Server

            self.server = self._builtin = Http2Server(self.fair_queue, guard)
        else:
            identify = partial(guard.grpc_caller, Realm.OPERATOR)
            by_method = {job_credentials.GRPC_METHOD: partial(identify, for_jobs=True)}
            self.server = rpc.new_server(LoginFirst(identify, by_method))

    def bind(self, ip: str, port: int) -> int:
        """Bind the server and return its port. Raises like `rpc.bind`."""
        if self._builtin is not None:
            return int(self._builtin.bind(ip, port))
        return bind_guarded(self.server, ip, port, self._guard)

    def serve(self, leader_state: LeaderState, operator: OperatorRouter) -> None:
        """Register all services. Call before starting the server."""
        if self._builtin is not None:
            self._builtin.add_streams(lambda: leader_state.streams, leader_state.wait_for_streams)
            self._builtin.add_public_handlers(health.SERVICE, self.health.handlers())
        else:
            self.health.add_to(self.server, self._guard)
            add_streams(self.server, leader_state.wait_for_streams, self._guard)
        operator_pb2_grpc.add_OperatorServiceServicer_to_server(operator, self.server)
