"""Choose the agents to avoid when relaunching a job whose MPI proxy failed to start."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from frameworks.common.gang import GangRequest, never_fits
from mesos_py.resources import Resources
from mesos_py.scheduler.avoidance import NO_AGENTS, Avoidance

_GANG: Final = "gang"


class Relaunch:
    """A record of the agents on which a job's MPI proxies have failed to start."""

    def __init__(self, request: GangRequest) -> None:
        self._request = request
        self._avoidance = Avoidance()

    def failed(self, agent_id: str, now_s: float) -> None:
        """Record that a proxy failed to start."""
        self._avoidance.failed(_GANG, agent_id, now_s)

    def avoided(self, sizes: Mapping[str, Resources], now_s: float) -> frozenset[str]:
        """Return the agents to avoid, or none if the other agents could never fit all ranks."""
        suitable = {each for each, size in sizes.items() if self._request.slots_in(size)}
        avoided = self._avoidance.avoided(_GANG, now_s, suitable) & suitable
        others = (sizes[each] for each in suitable - avoided)
        return NO_AGENTS if never_fits(self._request, others) else avoided
