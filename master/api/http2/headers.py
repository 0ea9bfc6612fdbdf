"""Decoding of request headers.

HPACK in pure Python costs more than the rest of a new stream, and all agents send the same bytes.
Decoding is therefore a cached function of the header block and an immutable dynamic table, which
connections share.
"""

from __future__ import annotations

import functools
from collections.abc import Mapping
from typing import Final, NamedTuple

from hpack import Decoder, HPACKError, OversizedHeaderListError

from master.api.http2 import limits
from master.api.http2.frames import DEFAULT_TABLE_BYTES, Code, ProtocolError

# A cache entry takes up to about 90 KB: the encoded header block, the decoded headers, and the
# HPACK tables before and after decoding.
_CACHE_ENTRIES: Final = 128
# Added to the size of each header (RFC 9113, section 6.5.2).
_HEADER_OVERHEAD_BYTES: Final = 32


class Table(NamedTuple):
    """An HPACK dynamic table, with the newest entry first."""

    max_bytes: int = DEFAULT_TABLE_BYTES
    entries: tuple[tuple[bytes, bytes], ...] = ()


INITIAL_TABLE: Final = Table()


@functools.lru_cache(maxsize=_CACHE_ENTRIES)
def decode(table: Table, block: bytes) -> tuple[Table, Mapping[str, str] | None]:
    """Decode an HPACK header block. Raises ProtocolError.

    Returns the updated dynamic table, and the first value of each header. The headers are None if
    they exceed MAX_HEADER_BYTES.
    """
    decoder = Decoder(limits.MAX_HEADER_BLOCK_BYTES)
    state = decoder.header_table
    state.maxsize = table.max_bytes
    for name, value in reversed(table.entries):
        state.add(name, value)
    try:
        found = list(decoder.decode(block, raw=True))
    except OversizedHeaderListError:
        raise headers_too_large() from None
    except HPACKError as error:
        # The message can quote the block, which may contain a token.
        reason = f"invalid HPACK data: {type(error).__name__}"
        raise ProtocolError(Code.COMPRESSION_ERROR, reason) from None
    after = Table(state.maxsize, tuple((bytes(k), bytes(v)) for k, v in state.dynamic_entries))
    if sum(len(k) + len(v) + _HEADER_OVERHEAD_BYTES for k, v in found) > limits.MAX_HEADER_BYTES:
        return after, None
    # Latin-1 never fails, and metadata may contain arbitrary bytes.
    headers = {bytes(k).decode("latin-1"): bytes(v).decode("latin-1") for k, v in reversed(found)}
    return after, headers


def headers_too_large() -> ProtocolError:
    reason = f"headers exceed the limit of {limits.MAX_HEADER_BLOCK_BYTES} bytes"
    return ProtocolError(Code.ENHANCE_YOUR_CALM, reason)
