"""The leader lease: the period during which no other master can be elected.

ZooKeeper deletes a candidate when its session expires, at least one session timeout after the
ensemble leader last saw activity on it. The client cannot observe that time, so it uses the send
times of its requests as a lower bound.

A probe is a request that needs a quorum. A response proves that the session was alive after the
probe was sent, but not that the probe extended it: followers report session activity to the
ensemble leader only every half tick. A timeout is at least two ticks, so that delay is at most a
quarter of the timeout. A successful probe therefore confirms the latest earlier successful probe
that was sent at least a quarter of the timeout before it.

Connects and reconnects reach the ensemble leader immediately and need no confirmation.
"""

from __future__ import annotations

import math
from collections import deque
from typing import Final

# Fraction of the timeout reserved for clock drift.
MARGIN: Final = 0.1
_PROPAGATION_FRACTION: Final = 0.25
# Two probe intervals slightly exceed the propagation delay.
_PROBE_INTERVAL_FRACTION: Final = 0.13


class Lease:
    """The leader lease of one ZooKeeper session. All times are monotonic seconds."""

    def __init__(self, timeout_s: float) -> None:
        if not 0 < timeout_s < math.inf:
            raise ValueError(f"timeout must be positive and finite, got {timeout_s}")
        self.timeout_s = timeout_s
        self.probe_interval_s = timeout_s * _PROBE_INTERVAL_FRACTION
        # No other master can be elected before this time.
        self.certain_until_s = -math.inf
        # Without a response by this time, the session is treated as expired.
        self.lost_at_s = -math.inf
        self._unconfirmed_probes: deque[float] = deque()

    def connected(self, sent_s: float) -> None:
        """Extend the lease after a connect or reconnect whose handshake was sent at `sent_s`."""
        self._extend(sent_s)
        self.lost_at_s = max(self.lost_at_s, sent_s + self.timeout_s)

    def answered(self, sent_s: float) -> None:
        """Record a successful probe that was sent at `sent_s`. Send times must increase."""
        confirmed_up_to_s = sent_s - self.timeout_s * _PROPAGATION_FRACTION
        while self._unconfirmed_probes and self._unconfirmed_probes[0] <= confirmed_up_to_s:
            self._extend(self._unconfirmed_probes.popleft())
        self._unconfirmed_probes.append(sent_s)
        self.lost_at_s = max(self.lost_at_s, sent_s + self.timeout_s)

    def _extend(self, sent_s: float) -> None:
        self.certain_until_s = max(self.certain_until_s, sent_s + self.timeout_s * (1 - MARGIN))
