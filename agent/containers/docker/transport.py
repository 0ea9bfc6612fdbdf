"""A Docker SDK transport that reuses one connection per client.

The stock transport pools connections by full URL, so it rarely reuses them, and it leaves the
socket of a failed connect to the garbage collector.
"""

from __future__ import annotations

import contextlib
import socket
from typing import Any
from weakref import WeakSet

import docker
from docker.transport import unixconn

_BASE = "http+docker://localhost"


class _Connection(unixconn.UnixHTTPConnection):
    def connect(self) -> None:
        sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        try:
            sock.settimeout(self.timeout)
            sock.connect(self.unix_socket)
        except BaseException:
            sock.close()
            raise
        self.sock = sock


class _Pool(unixconn.UnixHTTPConnectionPool):
    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self.made: WeakSet[_Connection] = WeakSet()

    def _new_conn(self) -> Any:
        timeout: Any = self.timeout
        connection = _Connection(self.base_url, self.socket_path, timeout)
        self.made.add(connection)
        return connection


class _Adapter(unixconn.UnixHTTPAdapter):
    @property
    def connections(self) -> WeakSet[_Connection]:
        pool: _Pool | None = self.pools.get(_BASE)
        return pool.made if pool is not None else WeakSet()

    def get_connection(self, url: Any, proxies: Any = None) -> Any:
        with self.pools.lock:
            pool = self.pools.get(_BASE)
            if pool is None:
                pool = _Pool(_BASE, self.socket_path, self.timeout, maxsize=1)
                self.pools[_BASE] = pool
            return pool


def new_client(path: str, version: str, timeout_s: float) -> docker.APIClient:
    """Create a single-threaded SDK client for the Unix socket at `path`."""
    # The SDK annotates the timeout as int, but accepts a float.
    timeout: Any = timeout_s
    client = docker.APIClient(f"unix://{path}", version=version, timeout=timeout)
    client.mount("http+docker://", _Adapter(f"http+unix://{path}", timeout=timeout))
    return client


def abort_requests(client: docker.APIClient) -> None:
    """Shut down a client's sockets, to unblock a thread that is waiting on a hung dockerd."""
    adapter = client.get_adapter(_BASE)
    assert isinstance(adapter, _Adapter)
    for connection in list(adapter.connections):
        sock = connection.sock
        if sock is not None:
            with contextlib.suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)
