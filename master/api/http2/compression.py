"""Decompression of gRPC messages. The server never compresses its own."""

from __future__ import annotations

import zlib
from typing import Final

from master.api.http2.status import INTERNAL, RESOURCE_EXHAUSTED, UNIMPLEMENTED

# grpc-encoding -> zlib's `wbits` for that container format.
_FORMATS: Final = {"deflate": zlib.MAX_WBITS, "gzip": 16 + zlib.MAX_WBITS}
ACCEPTED: Final = ",".join(("identity", *_FORMATS))


class MessageRejected(Exception):
    """A message cannot be decoded. `code` is the gRPC status of its call."""

    def __init__(self, code: int, details: str) -> None:
        super().__init__(details)
        self.code = code


def decompress(encoding: str, flag: int, body: bytes, limit: int) -> bytes:
    """Decompress a message without producing more than `limit` bytes. Raises MessageRejected."""
    if flag != 1:
        raise MessageRejected(INTERNAL, f"invalid compression flag {flag}")
    if encoding == "identity":
        raise MessageRejected(INTERNAL, "compressed message without a grpc-encoding")
    if encoding not in _FORMATS:
        text = f"grpc-encoding: {encoding[:50]!r}: is not supported; use one of {ACCEPTED}"
        raise MessageRejected(UNIMPLEMENTED, text)
    decompressor = zlib.decompressobj(_FORMATS[encoding])
    try:
        message = decompressor.decompress(body, limit + 1)
    except zlib.error as error:
        raise MessageRejected(INTERNAL, f"invalid {encoding} data: {error}") from None
    if len(message) > limit:
        text = f"decompressed message exceeds the limit of {limit} bytes"
        raise MessageRejected(RESOURCE_EXHAUSTED, text)
    if not decompressor.eof or decompressor.unused_data:
        raise MessageRejected(INTERNAL, f"invalid {encoding} data: truncated or trailing bytes")
    return message
