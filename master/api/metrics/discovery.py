"""The list of agents for Prometheus's HTTP service discovery."""

from __future__ import annotations

from master.core.state.cluster import Cluster
from mesos_py.base.address import Address


def agent_targets(c: Cluster) -> list[dict[str, object]]:
    """Return one target group per address, except for agents that are known to be down.

    The labels must not contain changing state. Prometheus keeps the last list from a dead master,
    and deduplicates targets from different masters only if their labels are equal.
    """
    # Include the agents that have yet to re-register, so that their series survive a failover.
    infos = [each.info for each in c.expected.values()]
    infos += (
        each.info
        for each in c.agents.values()
        if each.connected or (each.unreachable is None and not each.deactivated)
    )
    hostnames = {
        str(Address(info.ip or info.hostname, info.http_port)): info.hostname
        for info in infos
        if info.http_port
    }
    return [
        {"targets": [address], "labels": {"hostname": hostname}}
        for address, hostname in sorted(hostnames.items())
    ]
