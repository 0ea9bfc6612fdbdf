"""The IDs of drill clusters, which `registry restore --new-cluster` creates from a backup.

A drill's ID starts with the ID of the original cluster. The original can therefore recognize a
drill's agents, although the original never learns of the restore.
"""

from __future__ import annotations

from typing import Final

_SEPARATOR: Final = "+drill-"


def drill_id(cluster_id: str, nonce: str) -> str:
    """Return the ID for a new drill of a cluster."""
    return f"{_original(cluster_id)}{_SEPARATOR}{nonce}"


def is_drill(cluster_id: str) -> bool:
    """Return whether a cluster was restored with --new-cluster."""
    return _SEPARATOR in cluster_id


def are_copies(first: str, second: str) -> bool:
    """Return whether the IDs name a cluster and its drill, or two drills of one cluster."""
    return first != second and _original(first) == _original(second)


def _original(cluster_id: str) -> str:
    return cluster_id.partition(_SEPARATOR)[0]
