"""I/O-free retry schedule for worker shutdown requests.

A request can be lost on disconnection or a network partition. Without retries, the worker would
hold its resources for the life of the framework.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from frameworks.mapreduce.tracker.cleanup.plan import Spot

AGAIN_S: Final = 30.0
# When to stop retrying: normally (the worker had already exited), and for unreachable agents.
FORGET_S: Final = 600.0
CUT_OFF_S: Final = 24 * 3600.0


class Departures:
    def __init__(self) -> None:
        self._until: dict[Spot, float] = {}
        self._next_s: dict[Spot, float] = {}

    def asked(self, spot: Spot, now_s: float, *, told: bool) -> None:
        """Track a shutdown request, which is due immediately unless it was just `sent`."""
        self._until[spot] = now_s + FORGET_S
        self._next_s[spot] = now_s + AGAIN_S if told else now_s

    def heard(self, spot: Spot, now_s: float) -> None:
        """Shut down an unknown worker, such as one restarted by a launch that raced its exit."""
        if spot not in self._until:
            self.asked(spot, now_s, told=False)

    def cut_off(self, spots: Iterable[Spot], now_s: float) -> None:
        """Keep retrying workers on an unreachable agent, since its return is not announced."""
        for spot in spots:
            self._until[spot] = now_s + CUT_OFF_S
            self._next_s[spot] = now_s + AGAIN_S

    def ended(self, spot: Spot) -> None:
        self._until.pop(spot, None)
        self._next_s.pop(spot, None)

    def linked(self, now_s: float) -> None:
        """Make all requests due after reconnecting, since earlier ones may have been lost."""
        self._next_s = dict.fromkeys(self._until, now_s)

    def due(self, now_s: float) -> list[Spot]:
        """Return the workers that are due a shutdown request, and schedule their next retry."""
        for spot in [each for each, until_s in self._until.items() if now_s >= until_s]:
            self.ended(spot)
        found = [spot for spot, at_s in self._next_s.items() if now_s >= at_s]
        for spot in found:
            self._next_s[spot] = now_s + AGAIN_S
        return found

    def next_s(self) -> float | None:
        return min(self._next_s.values(), default=None)
