"""Newline-delimited JSON messages over the socket between a worker and an attempt."""

from __future__ import annotations

import socket
import threading

import msgspec

from frameworks.mapreduce.model.messages import (
    AttemptReport,
    FetchFailed,
    GetMapOutputs,
    MapOutputs,
)
from frameworks.mapreduce.model.work import Failure, MapDone, ReduceDone


class ProgressUpdate(msgspec.Struct, frozen=True, tag="Said"):
    """An attempt's progress report, sent about once per second."""

    running: AttemptReport


class Ended(msgspec.Struct, frozen=True, tag="Ended"):
    """An attempt's final message. Exactly one field is set."""

    map: MapDone | None = None
    reduce: ReduceDone | None = None
    failure: Failure | None = None

    @property
    def outcome(self) -> MapDone | ReduceDone | Failure:
        found = self.map or self.reduce or self.failure
        return (
            found if found is not None else Failure(blame="place", message="no result was reported")
        )


FromAttempt = ProgressUpdate | GetMapOutputs | FetchFailed | Ended
ToAttempt = MapOutputs

_CHUNK = 1 << 16


class Channel[T]:
    """One end of a channel, which receives messages of type T."""

    def __init__(self, link: socket.socket, kind: object) -> None:
        self._link = link
        self._decoder: msgspec.json.Decoder[T] = msgspec.json.Decoder(kind)
        self._parts: list[bytes] = []
        self._sending = threading.Lock()

    def fileno(self) -> int:
        return self._link.fileno()

    def send(self, record: msgspec.Struct) -> None:
        """Send a message from any thread. Raises OSError if the peer is gone or times out."""
        with self._sending:
            self._link.sendall(msgspec.json.encode(record) + b"\n")

    def receive(self) -> list[T] | None:
        """Read once and return the complete messages, or None if the peer has closed.

        Raises msgspec.MsgspecError for a malformed message.
        """
        try:
            data = self._link.recv(_CHUNK)
        except BlockingIOError:
            return []
        except ConnectionError:
            return None
        if not data:
            return None
        *lines, rest = data.split(b"\n")
        if lines:
            lines[0] = b"".join((*self._parts, lines[0]))
            self._parts = [rest]
        else:
            self._parts.append(rest)
        return [self._decoder.decode(line) for line in lines]

    def close(self) -> None:
        self._link.close()


def for_worker(link: socket.socket) -> Channel[FromAttempt]:
    return Channel(link, FromAttempt)


def for_attempt(link: socket.socket) -> Channel[ToAttempt]:
    return Channel(link, ToAttempt)
