"""Leader election and detection."""

from typing import TYPE_CHECKING, Any

from mesos_py.base.address import Address
from mesos_py.base.lazy_exports import find_export

if TYPE_CHECKING:
    from mesos_py.election.base import (
        ELECTION_TIMEOUT_S,
        Backoff,
        Contender,
        Detector,
        Patience,
        Standing,
        rest,
    )
    from mesos_py.election.parse import parse_contender, parse_master, parse_where
    from mesos_py.election.standalone import StandaloneContender, StandaloneDetector

__all__ = [
    "ELECTION_TIMEOUT_S",
    "Address",
    "Backoff",
    "Contender",
    "Detector",
    "Patience",
    "StandaloneContender",
    "StandaloneDetector",
    "Standing",
    "parse_contender",
    "parse_master",
    "parse_where",
    "rest",
]


def __getattr__(name: str) -> Any:
    # Import lazily, because the blocking clients in this package need neither asyncio nor protobuf.
    return find_export(__name__, name, "base", "parse", "standalone")
