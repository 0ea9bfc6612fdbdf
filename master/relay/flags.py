"""The flags of the relay."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from mesos_py.config import flags as config
from mesos_py.config.flags import at_least, flag
from mesos_py.errors import InvalidValue

_STREAMS: Final = 1024


@dataclass(frozen=True)
class RelayFlags:
    """How many streams the relay carries."""

    relay_streams: int = flag(
        _STREAMS,
        kind=config.integer,
        check=at_least(0),
        group="Network",
        help="Connections that each user may have to tasks through this master's port; 0 turns the "
        "relay off",
    )


def stream_limit(flags: RelayFlags, front: str) -> int:
    """Return each user's limit. Raises InvalidValue for a setting that cannot apply."""
    if front != "lean" and flags.relay_streams not in (0, _STREAMS):
        raise InvalidValue("--relay-streams", flags.relay_streams, "requires --front lean")
    return flags.relay_streams if front == "lean" else 0
