"""A seeded random number generator that is reproducible across platforms."""

from __future__ import annotations

from typing import Final

_MASK: Final = 2**64 - 1
_STEP: Final = 0x9E3779B97F4A7C15


class SplitMix64:
    """The SplitMix64 generator (Steele, Lea and Flood, OOPSLA 2014), with multiple seeds."""

    __slots__ = ("_state",)

    def __init__(self, *seeds: int) -> None:
        self._state = 0
        for seed in seeds:
            self._state = (self._next_uint64() ^ seed) & _MASK

    def below(self, end: int) -> int:
        """Return a uniform integer in [0, end), with a bias of at most end / 2**64."""
        return (self._next_uint64() * end) >> 64

    def fraction(self) -> float:
        """Return a uniform float in the open interval (0, 1)."""
        return ((self._next_uint64() >> 12) + 0.5) * 2.0**-52

    def _next_uint64(self) -> int:
        self._state = state = (self._state + _STEP) & _MASK
        state = ((state ^ (state >> 30)) * 0xBF58476D1CE4E5B9) & _MASK
        state = ((state ^ (state >> 27)) * 0x94D049BB133111EB) & _MASK
        return state ^ (state >> 31)
