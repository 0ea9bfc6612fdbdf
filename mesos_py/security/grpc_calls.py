"""Authenticate the calls that a gRPC server handles."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Iterator
from typing import Any, TypeAlias

import grpc.aio

from mesos_py.errors import Refused, Unauthenticated
from mesos_py.security.caller import Caller
from mesos_py.security.guard import Guard, Realm
from mesos_py.transport import rpc

Context: TypeAlias = grpc.aio.ServicerContext[Any, Any]


async def require_caller(guard: Guard, realm: Realm, context: Context) -> Caller:
    """Identify the peer of a call, or fail the call with UNAUTHENTICATED."""
    try:
        return guard.grpc_caller(realm, context)
    except Unauthenticated as error:
        await rpc.abort(context, error)


@contextlib.contextmanager
def interrupted_if_revoked(guard: Guard, caller: Caller) -> Iterator[None]:
    """Raise Unauthenticated in the block if the caller's login is revoked or expires.

    Cancelling a handler is not enough: grpcio then sends no status, and the peer keeps waiting.
    """
    task = asyncio.current_task()
    assert task is not None
    reasons: list[Refused] = []

    def interrupt(error: Refused) -> None:
        reasons.append(error)
        task.cancel()

    untrack = guard.track(caller, interrupt)
    try:
        yield
    except asyncio.CancelledError:
        if not reasons:
            raise
        task.uncancel()
        raise reasons[0] from None
    finally:
        untrack()


@contextlib.asynccontextmanager
async def until_revoked(guard: Guard, caller: Caller, context: Context) -> AsyncIterator[None]:
    """Fail the call with UNAUTHENTICATED if the caller's login ends during the block."""
    try:
        with interrupted_if_revoked(guard, caller):
            yield
    except Unauthenticated as error:
        await rpc.abort(context, error)
