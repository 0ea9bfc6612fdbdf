"""Limits on the work that one connection can cause. See docs/reference/protocol-limits.md.

Legitimate overhead is proportional to useful work: clients send window updates and BDP pings in
response to data, and busy ones cancel more calls. Useful work therefore adds to the budgets.
"""

from __future__ import annotations

from typing import Final

from master.api.http2.frames import FRAME_BYTES, Code, ProtocolError

MAX_STREAMS: Final = 100_000
# A call fails if its decoded headers are larger than this.
MAX_HEADER_BYTES: Final = 16 * 1024
# A header block above this size, encoded or decoded, closes the connection. The block cannot simply
# be skipped, because every block updates the connection's HPACK table.
MAX_HEADER_BLOCK_BYTES: Final = 64 * 1024
MAX_CONTINUATIONS: Final = 16
MAX_SETTINGS_ENTRIES: Final = 32
# Maximum frames requiring a reply that a peer may send while it is not reading.
MAX_UNREAD: Final = 100_000
# Limits for unauthenticated calls: the number open per connection, and the request size.
MAX_PUBLIC_CALLS: Final = 100
MAX_PUBLIC_MESSAGE_BYTES: Final = FRAME_BYTES
# A front-end process stops reading a connection once this much of its input waits for the master.
# Each stream that awaits authentication counts as POSTPONED_STREAM_BYTES plus its data.
MAX_PENDING_BYTES: Final = 1024 * 1024
POSTPONED_STREAM_BYTES: Final = 4096

# Streams that are reset or rejected without a response. Each response allows one more.
RESET_BURST: Final = 10_000
RESETS_PER_S: Final = 1_000

# Frames that neither open a stream nor carry data for an open one.
CONTROL_BURST: Final = 10_000
CONTROL_PER_S: Final = 100
# Control frames allowed for each stream that is opened and each message that is sent.
CONTROL_PER_MESSAGE: Final = 8
# Sending this much of a large message allows one more control frame.
BYTES_PER_CONTROL: Final = 256
# A frame that makes the server visit many streams counts once more for each such number of them.
STREAMS_PER_CONTROL: Final = 100
# A header block that opens no stream counts once more for each such number of bytes.
HEADER_BYTES_PER_CONTROL: Final = 16


class Budget:
    """A token bucket. Callers adjust `tokens` directly; only the refill is capped at `burst`."""

    __slots__ = ("_burst", "_per_s", "_refilled_s", "_what", "tokens")

    def __init__(self, what: str, burst: int, per_s: int, now_s: float) -> None:
        self._what = what
        self._burst = float(burst)
        self._per_s = per_s
        self._refilled_s = now_s
        self.tokens = self._burst

    def spend(self, cost: int, now_s: float) -> None:
        """Deduct `cost`, and raise ProtocolError if the budget is overdrawn."""
        if self.tokens < self._burst:
            self.tokens = min(self._burst, self.tokens + (now_s - self._refilled_s) * self._per_s)
        self._refilled_s = now_s
        self.tokens -= cost
        if self.tokens < 0:
            raise ProtocolError(Code.ENHANCE_YOUR_CALM, f"too many {self._what}")
