"""Read request bodies within a size limit."""

from __future__ import annotations

import zlib
from typing import Any, Final

from aiohttp import web
from aiohttp.http_exceptions import HttpProcessingError

from mesos_py.errors import InvalidValue, TooLarge

# `web.AppRunner` arguments that limit a connection's memory use before authentication. aiohttp
# would decompress bodies as they arrive, so decompression is left to `read_body`.
SERVER_OPTIONS: Final[dict[str, Any]] = {"auto_decompress": False, "max_headers": 64}
# The maximum body size for a peer that has not authenticated yet.
ANONYMOUS_BODY_BYTES: Final = 64 * 1024


async def read_body(request: web.Request, limit: int) -> bytes:
    """Read and decompress a body. Raises TooLarge, or InvalidValue if it is malformed."""
    check_size(request.content_length or 0, limit)
    encoding = request.headers.get("Content-Encoding", "").lower()
    if encoding in ("br", "zstd"):
        raise InvalidValue("Content-Encoding", encoding, "must be gzip or deflate")
    chunks, size = [], 0
    try:
        while chunk := await request.content.readany():
            size += len(chunk)
            check_size(size, limit)
            chunks.append(chunk)
    except (web.RequestPayloadError, HttpProcessingError) as error:
        raise InvalidValue("body", "", f"is malformed: {error}") from None
    body = b"".join(chunks)
    # Ignore unknown Content-Encoding values, because some clients put their charset in that header.
    return _decompress(body, encoding, limit) if body and encoding in ("gzip", "deflate") else body


def check_size(size: int, limit: int) -> None:
    """Raise TooLarge if a body of `size` bytes exceeds the limit."""
    if size > limit:
        raise TooLarge(f"body: exceeds the limit of {limit} bytes", limit=limit)


def _decompress(data: bytes, encoding: str, limit: int) -> bytes:
    window = zlib.MAX_WBITS
    if encoding == "gzip":
        window += 16
    elif data[0] & 0x0F != zlib.DEFLATED:
        window = -window  # Some clients leave out the zlib header.
    decompressor, chunks, size = zlib.decompressobj(window), [], 0
    try:
        # Decompress in small steps, because zlib's growing output buffer would double the peak
        # memory.
        while chunk := decompressor.decompress(data, 1024 * 1024):
            size += len(chunk)
            check_size(size, limit)
            chunks.append(chunk)
            data = decompressor.unconsumed_tail
    except zlib.error as error:
        raise InvalidValue("Content-Encoding", encoding, f"body is malformed: {error}") from None
    if not decompressor.eof or decompressor.unused_data:
        raise InvalidValue("Content-Encoding", encoding, "body is truncated or has trailing data")
    return b"".join(chunks)
