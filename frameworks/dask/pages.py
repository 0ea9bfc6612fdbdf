"""Keep the other accounts of this host out of Dask's HTTP pages, which have no login."""

from __future__ import annotations

from typing import Any

from tornado.httpserver import HTTPServer
from tornado.iostream import IOStream

from mesos_py.base.address import is_loopback
from mesos_py.security import own_account


def keep_to_own_account(server: HTTPServer) -> None:
    """Make a server close each loopback connection that is not from this account or root."""
    handle = server.handle_stream

    def handle_own(stream: IOStream, address: tuple[Any, ...]) -> None:
        local = stream.socket.getsockname()
        if is_loopback(local[0]) and not own_account.is_own(address, local):
            stream.close()
        else:
            handle(stream, address)

    server.handle_stream = handle_own  # type: ignore[method-assign]
