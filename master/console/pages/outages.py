"""The servers that are out of service, and the actions that pages offer for a server."""

from __future__ import annotations

import contextlib

from master.console import revisions
from master.console.cache import Pacer
from master.console.paging import Json, Query
from master.core.queue import servers
from master.core.queue.servers import Server
from master.core.state.records import Agent
from master.plans.reports import as_dict
from mesos_py.errors import NotFound
from mesos_py.v1.queue_pb2 import Outage, Queue


def controls(query: Query, server: Server) -> Json:
    """Return the actions that apply and that the caller may take, with their parameters."""
    may = query.view.caller.may
    actions = servers.actions_of(query.cluster, server)
    params = {"id": server.agent_id}
    if server.machine is not None:
        machine = server.machine.id
        params = {"hostname": machine.hostname, "ip": machine.ip}
        params["revision"] = revisions.of_machine(server.machine)
    elif isinstance(agent := server.record, Agent):
        params["revision"] = revisions.of_agent(agent.deactivated, agent.drain)
    return {
        "actions": [each for each in actions if all(map(may, servers.ACTIONS[each]))],
        "params": params,
    }


def of_queue(query: Query, queue: Queue) -> Json:
    """Convert the outages of a reply to GET_QUEUE."""
    rows = []
    for each in queue.outages:
        # The server may have left since the reply.
        with contextlib.suppress(NotFound):
            server = servers.find(query.cluster, each.agent_id, each.host)
            rows.append(_row(query, server, each))
    return {"rows": rows, "unlisted": queue.unlisted_outages}


async def outages(query: Query) -> Json:
    """List the servers that are out of service."""
    caller = query.view.caller

    async def compute(pacer: Pacer) -> Json:
        return of_queue(query, (await pacer.delegate(query.operator.queue.get(caller))).get_queue)

    return await query.cache.get(("outages", caller.principal, query.view.key), compute)


async def of_server(query: Query, server: Server) -> Json | None:
    """Describe a server's outage. Return None if it has none that the caller may see."""
    if server.state == "active":
        return None
    caller = query.view.caller

    async def compute(pacer: Pacer) -> Json | None:
        found = await pacer.delegate(query.operator.queue.outage(caller, server))
        return None if found is None else _row(query, server, found)

    key = "outage", server.agent_id, server.state, caller.principal, query.view.key
    return await query.cache.get(key, compute)


def _row(query: Query, server: Server, outage: Outage) -> Json:
    return as_dict(outage) | controls(query, server)
