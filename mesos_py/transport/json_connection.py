"""The HTTP/1.1 connection over which a client sends JSON calls to a master."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import select
import socket
import threading
import time
from typing import TYPE_CHECKING, Final

from mesos_py.base.address import Address
from mesos_py.base.dialing import dial
from mesos_py.errors import InternalError, InvalidValue, MasterTimedOut, MasterUnreachable
from mesos_py.security import own_account
from mesos_py.transport import json_calls
from mesos_py.transport.wire_errors import decode_error

if TYPE_CHECKING:
    from mesos_py.security.identity import Identity
    from mesos_py.security.tls.contexts import Tls

# A NAT gateway may silently drop a connection that is idle for long.
_MAX_IDLE_S: Final = 10.0


class NotServed(Exception):
    """The call must be made over gRPC, which either succeeds or explains what is wrong."""

    def __init__(self, address: Address) -> None:
        super().__init__(address)
        self.address = address


class JsonConnection:
    """A connection that stays open between calls to the same master."""

    def __init__(self, identity: Identity) -> None:
        self._identity = identity
        self._socket: socket.socket | None = None
        # The master and the certificates of the last call that got a reply.
        self._served: tuple[Address, Tls | None] | None = None
        self._used_s = 0.0
        self._pid, self._busy = os.getpid(), threading.Lock()

    def close(self) -> None:
        """Close the connection. The next call opens a new one."""
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    # Like a gRPC channel, the connection closes quietly if a program forgets its client.
    __del__ = close

    def post(
        self, address: Address, path: str, content: object, timeout_s: float
    ) -> tuple[int, str, bytes]:
        """Send a call, and return the status, the kind and the body of the reply.

        Raises NotServed, MasterUnreachable, or the MesosPyError that the master reports.
        """
        if self._pid != os.getpid() or not self._busy.acquire(blocking=False):
            # A forked child, a thread or a signal handler must not read another caller's reply.
            with contextlib.closing(JsonConnection(self._identity)) as own:
                return own.post(address, path, content, timeout_s)
        try:
            return self._post(address, path, content, timeout_s)
        finally:
            self._busy.release()

    def _post(
        self, address: Address, path: str, content: object, timeout_s: float
    ) -> tuple[int, str, bytes]:
        tls, peer = self._identity.tls(), str(address)
        end_s = time.monotonic() + timeout_s
        is_reused = self._served == (address, tls) and self._is_usable()
        # Forget the connection until the reply is complete, in case the call is interrupted.
        self._served = None
        try:
            if not is_reused:
                self._open(address, tls, end_s)
            status, kind, body = self._exchange(address, path, json.dumps(content).encode(), end_s)
        except (OSError, InvalidValue, UnicodeError, http.client.HTTPException) as error:
            self.close()
            reason = getattr(error, "strerror", None) or "Socket closed"
            if isinstance(error, TimeoutError):
                raise MasterTimedOut(f"{peer} did not respond in time", address=peer) from error
            if is_reused or isinstance(
                error, ConnectionRefusedError | own_account.UntrustedListener
            ):
                raise MasterUnreachable(f"cannot reach {peer}: {reason}", address=peer) from error
            raise NotServed(address) from error
        if not kind:
            self.close()
            raise NotServed(address)
        self._served, self._used_s = (address, tls), time.monotonic()
        if kind == json_calls.ERROR:
            message = json.loads(body)["message"]
            raise decode_error(body, message) or InternalError(
                f"{peer} failed: {message}", address=peer
            )
        return status, kind, body

    def _is_usable(self) -> bool:
        if self._socket is None or time.monotonic() - self._used_s > _MAX_IDLE_S:
            return False
        # Between calls, the socket is readable only if the master has closed the connection.
        if not hasattr(select, "poll"):  # Windows
            return not select.select([self._socket], [], [], 0)[0]
        poller = select.poll()
        poller.register(self._socket, select.POLLIN)
        return not poller.poll(0)

    def _open(self, address: Address, tls: Tls | None, end_s: float) -> None:
        self.close()
        self._socket = _connect(address, end_s)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls is None:
            own_account.check_connection(self._socket)
        else:
            self._socket.settimeout(_left_s(end_s))
            secure = tls.json_context.wrap_socket(
                self._socket, server_hostname=address.host.encode()
            )
            self._socket = secure
            if secure.selected_alpn_protocol() != json_calls.PROTOCOL:
                raise http.client.UnknownProtocol(json_calls.PROTOCOL)

    def _exchange(
        self, address: Address, path: str, body: bytes, end_s: float
    ) -> tuple[int, str, bytes]:
        assert self._socket is not None
        connection = http.client.HTTPConnection(address.host, address.port)
        connection.sock = opened = self._socket
        opened.settimeout(_left_s(end_s))
        connection.request("POST", path, body, self._identity.headers())
        opened.settimeout(_left_s(end_s))
        with connection.getresponse() as response:
            if response.will_close:
                self._socket = None
            parts = []
            while response.length:
                opened.settimeout(_left_s(end_s))
                parts.append(response.read1())
                if not parts[-1]:
                    raise http.client.IncompleteRead(b"")
            return response.status, response.getheader(json_calls.KIND_HEADER, ""), b"".join(parts)


def _connect(address: Address, end_s: float) -> socket.socket:
    """Connect to the first of a host's IP addresses that accepts. Raises OSError."""
    # A host name is ASCII. Passing it as bytes avoids loading the IDNA codec.
    # As in gRPC, localhost means both loopback addresses, whatever /etc/hosts says.
    host = None if address.host == "localhost" else address.host.encode()
    return dial(host, address.port, _left_s(end_s))


def _left_s(end_s: float) -> float:
    if (left_s := end_s - time.monotonic()) <= 0:
        raise TimeoutError
    return left_s
