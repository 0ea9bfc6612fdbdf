"""The maintenance schedule, and operator requests to take machines down and up.

Machines do not go down automatically at the scheduled time. Frameworks are warned through inverse
offers, and the allocator starts no task whose time limit extends into the maintenance.

Requests take effect once durable, and are validated against the latest schedule including pending
writes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from google.protobuf.message import Message

from master.core.agents import decommission, liveness, recovery
from master.core.agents.registry_record import is_gone, key_of, record_of
from master.core.offers import inverse_offers, offer_lifecycle
from master.core.state import machines
from master.core.state.cluster import Cluster
from master.core.state.machines import MODE, Machines
from master.core.state.registry import AGENT, MAINTENANCE
from mesos_py.base.clock import Now
from mesos_py.model.task_states import MACHINE_DOWN
from mesos_py.v1 import maintenance_pb2 as mt
from mesos_py.v1 import registry_pb2 as reg
from mesos_py.v1 import types_pb2 as pb

# --- Operator requests ---------------------------------------------------------------------------


def update_schedule(
    c: Cluster, schedule: mt.Schedule, on_durable: Callable[[Now], None], now: Now
) -> None:
    """Replace the maintenance schedule. Raises InvalidValue if it is invalid."""
    record = machines.with_schedule(c.latest_machines, schedule)

    def stored(now: Now) -> None:
        _apply(c, record, now)
        on_durable(now)

    c.counters["maintenance_scheduled"] += 1
    _write(c, record, {}, stored, now)


def start(
    c: Cluster, named: Iterable[pb.MachineID], on_durable: Callable[[Now], None], now: Now
) -> None:
    """Take machines down: shut down their agents and report their tasks as lost.

    No agent can register from them until `stop`. Raises InvalidValue.
    """
    record = machines.with_machines_down(c.latest_machines, named)
    down = Machines(record)
    leaving = [each for each in _admitted(c) if down.is_down(each.info)]
    machines.remember_agents(record, (each.info for each in leaving))
    changes: dict[str, Message | None] = {key_of(each.info.id.value): None for each in leaving}

    def stored(now: Now) -> None:
        _apply(c, record, now)
        for each in leaving:
            _shut_down_agent(c, each.info.id.value, now)
        on_durable(now)

    c.counters["maintenance_started"] += 1
    _write(c, record, changes, stored, now)


def stop(
    c: Cluster, named: Iterable[pb.MachineID], on_durable: Callable[[Now], None], now: Now
) -> None:
    """Return machines to service and remove them from the schedule. Raises InvalidValue."""
    record = machines.with_machines_up(c.latest_machines, named)

    def stored(now: Now) -> None:
        _apply(c, record, now)
        on_durable(now)

    c.counters["maintenance_stopped"] += 1
    _write(c, record, {}, stored, now)


def _admitted(c: Cluster) -> list[reg.Agent]:
    """Return the registry records of all agents that are not marked gone."""
    found = (record_of(c, key.removeprefix(AGENT)) for key in c.registry.keys(AGENT))
    return [each for each in found if each is not None and not is_gone(each)]


def _write(
    c: Cluster,
    record: reg.Maintenance,
    changes: dict[str, Message | None],
    on_durable: Callable[[Now], None],
    now: Now,
) -> None:
    c.latest_machines = Machines(record)
    changes[MAINTENANCE] = record if c.latest_machines else None
    c.registry.write(changes, on_durable, now)


# --- Effects -------------------------------------------------------------------------------------


def _apply(c: Cluster, record: reg.Maintenance, now: Now) -> None:
    c.machines = Machines(record)
    for agent in c.agents.values():
        times = c.machines.unavailability_of(agent.info)
        if times == agent.unavailability:
            continue
        agent.unavailability = times
        why = "the maintenance schedule has changed"
        offer_lifecycle.drop_all(c, agent.offers, why, now, notify=True)
        inverse_offers.forget_agent(c, agent.agent_id)
        if c.ledger.has(agent.agent_id):
            # As in Mesos, clear the offer filters, because a framework may have declined the agent
            # due to its previous maintenance schedule.
            c.publish_agent(agent, now, attributes_changed=True)
    c.request_allocation(now)


def _shut_down_agent(c: Cluster, agent_id: str, now: Now) -> None:
    if record_of(c, agent_id) is not None:
        return  # The machine is already up again and the agent was readmitted.
    agent = c.agents.get(agent_id)
    if agent is not None:
        decommission.send_shutdown(c, agent, MACHINE_DOWN, machine_down=True)
        liveness.remove(c, agent, MACHINE_DOWN, now, machine_down=True)
    elif agent_id in c.expected:
        recovery.stop_expecting(c, agent_id)


# --- Queries -------------------------------------------------------------------------------------


def status(c: Cluster) -> mt.ClusterStatus:
    """List the down machines, and the draining ones with frameworks' inverse offer responses."""
    answer = mt.ClusterStatus()
    responses: dict[int, list[mt.InverseOfferStatus]] = {}
    for agent_id, statuses in inverse_offers.statuses(c).items():
        machine = c.machines.of(c.agents[agent_id].info)
        if machine is not None:
            responses.setdefault(id(machine), []).extend(statuses)
    for machine in c.machines:
        if machine.mode == MODE.DOWN:
            answer.down_machines.append(machine.id)
        else:
            found = responses.get(id(machine), [])
            answer.draining_machines.add(id=machine.id, statuses=found)
    return answer
