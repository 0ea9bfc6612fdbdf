"""Framing, authentication, version checks and block transfer over gRPC.

A link is a bidirectional byte stream. A pickled list of messages is split into frames whose first
byte says whether more follow. Every call carries the driver's secret and the protocol version as
metadata. Nothing is unpickled before the secret is checked, and a link also requires a matching
version.
"""

from __future__ import annotations

import hmac
import pickle
import struct
from collections.abc import AsyncIterator, Iterator, Sequence
from typing import Any, Final

import grpc
import grpc.aio

from frameworks.rdd.protocol.messages import BlockId
from frameworks.rdd.protocol.version import IMPLICIT_VERSION, PROTOCOL_VERSION
from mesos_py.errors import InvalidValue, NotFound, Unavailable
from mesos_py.transport import rpc

SECRET_VARIABLE: Final = "MESOS_PY_RDD_SECRET"
SERVICE: Final = "mesos_py.rdd.Executors"
CONNECT: Final = "Connect"
FETCH: Final = "Fetch"
PIECE_BYTES: Final = 1 << 20
_LAST: Final = b"\x00"
_MORE: Final = b"\x01"
_SIZE: Final = struct.Struct("<Q")
_KEY: Final = "authorization"
_VERSION_KEY: Final = "mesos-py-rdd-protocol"

Handlers = dict[str, Any]


def encode_frames(records: Sequence[Any]) -> Iterator[bytes]:
    data = pickle.dumps(records, protocol=5)
    if len(data) <= PIECE_BYTES:
        yield _LAST + data
        return
    view = memoryview(data)
    for start in range(0, len(data), PIECE_BYTES):
        last = start + PIECE_BYTES >= len(data)
        yield (_LAST if last else _MORE) + view[start : start + PIECE_BYTES]


class FrameDecoder:
    """Reassembles messages from the frames that `encode_frames` produces."""

    def __init__(self) -> None:
        self._parts: list[bytes] = []

    def add(self, piece: bytes) -> list[Any]:
        """Add a frame and return the messages that it completes."""
        self._parts.append(piece[1:])
        if piece[:1] == _MORE:
            return []
        data = b"".join(self._parts)
        self._parts.clear()
        records: list[Any] = pickle.loads(data)
        return records


def call_metadata(secret: str) -> tuple[tuple[str, str], ...]:
    """Return the gRPC metadata for a call: the secret and the protocol version."""
    return ((_KEY, f"Bearer {secret}"), (_VERSION_KEY, PROTOCOL_VERSION))


def peer_version(context: grpc.aio.ServicerContext[Any, Any]) -> str:
    """Return the caller's protocol version."""
    return str(dict(context.invocation_metadata() or ()).get(_VERSION_KEY, IMPLICIT_VERSION))


def is_authenticated(context: grpc.aio.ServicerContext[Any, Any], secret: str) -> bool:
    given = dict(context.invocation_metadata() or ()).get(_KEY, "")
    given = given if isinstance(given, str) else given.decode("latin-1")
    return hmac.compare_digest(given.encode(), f"Bearer {secret}".encode())


def address(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


async def refuse(context: grpc.aio.ServicerContext[Any, Any]) -> None:
    await context.abort(grpc.StatusCode.UNAUTHENTICATED, "missing or invalid secret")


async def fetch(
    channel: grpc.aio.Channel, secret: str, block: BlockId, peer: str
) -> AsyncIterator[bytes]:
    """Stream the content of a block from a peer.

    Raises NotFound if the peer lacks the block, and Unavailable if the peer is unreachable or the
    transfer is incomplete.
    """
    method: grpc.aio.UnaryStreamMultiCallable[bytes, bytes] = channel.unary_stream(
        f"/{SERVICE}/{FETCH}", request_serializer=None, response_deserializer=None
    )
    call = method(pickle.dumps(block), metadata=call_metadata(secret))
    left = -1
    try:
        async for piece in call:
            if left < 0:
                (left,) = _SIZE.unpack(piece)
                continue
            left -= len(piece)
            yield piece
    except grpc.aio.AioRpcError as error:
        raise rpc.from_rpc_error(error, peer) from None
    if left:
        raise Unavailable(f"{peer}: block {block} is truncated", address=peer)


class BlockService:
    """The server side of `fetch`. Subclasses implement `find`."""

    def __init__(self, secret: str) -> None:
        self._secret = secret

    def find(self, block: BlockId) -> tuple[int, Iterator[bytes | memoryview]] | None:
        """Return a block's size and its content in pieces of at most PIECE_BYTES, or None.

        The caller closes the iterator.
        """
        raise NotImplementedError

    async def serve(
        self, request: bytes, context: grpc.aio.ServicerContext[bytes, bytes]
    ) -> AsyncIterator[bytes]:
        if not is_authenticated(context, self._secret):
            await refuse(context)
        block: BlockId = pickle.loads(request)
        found = self.find(block)
        if found is None:
            await rpc.abort(context, NotFound("block", str(block)))
        size, content = found
        try:
            yield _SIZE.pack(size)
            for piece in content:
                yield bytes(piece)
        finally:
            if (close := getattr(content, "close", None)) is not None:
                close()

    def handlers(self) -> Handlers:
        return {FETCH: grpc.unary_stream_rpc_method_handler(self.serve)}


def split_content(content: bytes | memoryview) -> Iterator[bytes | memoryview]:
    view = memoryview(content)
    for start in range(0, len(view), PIECE_BYTES):
        yield view[start : start + PIECE_BYTES]


def check_secret(secret: str) -> str:
    if len(secret) < 16 or not secret.isascii() or not secret.isprintable():
        raise InvalidValue(SECRET_VARIABLE, "***", "must be 16 printable characters or more")
    return secret
