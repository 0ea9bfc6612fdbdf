"""OperatorService, which executes the calls of operators and the CLI."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping
from typing import Any

import grpc
import grpc.aio

from master.api.operator.agent_client import UsageRelay
from master.api.operator.calendar import CalendarCalls
from master.api.operator.call_table import spec_of, unsupported
from master.api.operator.change_checks import ChangeChecks
from master.api.operator.changes import Changes
from master.api.operator.durable_changes import DurableChanges
from master.api.operator.events import EventPublisher
from master.api.operator.identity import IdentityCalls
from master.api.operator.log_proxy import LogRelay
from master.api.operator.maintenance import MaintenanceCalls
from master.api.operator.master_info import MasterCalls, TermInfo
from master.api.operator.plans import PlanCalls
from master.api.operator.queries import Queries
from master.api.operator.queue import QueueCalls
from master.api.operator.roles import RoleCalls
from master.api.operator.sandboxes import SandboxCalls
from master.api.operator.security_policy import SecurityPolicyCalls
from master.api.operator.snapshots import PendingResponse, Snapshots
from master.api.runtime.shell import Shell
from master.core.state.cluster import Cluster
from master.history.reader import HistoryReader
from mesos_py.base.clock import Now
from mesos_py.errors import Conflict, MesosPyError
from mesos_py.security.caller import UNRESTRICTED, Caller
from mesos_py.telemetry import logs
from mesos_py.transport import rpc
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import operator_pb2 as op

log = logs.get("master.operator")

type Context = grpc.aio.ServicerContext[Any, Any]


class OperatorService:
    """The operator API of one leader term.

    It looks up each call in `call_table`, checks the permission and the leader lease, runs the
    handler and writes the audit record.
    """

    def __init__(
        self,
        shell: Shell,
        relay: LogRelay,
        usage: UsageRelay,
        flags: Mapping[str, str],
        term_info: TermInfo,
        history: HistoryReader | None = None,
    ) -> None:
        self._shell = shell
        self.history = history or HistoryReader()
        self.master = MasterCalls(shell, flags, term_info)
        self.queries = Queries(shell, usage, self.history)
        self.sandboxes = SandboxCalls(shell, relay, self.history)
        self.queue = QueueCalls(shell)
        self.changes = Changes(shell)
        self.change_checks = ChangeChecks(shell, self.changes)
        self._durable = DurableChanges(shell)
        self.maintenance = MaintenanceCalls(shell, self._durable)
        self.calendar = CalendarCalls(shell, self._durable)
        self.identity = IdentityCalls(shell, self._durable)
        self.roles = RoleCalls(shell, self._durable)
        self.plans = PlanCalls(shell, self._durable)
        self.security_policy = SecurityPolicyCalls(shell, self._durable)
        self.events = EventPublisher(lambda: self.cluster)
        self.snapshots = Snapshots(lambda: self.cluster, now_s=lambda: shell.now().monotonic_s)

    @property
    def cluster(self) -> Cluster:
        """The cluster state of this term."""
        return self._shell.core.cluster

    def now(self) -> Now:
        """Return the time as the core sees it."""
        return self._shell.now()

    async def wait_for_lease(self) -> bool:
        """Wait until the leader lease is valid. Return False if leadership has ended."""
        return await self._shell.lease.wait()

    async def answer(
        self,
        call: op.Call,
        caller: Caller = UNRESTRICTED,
        precondition: Callable[[], None] | None = None,
    ) -> op.Response:
        """Execute a call from any transport and return its response.

        `precondition` may raise to reject a change. It runs in the same event loop step as the
        handler, so the state cannot change in between.

        Raises MesosPyError, without changing state, if the call is rejected.
        """
        try:
            spec = spec_of(call)
            if spec.handler is None:
                raise unsupported(call)
            spec.requires(caller, call)
            if spec.mutates:
                await self._durable.confirm_lease()
                if self.cluster.identity.is_suspect and not spec.while_suspect:
                    raise Conflict(self.cluster.identity.warning)
                if precondition is not None:
                    precondition()
            response = spec.handler(self, call, caller)
            if spec.mutates or spec.audited:
                return await _audited(response, call, caller)
            return response if isinstance(response, op.Response) else await response
        finally:
            self._shell.rearm()

    async def Execute(
        self, request: op.Call, context: Context, caller: Caller = UNRESTRICTED
    ) -> op.Response:
        try:
            response = await self.answer(request, caller)
            if (info := self.cluster.info).HasField("master_list"):
                response.master_list.CopyFrom(info.master_list)
            return response
        except MesosPyError as error:
            await rpc.abort(context, error)
        except Exception as error:
            log.exception("operator call failed", call=request.type)
            await rpc.abort(context, error)

    async def ReadLog(
        self, request: agent_pb2.ReadLogRequest, context: Context, caller: Caller = UNRESTRICTED
    ) -> AsyncIterator[agent_pb2.LogChunk]:
        try:
            async for chunk in self.sandboxes.read_log(request, caller):
                yield chunk
        except MesosPyError as error:
            await rpc.abort(context, error)

    async def ReadOutput(
        self, request: agent_pb2.OutputRequest, context: Context, caller: Caller = UNRESTRICTED
    ) -> agent_pb2.OutputResponse:
        try:
            return await self.sandboxes.read_output(request, caller)
        except MesosPyError as error:
            await rpc.abort(context, error)

    def end(self) -> None:
        """Fail pending calls and close event streams at the end of the term. Idempotent."""
        self._durable.end()
        self.security_policy.end()
        self.master.end()
        self.events.end()


async def _audited(
    response: op.Response | PendingResponse, call: op.Call, caller: Caller
) -> op.Response:
    """Wait for a change and record it."""
    try:
        result = response if isinstance(response, op.Response) else await response
    except asyncio.CancelledError:
        # The client has left, but the registry write goes on.
        _audit(caller, call)
        raise
    _audit(caller, call)
    return result


def _audit(caller: Caller, call: op.Call) -> None:
    if caller.policy.audit is not None:
        caller.record(op.Call.Type.Name(call.type).lower(), request=spec_of(call).audit_as(call))
