"""Identify callers: operators, the master, and executors with their tokens."""

from __future__ import annotations

import contextlib
import hmac
import time
from collections.abc import Iterator
from typing import Any, Final

import grpc.aio
from aiohttp import web

from agent.api.access.executors import ExecutorAuth
from agent.core.state.records import Executor
from mesos_py.base.address import readable_peer
from mesos_py.http import access
from mesos_py.http.access import Access
from mesos_py.http.stream import cutter
from mesos_py.security import read_tickets
from mesos_py.security.caller import Caller, Login, Policy
from mesos_py.security.grpc_calls import interrupted_if_revoked
from mesos_py.security.guard import Guard, Realm, grpc_authorization
from mesos_py.v1.agent_pb2 import ReadLogRequest

Context = grpc.aio.ServicerContext[Any, Any]

_MASTER: Final = Login("master", "access-token")


class MasterCaller(Caller):
    """The master, which has already applied its ACLs to the client that it calls for."""

    __slots__ = ()

    def __init__(self, policy: Policy, peer: str) -> None:
        super().__init__(Policy(audit=policy.audit), _MASTER, peer)


class ExecutorCaller(Caller):
    """An executor. It may manage the containers nested in its own, whatever the ACLs say."""

    __slots__ = ("executor",)

    def __init__(self, policy: Policy, executor: Executor, peer: str) -> None:
        super().__init__(policy, Login("/".join(executor.key), "executor-token"), peer)
        self.executor = executor


class Logins:
    """The credentials that the agent accepts. `Logins()` requires none."""

    def __init__(
        self,
        guard: Guard | None = None,
        executors: ExecutorAuth | None = None,
        master_token: str = "",
    ) -> None:
        self.guard = guard or Guard()
        self.executors = executors or ExecutorAuth(self.guard)
        self.master_token = master_token

    @contextlib.contextmanager
    def http(self, request: web.Request, needed: Access) -> Iterator[Caller]:
        """Authorize an HTTP request, and yield its caller.

        Use this for routes that also accept credentials that `Guard` does not know. The connection
        is closed if the caller loses its permissions. Raises the same errors as `access.admit`.
        """
        caller = access.admit(self.guard, request, needed)
        untrack = self.guard.track(caller, lambda _: cutter(request)(), caller.recheck)
        try:
            yield caller
        finally:
            untrack()

    @contextlib.contextmanager
    def http_operator(self, request: web.Request) -> Iterator[Caller]:
        """Like `http`, for the operator API, which executors may also call."""
        executor = self.executors.bearer(bearer_token(request.headers.get("Authorization")))
        if executor is not None:
            yield ExecutorCaller(self.guard.policy, executor, request.remote or "")
            return
        with self.http(request, access.OPERATOR) as caller:
            yield caller

    @contextlib.contextmanager
    def grpc(self, context: Context) -> Iterator[Caller]:
        """Yield the caller of a gRPC call, and interrupt the call if its access is revoked.

        Raises Unauthenticated, or Forbidden when a permission is withdrawn.
        """
        caller, peer = self.identify(context)
        with interrupted_if_revoked(self.guard, peer):
            yield caller

    def for_read(self, caller: Caller, context: Context, request: ReadLogRequest) -> Caller:
        """Return the master in place of a caller that has the master's ticket for this request."""
        ticket = dict(tuple(context.invocation_metadata() or ())).get(read_tickets.KEY)
        if ticket and read_tickets.is_valid(str(ticket), self.master_token, request, time.time()):
            return MasterCaller(self.guard.policy, caller.peer)
        return caller

    def identify(self, context: Context) -> tuple[Caller, Caller]:
        """Return (caller, peer) for a gRPC call. Raises Unauthenticated.

        `peer` is the result of ordinary authentication by `Guard`. If the call carries the bearer
        token of the master or of an executor, `caller` is the token's owner. Otherwise it is
        `peer`.
        """
        token, policy = bearer_token(grpc_authorization(context)), self.guard.policy
        caller: Caller | None = None
        if token and hmac.compare_digest(token.encode(), self.master_token.encode()):
            caller = MasterCaller(policy, readable_peer(context.peer()))
        elif (executor := self.executors.bearer(token)) is not None:
            caller = ExecutorCaller(policy, executor, readable_peer(context.peer()))
        # A token does not make up for a revoked certificate.
        peer = self.guard.grpc_caller(Realm.OPERATOR if caller is None else None, context)
        return caller or peer, peer


def bearer_token(header: str | None) -> str:
    """Return the token of an Authorization value, or "" if it has none."""
    scheme, _, token = (header or "").strip().partition(" ")
    return token.strip() if scheme.lower() == "bearer" and token.isascii() else ""
