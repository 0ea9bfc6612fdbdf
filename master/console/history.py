"""The cluster's capacity, allocation and usage over time, kept in memory for one leader term."""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from typing import Final

from master.console.cache import Pacer
from master.console.paging import Json
from master.core.state.cluster import Cluster
from mesos_py.resources.vector import MILLI

SAMPLE_S: Final = 5.0
# Range name -> (samples per point, points).
RANGES: Final = {"15m": (1, 180), "1h": (3, 240), "24h": (48, 360)}
_CHARTED: Final = ("cpus", "mem", "gpus")
SERIES: Final = (
    *("time", "tasks"),
    *(f"{name}_{kind}" for name in _CHARTED for kind in ("total", "allocated", "used")),
)
_CHUNK: Final = 500


class History:
    """Samples at several resolutions. A point is the mean of its samples."""

    def __init__(self) -> None:
        self.latest: Json = {}
        self._count = 0
        self._recent: deque[list[float | None]] = deque(maxlen=max(n for n, _ in RANGES.values()))
        self._points: dict[str, deque[list[float | None]]] = {
            name: deque(maxlen=points) for name, (_, points) in RANGES.items()
        }

    def add(self, sample: Json) -> None:
        """Record the result of `measure`."""
        self.latest = sample
        self._recent.append([sample[name] for name in SERIES])
        for name, (samples, _) in RANGES.items():
            if self._count % samples == 0:
                columns = zip(*list(self._recent)[-samples:], strict=True)
                self._points[name].append([_mean(each) for each in columns])
        self._count += 1

    def series(self, name: str) -> Json:
        """Return the points of a range as one list per series."""
        points = self._points[name]
        return {key: [point[n] for point in points] for n, key in enumerate(SERIES)}


async def measure(c: Cluster, wall_s: float, pacer: Pacer) -> Json:
    """Sum the resources and count the agents. Usage is None unless some agent reports it."""
    total = dict(c.ledger.cluster_total())
    allocated = Counter(c.ledger.held_in_total())
    offers, agents = list(c.offers.values()), list(c.agents.values())
    sample: Json = {"time": wall_s, "tasks": sum(len(f.tasks) for f in c.frameworks.values())}
    for offer in offers:
        allocated.subtract(offer.resources.plain.scalars)
        await pacer.step()
    used: defaultdict[str, float] = defaultdict(float)
    reporting = inactive = 0
    for start in range(0, len(agents), _CHUNK):
        for agent in agents[start : start + _CHUNK]:
            inactive += agent.link is None or agent.deactivated or bool(agent.problems)
            if agent.usage is not None and agent.link is not None:
                reporting += 1
                used["cpus"] += agent.usage[0]
                used["mem"] += agent.usage[1]
            for device in agent.devices if agent.link is not None else ():
                if device.utilization is not None:
                    used["gpus"] += device.utilization / 100
        await pacer.step()
    for name in _CHARTED:
        sample[f"{name}_total"] = total.get(name, 0) / MILLI
        sample[f"{name}_allocated"] = allocated[name] / MILLI
        sample[f"{name}_used"] = round(used[name], 3) if name in used else None
    sample["others"] = {
        name: {"total": milli / MILLI, "allocated": allocated[name] / MILLI}
        for name, milli in sorted(total.items())
        if name not in _CHARTED
    }
    return sample | {"agents": len(agents), "inactive": inactive, "reporting": reporting}


def _mean(values: tuple[float | None, ...]) -> float | None:
    known = [each for each in values if each is not None]
    return round(sum(known) / len(known), 3) if known else None
