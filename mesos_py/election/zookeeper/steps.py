"""The operations of a ZooKeeper transaction."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Create:
    """Creation of a new node under an existing parent."""

    path: str
    data: bytes


@dataclass(frozen=True, slots=True)
class Put:
    """Replacement of a node's data, conditional on `version` if that is set."""

    path: str
    data: bytes
    version: int | None = None


@dataclass(frozen=True, slots=True)
class Delete:
    """Deletion of an existing node."""

    path: str


Step = Create | Put | Delete
