"""Encoding of libprocess messages.

A message is `POST /RECEIVER/TYPE` with the sender's PID in a header and one protobuf as the body.
"""

from __future__ import annotations

import asyncio
import ipaddress
import re
from typing import Final, NamedTuple

from mesos_py.base.address import Address
from mesos_py.errors import InvalidValue
from mesos_py.http.bodies import check_size

# The name becomes a path segment of our replies, so it must not contain separators.
_PID: Final = re.compile(r"(\w[\w().-]{0,199})@([0-9.]{7,15}):([0-9]{1,5})", re.ASCII)
_REQUEST_LINE: Final = re.compile(r"POST /([^/ ]+)/([\w.]{1,200}) HTTP/1\.[01]", re.ASCII)
_LENGTH: Final = re.compile(r"[0-9]{1,18}")
_CHUNK_SIZE: Final = re.compile(rb"[0-9a-fA-F]{1,15}\r\n")
_USER_AGENT: Final = "libprocess/"


class Pid(NamedTuple):
    """The name and address of a libprocess actor."""

    name: str
    address: Address

    def __str__(self) -> str:
        return f"{self.name}@{self.address}"


class Head(NamedTuple):
    """The headers of a message. `length` is None for a chunked body."""

    receiver: str
    type: str
    sender: Pid
    length: int | None


def parse_pid(field: str, text: str) -> Pid:
    """Parse `name@ip:port`. Raises InvalidValue."""
    match = _PID.fullmatch(text)
    try:
        if match is not None and 0 < int(match[3]) < 65536:
            return Pid(match[1], Address(str(ipaddress.IPv4Address(match[2])), int(match[3])))
    except ValueError:
        pass
    raise InvalidValue(field, text, "must be NAME@IP:PORT with an IPv4 address")


def parse_head(data: bytes) -> Head:
    """Parse a request line and its headers. Raises InvalidValue."""
    first, *lines = data.decode("latin-1").rstrip().split("\r\n")
    match = _REQUEST_LINE.fullmatch(first)
    if match is None:
        raise InvalidValue("request", first, "must be POST /RECEIVER/TYPE on a v0 connection")
    pairs = (line.partition(":") for line in lines)
    headers = {name.lower(): value.strip() for name, _, value in pairs}
    sender = headers.get("libprocess-from")
    if sender is None and headers.get("user-agent", "").startswith(_USER_AGENT):
        sender = headers["user-agent"].removeprefix(_USER_AGENT)
    pid = parse_pid("Libprocess-From", sender or "")
    encoding, length = headers.get("transfer-encoding"), headers.get("content-length", "0")
    if encoding is not None and encoding.lower() != "chunked":
        raise InvalidValue("Transfer-Encoding", encoding, "must be chunked")
    if not _LENGTH.fullmatch(length):
        raise InvalidValue("Content-Length", length, "is not a number of bytes")
    return Head(match[1], match[2], pid, int(length) if encoding is None else None)


async def read_body(reader: asyncio.StreamReader, length: int | None, limit: int) -> bytes:
    """Read a body of at most `limit` bytes. Raises TooLarge, InvalidValue or a stream error."""
    if length is not None:
        check_size(length, limit)
        return await reader.readexactly(length)
    body = bytearray()
    while True:
        line = await reader.readuntil(b"\r\n")
        if not _CHUNK_SIZE.fullmatch(line):
            raise InvalidValue("body", line, "is not a chunk size")
        size = int(line, 16)
        check_size(len(body) + size, limit)
        body += await reader.readexactly(size)
        if (end := await reader.readexactly(2)) != b"\r\n":
            raise InvalidValue("body", end, "is not the end of a chunk")
        if not size:
            return bytes(body)


def encode(sender: str, receiver: Pid, message_type: str, body: bytes) -> bytes:
    """Encode a message from the PID `sender`."""
    head = (
        f"POST /{receiver.name}/{message_type} HTTP/1.1\r\n"
        f"Host: {receiver.address}\r\n"
        f"User-Agent: {_USER_AGENT}{sender}\r\n"
        f"Libprocess-From: {sender}\r\n"
        "Connection: Keep-Alive\r\n"
        f"Content-Length: {len(body)}\r\n\r\n"
    )
    return head.encode() + body
