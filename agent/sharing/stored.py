"""Data that tenants keep on the agent's disk outside their sandboxes."""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple


class Stored(NamedTuple):
    """A directory such as a volume or an image layer.

    Attributes:
        tenants: The users who share the charge for the directory. If empty, its owner is charged.
        allocated_bytes: The size that an allocation covers. Only usage above this is charged.
        immutable: Whether the content never changes, so that one measurement is enough.
    """

    path: Path
    tenants: frozenset[str] = frozenset()
    allocated_bytes: float = 0
    immutable: bool = False
