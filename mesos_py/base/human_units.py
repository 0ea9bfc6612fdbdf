"""Rounded durations, sizes and lists for display. `mesos_py.config.types` has the exact forms."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Final

MAX_LISTED: Final = 8


def format_duration(seconds: float) -> str:
    """Format a duration in at most two units: "1.5 s", "2 min 5 s" or "1 h 30 min"."""
    if seconds < 10:
        return f"{seconds:.1f} s"
    minutes, rest = divmod(round(seconds), 60)
    hours, minutes = divmod(minutes, 60)
    if hours:
        return f"{hours} h {minutes} min"
    return f"{minutes} min {rest} s" if minutes else f"{rest} s"


def span(seconds: float) -> str:
    """Format a duration in whole seconds, without a second unit that is zero."""
    text = format_duration(max(0, math.ceil(seconds)))
    return text.removesuffix(" 0 s").removesuffix(" 0 min").replace(".0 s", " s")


def counted(count: int, noun: str = "task") -> str:
    return f"{count} {noun}{'s' * (count != 1)}"


def listed(texts: Sequence[str]) -> str:
    """Join the first few texts for a message, and count the rest."""
    more = f" and {len(texts) - MAX_LISTED} more" if len(texts) > MAX_LISTED else ""
    return ", ".join(texts[:MAX_LISTED]) + more


def format_size(size_bytes: int) -> str:
    """Format a byte count in powers of 1024: "512 bytes" or "1.5 GB"."""
    if size_bytes < 1024:
        return f"{size_bytes} bytes"
    size = size_bytes / 1024
    for unit in ("KB", "MB", "GB"):
        if size < 1024:
            return f"{size:.1f} {unit}"
        size /= 1024
    return f"{size:.1f} TB"
