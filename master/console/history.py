"""The cluster's capacity, allocation and usage over time, kept in memory for one leader term."""

from __future__ import annotations

from collections import Counter, deque
from typing import Final

from master.console.cache import Pacer
from master.console.paging import Json
from master.core.state.cluster import Cluster
from mesos_py.resources.vector import MILLI

SAMPLE_S: Final = 5.0
# Range name -> (samples per point, points).
RANGES: Final = {"15m": (1, 180), "1h": (3, 240), "24h": (48, 360)}
SERIES: Final = (
    *("time", "tasks"),
    *(f"{name}_{kind}" for name in ("cpus", "mem") for kind in ("total", "allocated", "used")),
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
    used_cpus = used_mem = 0.0
    reporting = inactive = 0
    for start in range(0, len(agents), _CHUNK):
        for agent in agents[start : start + _CHUNK]:
            inactive += agent.link is None or agent.deactivated or bool(agent.problems)
            if agent.usage is not None and agent.link is not None:
                reporting += 1
                used_cpus += agent.usage[0]
                used_mem += agent.usage[1]
        await pacer.step()
    for name, used in (("cpus", used_cpus), ("mem", used_mem)):
        sample[f"{name}_total"] = total.get(name, 0) / MILLI
        sample[f"{name}_allocated"] = allocated[name] / MILLI
        sample[f"{name}_used"] = round(used, 3) if reporting else None
    sample["others"] = {
        name: {"total": milli / MILLI, "allocated": allocated[name] / MILLI}
        for name, milli in sorted(total.items())
        if name not in ("cpus", "mem")
    }
    return sample | {"agents": len(agents), "inactive": inactive, "reporting": reporting}


def _mean(values: tuple[float | None, ...]) -> float | None:
    known = [each for each in values if each is not None]
    return round(sum(known) / len(known), 3) if known else None
