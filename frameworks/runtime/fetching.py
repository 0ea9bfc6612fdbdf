"""HTTP range fetches of map outputs from agents' file servers.

Uses http.client instead of aiohttp because callers are blocking threads that fetch one range at a
time. An event loop would only add a handoff per block.
"""

from __future__ import annotations

import contextlib
import http.client
import socket
import ssl
from collections.abc import Generator, Iterator
from enum import Enum, auto
from typing import Final
from urllib.parse import urlsplit

from frameworks.runtime.sandbox_access import SandboxAccess
from mesos_py.errors import MesosPyError
from mesos_py.http import blocking

_READ: Final = 1 << 18
_OK: Final = 200
_PART: Final = 206
# Statuses that mean the data is missing. 416 indicates a truncated file, and 401 a sandbox that
# was removed along with its list of readers.
_GONE: Final = (400, 401, 403, 404, 410, 416)

# A scheme and a host with its port.
_Origin = tuple[str, str]


class FetchFault(Enum):
    """The cause of a failed fetch."""

    HOST = auto()  # the connection failed
    OUTPUT = auto()  # the data is wrong
    GONE = auto()  # the host does not have the file


class FetchError(MesosPyError):
    """A byte range could not be fetched. `blame` classifies the cause."""

    code = "fetch-failed"

    def __init__(self, url: str, reason: str, blame: FetchFault) -> None:
        super().__init__(f"{url}: {reason}", url=url, reason=reason)
        self.blame = blame


class Fetcher:
    """An HTTP client with one persistent connection per server.

    One thread uses it and finally calls `end`. Another thread may call `close` to abort a transfer.
    """

    def __init__(self, timeout_s: float, access: SandboxAccess | None = None) -> None:
        """Create a client with `timeout_s` as its connect and read timeout."""
        self._timeout_s = timeout_s
        self._access = access or SandboxAccess()
        self._connections: dict[_Origin, blocking.Connection] = {}
        self._sockets: dict[_Origin, socket.socket] = {}
        self._closed = False

    def fetch(self, file: str, first: int, remaining: int) -> Generator[bytes]:
        """Yield `remaining` bytes (at least one) of the URL `file`, starting at offset `first`.

        Raises FetchError, possibly after yielding data. The caller must verify the content.
        """
        url = urlsplit(file)
        if url.scheme not in ("http", "https") or not url.netloc:
            raise FetchError(file, "is not an http URL", FetchFault.GONE)
        origin = url.scheme, url.netloc
        complete = False
        try:
            response = self._request(origin, url.path, first, first + remaining - 1)
            if response.status not in (_OK, _PART):
                blame = FetchFault.GONE if response.status in _GONE else FetchFault.HOST
                body = response.read(200).decode("utf-8", "replace").strip()
                raise FetchError(file, f"{response.status} {response.reason} {body}", blame)
            if response.status == _OK:
                for _ in _read(response, first):
                    pass
            elif not response.getheader("Content-Range", "").startswith(f"bytes {first}-"):
                raise FetchError(file, "the server returned the wrong range", FetchFault.OUTPUT)
            for block in _read(response, remaining):
                remaining -= len(block)
                yield block
            complete = not remaining and response.isclosed()
            if remaining:
                raise FetchError(
                    file, f"connection closed {remaining} bytes before its end", FetchFault.HOST
                )
        except blocking.FAILURES as error:
            raise FetchError(file, blocking.describe(error), FetchFault.HOST) from None
        finally:
            if not complete:
                self._drop(origin)

    def _request(self, host: _Origin, path: str, first: int, last: int) -> http.client.HTTPResponse:
        reused = host in self._connections
        connection = self._connections.get(host)
        if self._closed:
            raise ConnectionAbortedError("closed")
        if connection is None:
            connection = self._connect(*host)
            self._connections[host] = connection
            self._sockets[host] = connection.sock
        try:
            headers = {"Range": f"bytes={first}-{last}", **self._access.headers()}
            connection.request("GET", path, headers=headers)
            return connection.getresponse()
        except ConnectionError, ssl.SSLError, http.client.HTTPException:
            self._drop(host)
            if not reused:
                raise
            # The server closed the idle connection; retry on a new one.
            return self._request(host, path, first, last)

    def _connect(self, scheme: str, host: str) -> blocking.Connection:
        context = self._access.ssl_context() if scheme == "https" else None
        connection = blocking.connection_to(host, self._timeout_s, context)
        try:
            connection.connect()
        except BaseException:
            connection.close()
            raise
        return connection

    def _drop(self, host: _Origin) -> None:
        if connection := self._connections.pop(host, None):
            connection.close()
        self._sockets.pop(host, None)

    def end(self) -> None:
        for host in list(self._connections):
            self._drop(host)

    def close(self) -> None:
        self._closed = True
        for each in list(self._sockets.values()):
            # Unlike close, shutdown wakes a blocked reader. The method of SSLSocket would make
            # that reader return undecrypted bytes.
            with contextlib.suppress(OSError):
                socket.socket.shutdown(each, socket.SHUT_RDWR)


def _read(response: http.client.HTTPResponse, size: int) -> Iterator[bytes]:
    while size and (block := response.read(min(size, _READ))):
        size -= len(block)
        yield block
