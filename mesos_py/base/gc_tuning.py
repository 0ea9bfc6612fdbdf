"""Garbage collector settings for long-running daemons."""

from __future__ import annotations

import gc
from typing import Final

# Reference cycles are rare here. Python's defaults (700, 10, 10) trigger a full collection every
# few seconds, which pauses the master of a large cluster for about 0.1 s.
THRESHOLDS: Final = (50_000, 20, 100)


def settle() -> None:
    """Freeze existing objects and make collections less frequent. Call this after start-up."""
    gc.collect()
    gc.freeze()
    gc.set_threshold(*THRESHOLDS)
