"""Parsers for cgroup statistics files. Malformed values are skipped."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

MIB: Final = 1024 * 1024
# v1 reports "unlimited" as a value near 2**63 or 2**64.
_NO_LIMIT: Final = 2**60
_MAX_CPUS: Final = 65536


def number(text: str | None) -> int | None:
    """Parse an integer. Return None if it is missing, malformed or means "unlimited"."""
    found = _parse_int(text.strip()) if text is not None else None
    return found if found is not None and found < _NO_LIMIT else None


def parse_keyed(text: str | None) -> dict[str, int]:
    """Parse "name value" lines, as in `memory.stat`."""
    found = {}
    for line in (text or "").splitlines():
        name, _, value = line.strip().partition(" ")
        amount = _parse_int(value.strip())
        if name and amount is not None:
            found[name] = amount
    return found


def io_stat(text: str | None) -> dict[str, int]:
    """Parse v2 `io.stat` lines ("8:0 rbytes=1 wbytes=2 ..."), summing over devices."""
    found: dict[str, int] = {}
    for line in (text or "").splitlines():
        for item in line.split()[1:]:
            name, _, value = item.partition("=")
            amount = _parse_int(value)
            if amount is not None:
                found[name] = found.get(name, 0) + amount
    return found


def blkio(text: str | None) -> dict[str, int]:
    """Parse v1 blkio lines ("8:0 Read 1"), summing each operation over devices."""
    found: dict[str, int] = {}
    for line in (text or "").splitlines():
        parts = line.split()
        if len(parts) == 3 and (amount := _parse_int(parts[2])) is not None:
            found[parts[1]] = found.get(parts[1], 0) + amount
    return found


def cpu_list(text: str | None) -> frozenset[int]:
    """Parse a CPU list such as "0-3,7"."""
    found: set[int] = set()
    for part in (text or "").strip().split(","):
        first, dash, last = part.strip().partition("-")
        low, high = _parse_int(first), _parse_int(last if dash else first)
        if low is not None and high is not None and low <= high < _MAX_CPUS:
            found.update(range(low, high + 1))
    return frozenset(found)


def cpu_text(cpus: Iterable[int]) -> str:
    """Format CPU numbers as a list such as "0-3,7"."""
    spans: list[list[int]] = []
    for cpu in sorted(set(cpus)):
        if spans and spans[-1][1] == cpu - 1:
            spans[-1][1] = cpu
        else:
            spans.append([cpu, cpu])
    return ",".join(f"{low}-{high}" if high > low else str(low) for low, high in spans)


def _parse_int(text: str) -> int | None:
    # int() alone would accept "1_000", "+1" and non-ASCII digits.
    return int(text) if text.isascii() and text.isdigit() and len(text) <= 20 else None
