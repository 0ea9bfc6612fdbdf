"""Find the gaps in the task history for a period of time."""

from __future__ import annotations

import math
from collections.abc import Iterable
from datetime import UTC, datetime
from typing import Final

from master.history.store import Outage
from mesos_py.base.history_file import Db, get_meta
from mesos_py.v1 import history_pb2

_MAX_NAMED: Final = 3


def coverage(db: Db, since_s: float, uncopied: Iterable[tuple[str, float]]) -> history_pb2.Coverage:
    """Describe the gaps in the history since `since_s`.

    `uncopied` names the agents whose history this leader has not copied yet, each with the time
    at which the agent was lost, or infinity if the agent is not lost.
    """
    found = history_pb2.Coverage()
    if (until_s := get_meta(db, "pruned_until")) > since_s:
        found.gaps.append(
            f"tasks that ended before {_format(until_s)} were pruned "
            "(see --history-max-age and --history-max-size)"
        )
    if (until_s := get_meta(db, "lost_until")) > since_s:
        found.gaps.append(f"some agents have no record of tasks before {_format(until_s)}")
    outages = [
        Outage(*each) for each in db.execute("SELECT * FROM outages WHERE ended > ?", (since_s,))
    ]
    active = [each for each in outages if each.active]
    first_s = max(since_s, min((each.began_s for each in active), default=math.inf))
    missing = sorted(name for name, lost_s in uncopied if lost_s >= first_s)
    if outages and missing:
        more = f" and {len(missing) - _MAX_NAMED} more" if len(missing) > _MAX_NAMED else ""
        names = ", ".join(missing[:_MAX_NAMED])
        found.gaps.append(f"these agents have not supplied their history: {names}{more}")
    if active:
        found.notes.append(
            f"history before {_format(max(each.ended_s for each in active))} was completed from "
            "the agents, so it may lack rejected tasks and those of agents that had left"
        )
    return found


def _format(wall_s: float) -> str:
    return datetime.fromtimestamp(math.ceil(wall_s), UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
