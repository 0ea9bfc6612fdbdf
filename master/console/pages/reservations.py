"""The reservations and persistent volumes of all agents."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, Final, NamedTuple

from master.console.cache import Pacer
from master.console.pages.names import agent_ref, framework_ref
from master.console.paging import Json, Query, searchable
from master.console.wording import resources_text
from master.core.queue.servers import state_of
from master.core.state.records import Agent
from mesos_py.resources import Resources
from mesos_py.resources.reservation_keys import Stack, stack_of, volume_of
from mesos_py.resources.vector import total
from mesos_py.resources.volume_info import Volume


class _Reserved(NamedTuple):
    """The resources of one reservation or volume on one agent."""

    agent: Agent
    stack: Stack
    resources: Resources
    volume: Volume | None = None

    def text(self) -> str:
        last, volume_id = self.stack[-1], self.volume.volume_id if self.volume else ""
        return f"{self.agent.host.hostname} {last.role} {last.principal or ''} {volume_id}"


_ORDERS: Final[dict[str, Callable[[_Reserved], Any]]] = {
    "role": lambda each: (each.stack[-1].role, each.text()),
    "agent": _Reserved.text,
}


async def reservations(query: Query) -> Json:
    """List the static and dynamic reservations. Disk amounts include persistent volumes."""

    def of_agent(agent: Agent) -> Iterator[_Reserved]:
        keys: dict[Stack, list[str]] = {}
        for key in filter(stack_of, agent.total.names()):
            keys.setdefault(stack_of(key), []).append(key)
        for stack, names in keys.items():
            yield _Reserved(agent, stack, agent.total.only(names.__contains__))

    return await _page(query, of_agent)


async def volumes(query: Query) -> Json:
    """List the persistent volumes."""

    def of_agent(agent: Agent) -> Iterator[_Reserved]:
        for key, milli in agent.total.scalars.items():
            if (volume := volume_of(key)) is not None:
                yield _Reserved(agent, stack_of(key), Resources({key: milli}), volume)

    return await _page(query, of_agent)


async def _page(query: Query, of_agent: Callable[[Agent], Iterator[_Reserved]]) -> Json:
    async def collect(pacer: Pacer) -> list[_Reserved]:
        found = []
        for agent in list(query.cluster.agents.values()):
            for each in of_agent(agent) if agent.total.has_reserved else ():
                if all(query.view.role(level.role) for level in each.stack):
                    found.append(each)
            await pacer.step()
        return found

    records = await query.cache.get((query.name, query.view.key), collect)
    listing = searchable(query, records, _Reserved.text, _ORDERS, "role")
    return await listing.page(query, lambda each: _row(query, each))


def _row(query: Query, reserved: _Reserved) -> Json:
    c, agent_id, last = query.cluster, reserved.agent.agent_id, reserved.stack[-1]
    keys = set(reserved.resources.names())
    allocations = c.ledger.allocations(agent_id) if c.ledger.has(agent_id) else {}
    held = {k: part for k, each in allocations.items() if (part := each.only(keys.__contains__))}
    users = sorted({holder.framework_id for holder in held})
    return {
        "agent": agent_ref(c, agent_id),
        "agent_state": state_of(reserved.agent),
        "role": last.role,
        "kind": last.kind,
        "principal": last.principal,
        "labels": [[key, value or ""] for key, value in last.labels or ()],
        "resources": resources_text(reserved.resources.plain),
        "allocated": resources_text(total(list(held.values())).plain),
        "frameworks": [
            framework_ref(c, each) for each in users if query.view.framework_id(c, each)
        ],
        "volume": reserved.volume and reserved.volume._asdict(),
    }
