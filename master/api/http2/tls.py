"""TLS for the built-in HTTP/2 server.

asyncio's TLS transport keeps a 256 KB buffer per connection, allocates another for each read, and
ends each read with an exception. With one small message per read, that costs more than the cipher.
"""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from collections.abc import Iterable
from typing import Any, Final, cast

from master.api.http2.connection import peer_of
from master.api.http2.handshakes import Handshakes
from mesos_py.security.tls import tls_errors
from mesos_py.security.tls.listener import HANDSHAKE_TIMEOUT_S
from mesos_py.telemetry import logs

log = logs.get("master.front")

_RECORD_BYTES: Final = 16 * 1024
# A MemoryBIO never shrinks, so large reads and writes pass through it in pieces of this size.
_CHUNK_BYTES: Final = _RECORD_BYTES


class TlsLayer(asyncio.Protocol):
    """A TLS layer that acts as the protocol of a TCP connection and the transport of `inner`.

    The class does not subclass `asyncio.Transport`, because that base class has a slot that would
    overlap this class's fields when compiled with mypyc.
    """

    __slots__ = (
        "_early",
        "_established",
        "_handshakes",
        "_incoming",
        "_inner",
        "_outgoing",
        "_queued",
        "_replied",
        "_step_error",
        "_tcp",
        "_tls",
    )

    def __init__(
        self, context: ssl.SSLContext, inner: asyncio.Protocol, handshakes: Handshakes
    ) -> None:
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=True)
        self._inner = inner
        self._handshakes = handshakes
        # `_queued` is set while a handshake step is queued or running. `_replied` is set once the
        # ServerHello has been sent.
        self._established = self._queued = self._replied = False
        # Input for the next handshake step. A running step may be in another thread, so nothing
        # else may touch `_tls` or its buffers until the step has finished.
        self._early = bytearray()
        self._step_error: Exception | None = None
        self._tcp: asyncio.Transport

    # --- Protocol of the TCP connection ----------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # uvloop's transports do not inherit from asyncio's.
        self._tcp = cast(asyncio.Transport, transport)
        self._start_timeout()

    def connection_lost(self, exc: Exception | None) -> None:
        self._handshakes.remove(self)
        if self._established:
            self._inner.connection_lost(exc)

    def data_received(self, data: bytes) -> None:
        incoming = self._incoming
        if not self._established:
            self._early += data
            self._schedule_handshake()
            return
        if len(data) > _CHUNK_BYTES:
            self._read_all(data)
            return
        incoming.write(data)
        try:
            plain = self._tls.read(_RECORD_BYTES)
        except ssl.SSLError as error:
            self._read_failed(error)
            return
        if not plain:
            self._tcp.close()
        elif incoming.pending:
            self._read_all(b"", plain)
        else:
            self._inner.data_received(plain)

    def _read_all(self, data: bytes, first: bytes = b"") -> None:
        """Decrypt buffered input and `data`, and deliver the result after `first`."""
        records, incoming, at = [first], self._incoming, 0
        failure: ssl.SSLError | None = None
        while failure is None and (incoming.pending or at < len(data)):
            if not incoming.pending:
                at += incoming.write(data[at : at + _CHUNK_BYTES])
            try:
                records.append(self._tls.read(_RECORD_BYTES))
            except ssl.SSLWantReadError:
                continue
            except ssl.SSLError as error:
                failure = error
            else:
                if not records[-1]:
                    failure = ssl.SSLZeroReturnError()
        if plain := b"".join(records):
            self._inner.data_received(plain)
        if failure is not None:
            self._read_failed(failure)

    def _read_failed(self, error: ssl.SSLError) -> None:
        self._flush()
        # Otherwise the rest of a record is still to come.
        if not isinstance(error, ssl.SSLWantReadError):
            self._tcp.close()

    def pause_writing(self) -> None:
        self._inner.pause_writing()

    def resume_writing(self) -> None:
        self._inner.resume_writing()

    # --- Handshake -------------------------------------------------------------------------------

    def _start_timeout(self) -> None:
        loop = asyncio.get_running_loop()
        self._handshakes.timeouts[self] = loop.call_later(HANDSHAKE_TIMEOUT_S, self._timed_out)

    def _timed_out(self) -> None:
        if self._queued:
            self._start_timeout()  # The client is waiting for the server.
        else:
            self._tcp.abort()

    def _schedule_handshake(self) -> None:
        if not self._queued:
            self._queued = True
            self._handshakes.schedule(self, started=self._replied)
        elif len(self._early) > _RECORD_BYTES:
            # Pause reading only when the buffer is large, because a paused socket does not report
            # that the client has disconnected.
            self._tcp.pause_reading()

    def begin_step(self) -> bool:
        if self._tcp.is_closing():
            return False
        self._incoming.write(self._early)
        self._early.clear()
        return True

    def run_step(self) -> None:
        try:
            self._tls.do_handshake()
        except Exception as error:
            self._step_error = error

    def finish_step(self) -> None:
        error, self._step_error = self._step_error, None
        self._queued = False
        try:
            if isinstance(error, ssl.SSLError) and not isinstance(error, ssl.SSLWantReadError):
                self._reject(error)
            elif not self._tcp.is_closing():
                if not self._tcp.is_reading():
                    self._tcp.resume_reading()
                if error is None:
                    self._establish()
                elif isinstance(error, ssl.SSLWantReadError):
                    self._reply()
                else:
                    raise error
        except Exception:
            log.exception("connection failed", peer=peer_of(self._tcp))
            self._tcp.abort()

    def _reply(self) -> None:
        if self._outgoing.pending and not self._replied:
            # Time in the queue does not count against the client.
            self._replied = True
            self._handshakes.remove(self)
            self._start_timeout()
        self._flush()
        if self._early:
            self._schedule_handshake()

    def _reject(self, error: ssl.SSLError) -> None:
        self._handshakes.rejected(peer_of(self._tcp), tls_errors.explain_client(str(error)))
        # The alert tells the client why.
        self._flush()
        self._tcp.close()

    def _establish(self) -> None:
        self._handshakes.remove(self)
        self._flush()
        self._established = True
        self._inner.connection_made(cast(asyncio.Transport, self))
        early = bytes(self._early)
        self._early.clear()
        self._read_all(early)

    def _flush(self) -> None:
        if self._outgoing.pending and not self._tcp.is_closing():
            self._tcp.write(self._outgoing.read())

    # --- Transport of the inner protocol ---------------------------------------------------------

    def write(self, data: bytes | bytearray | memoryview) -> None:
        try:
            if len(data) <= _CHUNK_BYTES:
                self._tls.write(data)
                self._tcp.write(self._outgoing.read())
                return
            records, view = [], memoryview(data)
            for at in range(0, len(view), _CHUNK_BYTES):
                self._tls.write(view[at : at + _CHUNK_BYTES])
                records.append(self._outgoing.read())
            self._tcp.write(b"".join(records))
        except ssl.SSLError:
            # The peer has ended or broken the session.
            self._tcp.close()

    def writelines(self, parts: Iterable[bytes | bytearray | memoryview]) -> None:
        self.write(b"".join(parts))

    def close(self) -> None:
        if not self._tcp.is_closing():
            # Send close_notify without waiting for the peer's.
            with contextlib.suppress(ssl.SSLError):
                self._tls.unwrap()
            self._flush()
            self._tcp.close()

    def abort(self) -> None:
        self._tcp.abort()

    def is_closing(self) -> bool:
        return self._tcp.is_closing()

    def is_reading(self) -> bool:
        return self._tcp.is_reading()

    def pause_reading(self) -> None:
        self._tcp.pause_reading()

    def resume_reading(self) -> None:
        self._tcp.resume_reading()

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._tcp.set_write_buffer_limits(high, low)

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return self._tls if name == "ssl_object" else self._tcp.get_extra_info(name, default)
