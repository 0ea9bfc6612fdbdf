"""Describe the cluster to the job scheduler, which sizes the tasks that name no size."""

from __future__ import annotations

from itertools import islice
from typing import Final

from master.core.state.cluster import Cluster
from mesos_py.constraints import bounds_of
from mesos_py.resources.default_size import Bound, agent_bounds, role_bounds
from mesos_py.resources.gpus import MODEL_ATTRIBUTE

_MAX_EXPECTED: Final = 1000


def size_bounds(c: Cluster) -> list[Bound]:
    """Describe the kinds of agents, and the roles."""
    kinds = {(a.total, a.host.value_of(MODEL_ATTRIBUTE)) for a in c.agents.values()}
    found = [each for total, model in kinds for each in agent_bounds(total, model or "")]
    # Include the agents that a new leader waits for, so that a failover changes no default.
    for expected in islice(c.expected.values(), _MAX_EXPECTED):
        found += bounds_of(expected.info)
    return found + [each for item in c.policies.items() for each in role_bounds(*item)]
