"""Suggestions for misspelt names."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

# The least similarity, from 0 to 1, at which a name is suggested. 0 accepts any name.
CUTOFF: Final = 0.6


def closest(word: str, known: Iterable[str], cutoff: float = CUTOFF) -> str | None:
    """Return the known name that is most similar to `word`, or None if none is similar enough."""
    import difflib

    matches = difflib.get_close_matches(word, list(known), n=1, cutoff=cutoff)
    return matches[0] if matches else None


def did_you_mean(
    word: str, known: Iterable[str], cutoff: float = CUTOFF, *, show: Callable[[str], str] = repr
) -> str:
    """Return a suffix for an error message, such as "; did you mean 'cpus'?", or else ""."""
    meant = closest(word, known, cutoff)
    return "" if meant is None else f"; did you mean {show(meant)}?"
