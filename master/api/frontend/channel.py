"""The ordered channel between the scheduling process and one front end.

A record is a tuple of a kind and its arguments, encoded with `marshal`. Both processes run the same
build, so the format is not versioned.
"""

from __future__ import annotations

import asyncio
import marshal
import socket
import sys
from collections.abc import Callable
from typing import Any, Final

from mesos_py.version import VERSION

type Record = tuple[Any, ...]

# The master passes its BUILD as a front end's first argument. If the front end's own BUILD differs,
# it exits with OTHER_BUILD_STATUS. Future releases must keep this check, because the package may be
# upgraded while a master is running.
BUILD: Final = f"{VERSION}-{sys.implementation.cache_tag}"
OTHER_BUILD_STATUS: Final = 3
HEARTBEAT_S: Final = 1.0
# Linux passes at most 253 descriptors in one message.
MAX_SOCKETS: Final = 250

# The kinds of record that the scheduling process sends to a front end. Each trailing comment lists
# the record's arguments. A link is a long-lived scheduler or agent stream.
START: Final = 0  # log level, log format
CERTIFICATES: Final = 1  # CA certificates, certificate, key, client verification mode
ACCEPT: Final = 2  # no arguments; a message with sockets is waiting on the second socket pair
HEARTBEAT: Final = 3  # no arguments
STOP: Final = 4  # grace period
REFUSE: Final = 5  # stream number, gRPC trailer, `Stream.answered`
BEGIN_CALL: Final = 6  # stream number, maximum request size
RESPONSE: Final = 7  # stream number, message
FINISH_CALL: Final = 8  # stream number, gRPC trailer (None resets the stream), `Stream.answered`
BEGIN_TERM: Final = 9  # leader term, maximum items and bytes of a link's queue
BEGIN_LINK: Final = 10  # stream number, link number, whether the peer is an agent
OUTPUT: Final = 11  # link numbers, events, suffix for agents' batches, batch interval
NEXT_INPUT: Final = 12  # no arguments
FINISH_LINK: Final = 13  # link number, gRPC trailer
END_TERM: Final = 14  # gRPC trailer, whether to send the queued events first

# The kinds of record that a front end sends to the scheduling process, with their arguments.
STATUS: Final = 20  # total of closed sockets, whether the front end is overloaded
HANDSHAKE_FAILED: Final = 21  # peer, reason
HANDSHAKES_WAITING: Final = 22  # no arguments
CONNECTED: Final = 23  # connection number, peer, certificate
DISCONNECTED: Final = 24  # connection number
OPENED: Final = 25  # stream number, connection number, path, Authorization header
REQUEST: Final = 26  # stream number, message or None at the end of the requests
WRITTEN: Final = 27  # stream number, count of bytes written
CALL_CLOSED: Final = 28  # stream number
INPUT: Final = 29  # leader term, followed by the arguments of `remote_links.Input`

_LENGTH_BYTES: Final = 8
_READ_BYTES: Final = 256 * 1024
_READS_PER_ITERATION: Final = 16
# The kernel caps this at net.core.wmem_max.
_SEND_BUFFER_BYTES: Final = 4 * 1024 * 1024
# Later marshal versions are slower, because they look up every object to find repetitions.
_MARSHAL_VERSION: Final = 2


class Channel:
    """One end of the channel. `on_lost` is called once if the other end closes."""

    def __init__(
        self,
        connected: socket.socket,
        on_records: Callable[[list[Record]], None],
        on_lost: Callable[[], None],
    ) -> None:
        connected.setblocking(False)
        connected.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _SEND_BUFFER_BYTES)
        self._socket = connected
        self._on_records = on_records
        self._on_lost = on_lost
        self._loop = asyncio.get_running_loop()
        self._records: list[Record] = []
        self._unsent = bytearray()
        self._unparsed = bytearray()
        self._buffer = memoryview(bytearray(_READ_BYTES))
        self._blocked = False
        self.closed = False
        # The number of heartbeat intervals without input. The channel's user increments the count,
        # and any input resets it.
        self.silent_beats = 0
        self._loop.add_reader(connected, self._read)

    @property
    def unsent_bytes(self) -> int:
        """The number of buffered bytes that could not be written to the socket yet."""
        return len(self._unsent)

    def send(self, *record: object) -> None:
        """Queue a record. All records from one event loop iteration are sent together."""
        if not self._records:
            self._loop.call_soon(self._flush)
        self._records.append(record)

    def send_now(self, *record: object) -> None:
        """Send a record, after all earlier ones, without waiting for the next loop iteration."""
        self._records.append(record)
        self._flush()

    def close(self) -> None:
        """Close the socket and discard all further records. Idempotent."""
        if not self.closed:
            self.closed = True
            self._loop.remove_reader(self._socket)
            self._loop.remove_writer(self._socket)
            self._socket.close()
            self._unsent.clear()

    def _flush(self) -> None:
        records, self._records = self._records, []
        if records and not self.closed:
            data = marshal.dumps(records, _MARSHAL_VERSION)
            self._unsent.extend(len(data).to_bytes(_LENGTH_BYTES))
            self._unsent.extend(data)
            self._write()

    def _write(self) -> None:
        try:
            del self._unsent[: self._socket.send(self._unsent)]
        except BlockingIOError:
            pass
        except ConnectionError:
            self._unsent.clear()  # `_read` reports the loss.
        if self._blocked != bool(self._unsent):
            self._blocked = not self._blocked
            if self._blocked:
                self._loop.add_writer(self._socket, self._write)
            else:
                self._loop.remove_writer(self._socket)

    def _read(self) -> None:
        for _ in range(_READS_PER_ITERATION):
            try:
                size = self._socket.recv_into(self._buffer)
            except BlockingIOError:
                return
            except ConnectionError:
                size = 0
            if not size:
                self.close()
                self._on_lost()
                return
            self.silent_beats = 0
            self._unparsed.extend(self._buffer[:size])
            self._parse()
            if self.closed or not self._unparsed:
                return

    def _parse(self) -> None:
        data = self._unparsed
        while len(data) >= _LENGTH_BYTES and not self.closed:
            end = _LENGTH_BYTES + int.from_bytes(data[:_LENGTH_BYTES])
            if len(data) < end:
                return
            records = marshal.loads(data[_LENGTH_BYTES:end])
            del data[:end]
            self._on_records(records)
