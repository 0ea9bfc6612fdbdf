"""A gRPC channel without TLS that checks the owner of the server's port before each call.

gRPC reconnects by itself when a call finds the connection closed, so one check would not last.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final, NoReturn, Self

import grpc
import grpc.aio

_METHOD_KINDS: Final = ("unary_unary", "unary_stream", "stream_unary", "stream_stream")


class _FailedStream:
    """A streaming call that was never made. As in gRPC, its error appears when it is used."""

    def __init__(self, error: grpc.RpcError) -> None:
        self._error = error

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> NoReturn:
        raise self._error

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> NoReturn:
        raise self._error

    async def write(self, _: object) -> NoReturn:
        raise self._error

    async def done_writing(self) -> None:
        """Do nothing, as gRPC does for a call that has ended."""

    def add_done_callback(self, _: object) -> None:
        """Do nothing, because there is no status from a peer to wait for."""

    def cancel(self) -> bool:
        return False


class CheckedChannel:
    """Wraps a blocking or asyncio channel. If `check` raises OSError, a call is UNAVAILABLE."""

    def __init__(self, channel: Any, check: Callable[[], None]) -> None:
        self._wrapped = channel
        self._check = check

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._wrapped, name)
        if name not in _METHOD_KINDS:
            return found
        return lambda *args, **options: partial(self._call, name, found(*args, **options))

    def get_state(self, try_to_connect: bool = False) -> Any:
        try:
            if try_to_connect:
                self._check()
        except OSError:
            try_to_connect = False
        return self._wrapped.get_state(try_to_connect)

    def _call(self, kind: str, method: Callable[..., Any], *args: Any, **options: Any) -> Any:
        try:
            self._check()
        except OSError as error:
            code, nothing = grpc.StatusCode.UNAVAILABLE, grpc.aio.Metadata()
            failure = grpc.aio.AioRpcError(code, nothing, nothing, error.strerror)
            if kind.endswith("_stream"):
                return _FailedStream(failure)
            raise failure from None
        return method(*args, **options)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._wrapped.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._wrapped.close()
