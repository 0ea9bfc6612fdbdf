"""Agents that operators have dedicated to roles."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from mesos_py.allocation import AgentRow
from mesos_py.base.local_hosts import agent_names
from mesos_py.policy import RolePolicy, ancestors
from mesos_py.resources import Resources
from mesos_py.resources.reservation_keys import before_all


class Reservations:
    """An index from agents to the roles that they are dedicated to (`RolePolicy.agents`).

    Agents are named by hostname or ID. If a role and its ancestor name the same agent, the
    descendant owns it. Validation rejects unrelated roles that name the same agent; if that occurs
    anyway, they share it.
    """

    def __init__(self, policies: Mapping[str, RolePolicy]) -> None:
        owners: dict[str, list[str]] = {}
        for role, policy in policies.items():
            for name in policy.agents:
                owners.setdefault(name, []).append(role)
        self._owners = {name: frozenset(roles) for name, roles in owners.items()}

    def __bool__(self) -> bool:
        return bool(self._owners)

    def owners(self, agent: AgentRow) -> frozenset[str]:
        """Return the roles that the agent is dedicated to; empty for a shared agent."""
        if not self._owners:
            return _NO_OWNERS
        named = self._owners.get(agent.agent_id, _NO_OWNERS)
        for name in agent_names(agent.host.hostname):
            if by_host := self._owners.get(name):
                named = named | by_host if named else by_host
        return named if len(named) < 2 else _lowest(named)


def may_use(role: str, owners: Iterable[str]) -> bool:
    """Return whether the role is one of the owners or a descendant of one."""
    above = ancestors(role)
    return any(owner in above for owner in owners)


def _lowest(roles: frozenset[str]) -> frozenset[str]:
    """Drop roles that are ancestors of another role in the set."""
    return roles - {above for role in roles for above in ancestors(role)[1:]}


_NO_OWNERS: frozenset[str] = frozenset()


def shared_scalars(total: Resources) -> Mapping[str, int]:
    """Return an agent's scalars with dynamic reservations undone.

    This keeps the short-task share from shrinking with each new reservation.
    """
    if not total.has_reserved:
        return total.scalars
    shared: dict[str, int] = {}
    for key, milli in total.scalars.items():
        name = before_all(key)
        shared[name] = shared.get(name, 0) + milli
    return shared
