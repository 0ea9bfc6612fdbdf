"""Validate a plan's `owned_hosts` settings, both by themselves and against the cluster's agents."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Final

from master.allocator.plan.groups import HostOwners
from master.allocator.plan.model import Plan
from master.plans.parser import consumer_place
from master.plans.problems import Problem
from mesos_py.allocation import AgentRow
from mesos_py.policy import is_under

_KEY: Final = "owned_hosts"
_MAX_NAMED: Final = 5


def changes(plan: Plan) -> list[str]:
    """Return the intervals that set `owned_hosts`, preceded by "" for the plan's base settings."""
    return ["", *(i.name for i in plan.intervals if any(_KEY in row for row in i.rows.values()))]


def check_names(plan: Plan, periods: Collection[str]) -> Iterator[Problem]:
    """Reject a host that two consumers own at once, unless one is an ancestor of the other."""
    reported: set[tuple[str, str]] = set()
    for interval in periods if plan.host_owners else ():
        owners: dict[str, str] = {}
        for path, hosts in plan.owned_hosts(interval).items():
            for name in sorted(hosts.names & owners.keys()):
                if not is_under(first := owners[name], path) and (first, path) not in reported:
                    reported.add((first, path))
                    reason = f'is also owned by "{first}"; a host has one owner at a time'
                    yield consumer_place(path, interval).problem("E04", _KEY, name, reason)
            owners.update(dict.fromkeys(hosts.names - owners.keys(), path))


def check_agents(plan: Plan, agents: Collection[AgentRow]) -> Iterator[Problem]:
    """Warn about owned hosts that are not in the cluster, and about agents with two owners."""
    reported: set[tuple[str, str, str]] = set()
    for interval in changes(plan) if plan.host_owners else ():
        for code, path, value, reason in _findings(HostOwners(plan, interval), agents):
            if (path, value, reason) not in reported:
                reported.add((path, value, reason))
                yield consumer_place(path, interval).problem(code, _KEY, value, reason)


def _findings(
    owners: HostOwners, agents: Collection[AgentRow]
) -> Iterator[tuple[str, str, str, str]]:
    for path, names in owners.missing(agents):
        if names:
            yield "W12", path, named(names), "no agent has this host name now"
        else:
            yield "W12", path, str(owners.hosts[path]), "matches no agent now"
    overlaps: dict[tuple[str, str], list[str]] = {}
    for agent in agents:
        first, *others = (*owners.matching(agent), "")
        for other in (each for each in others if each and not is_under(first, each)):
            overlaps.setdefault((first, other), []).append(agent.host.hostname)
    for (first, other), names in overlaps.items():
        yield "W01", other, named(names), f'also matches "{first}", which takes precedence'


def named(names: list[str]) -> str:
    """List the first few names, and count the others."""
    more = f" and {len(names) - _MAX_NAMED} more" if len(names) > _MAX_NAMED else ""
    return ", ".join(names[:_MAX_NAMED]) + more
