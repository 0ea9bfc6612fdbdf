"""An in-memory client for the built-in HTTP/2 server."""

import asyncio
import struct

from bench.kit.http2 import request_headers
from master.api.http2 import frames
from master.api.http2.connection import Connection
from master.api.http2.flusher import Flusher
from master.api.http2.frames import frame
from master.api.runtime.fair_queue import FairQueue

METHOD = "/service/Method"


class Transport(asyncio.Transport):
    def __init__(self):
        super().__init__()
        self.written = bytearray()
        self.closed = self.aborted = False
        self.reading = True

    def write(self, data):
        self.written += data

    def set_write_buffer_limits(self, high=None, low=None):
        pass

    def close(self):
        self.closed = True

    def abort(self):
        self.aborted = True

    def is_closing(self):
        return self.closed or self.aborted

    def is_reading(self):
        return self.reading

    def pause_reading(self):
        self.reading = False

    def resume_reading(self):
        self.reading = True


class Receiver:
    def __init__(self, stream):
        self.stream = stream
        self.messages = []
        self.callbacks = []
        self.takes = True

    def received(self, message):
        self.messages.append(message)
        return self.takes

    def half_closed(self):
        self.callbacks.append("half closed")

    def gone(self):
        self.callbacks.append("gone")

    def writable(self):
        self.callbacks.append("writable")


class Peer:
    """The client of a connection with a manual clock. It is also the default listener."""

    def __init__(self, budget_s=60, listener=None):
        self.now_s = 0.0
        self.fair_queue = FairQueue(budget_s)
        self.receivers = {}
        self.paths = []
        self.lost_connections = []
        self.transport = Transport()
        self.connection = Connection(
            listener or self, Flusher(), self.fair_queue, lambda: self.now_s
        )
        self.connection.connection_made(self.transport)

    def opened(self, stream, path, headers):
        self.paths.append(path)
        receiver = self.receivers[stream.number] = Receiver(stream)
        return receiver

    def made(self, connection):
        pass

    def ended(self):
        pass

    def lost(self, connection):
        self.lost_connections.append(connection)

    def send_bytes(self, *parts):
        self.connection.data_received(b"".join(parts))

    def open(self, number=1):
        self.send_bytes(headers(number))
        return self.receivers[number]

    def take_frames(self):
        """Return the frames written since the last call, as (type, flags, stream, payload)."""
        self.connection.flush()
        data, found = bytes(self.transport.written), []
        self.transport.written.clear()
        at = 0
        while at < len(data):
            word, flags, number = struct.unpack_from(">IBI", data, at)
            start, at = at + 9, at + 9 + (word >> 8)
            found.append((word & 0xFF, flags, number, data[start:at]))
        return found


def beginning():
    return frames.PREFACE + frame(frames.SETTINGS, 0, 0, b"")


def headers(number, flags=frames.END_HEADERS, block=None):
    block = request_headers("host:1", METHOD) if block is None else block
    return frame(frames.HEADERS, flags, number, block)


def message(body):
    return struct.pack(">BI", 0, len(body)) + body


def data(number, body, flags=0):
    return frame(frames.DATA, flags, number, body)


def window_update(number, by):
    return frame(frames.WINDOW_UPDATE, 0, number, struct.pack(">I", by))


def reset(number):
    return frame(frames.RST_STREAM, 0, number, struct.pack(">I", frames.Code.CANCEL))


def setting(name, value):
    return frame(frames.SETTINGS, 0, 0, frames.SETTING.pack(name, value))
