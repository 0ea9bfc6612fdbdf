"""Describe the cluster to the job scheduler, which sizes the tasks that name no size."""

from __future__ import annotations

from itertools import islice
from typing import Final

from master.core.state.cluster import Cluster
from mesos_py.constraints import gpu_bound
from mesos_py.resources import gpus

_MAX_EXPECTED: Final = 1000


def size_bounds(c: Cluster) -> list[gpus.Bound]:
    """Describe the kinds of GPU agents and the roles, for the default size of a GPU task."""
    kinds = {
        (a.total, a.host.value_of(gpus.MODEL_ATTRIBUTE)) for a in c.agents.values() if a.devices
    }
    found = [gpus.Bound(total.plain.scalars, model or "") for total, model in kinds]
    # Include the agents that a new leader waits for, so that a failover changes no default.
    found += (gpu_bound(each.info) for each in islice(c.expected.values(), _MAX_EXPECTED))
    return found + [each for item in c.policies.items() for each in gpus.role_bounds(*item)]
