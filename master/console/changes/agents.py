"""The changes that take agents and devices out of service, and return them to it."""

from __future__ import annotations

import math

from master.api.operator.call_table import authorize
from master.console import revisions
from master.console.changes.form import Form
from master.core.agents import devices, draining
from master.core.queue import servers
from master.core.queue.listing import title
from master.core.queue.servers import Server
from master.core.state.machines import format_machine
from mesos_py.base.human_units import counted
from mesos_py.base.local_hosts import agent_name
from mesos_py.config.types import duration_s
from mesos_py.errors import InvalidValue
from mesos_py.model.drains import DrainOptions
from mesos_py.model.run_states import QUEUED
from mesos_py.operator import drain_call
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import types_pb2 as pb


def _check(form: Form, call: op.Call) -> None:
    """Refuse as `Form.call` would, so that a dry run fails for the same reasons."""
    authorize(form.query.view.caller, call)
    revisions.require_seen(form.query, call)


def _server(form: Form) -> tuple[Server, str]:
    server = servers.find(form.query.cluster, form.query.required("id"))
    return server, agent_name(server.hostname)


def _duration_s(form: Form, name: str, label: str) -> float | None:
    if not form.text(name):
        return None
    return form.parse(name, label, lambda text: duration_s.read_field(label, text))


async def drain(form: Form) -> list[str]:
    query, (server, name) = form.query, _server(form)
    within_s = _duration_s(form, "deadline", "Deadline")
    if form.text("no_deadline"):
        if within_s is not None:
            raise InvalidValue("Deadline", form.text("deadline"), "must be empty to remove it")
        within_s = math.inf
    grace_s = _duration_s(form, "grace", "Maximum grace period")
    options = DrainOptions(within_s, grace_s, bool(form.text("mark_gone")))
    current = draining.require_record(query.cluster, server.agent_id).drain_info
    within_s, grace_s, mark_gone = options.over(current, query.operator.now().wall_s)
    call = drain_call(server.agent_id, within_s, grace_s, mark_gone=mark_gone)
    _check(form, call)
    question = op.Call.CheckDrain(
        agent_id=call.drain_agent.agent_id, deadline_seconds=options.within_s, mark_gone=mark_gone
    )
    check = op.Call(type=op.Call.CHECK_DRAIN, check_drain=question)
    lines = (await query.operator.answer(check, query.view.caller)).check_drain.lines
    if form.is_dry:
        return list(lines)
    if not options.changes(current):
        return [f"the drain of {name} continues unchanged"]
    await form.call(call)
    return [f"agent {name} is draining", *lines]


async def deactivate(form: Form) -> list[str]:
    server, name = _server(form)
    call = op.Call(type=op.Call.DEACTIVATE_AGENT)
    call.deactivate_agent.agent_id.value = server.agent_id
    _check(form, call)
    if form.is_dry:
        running = await _work(form, server, "these keep running")
        return [f"agent {name} gets no new work until it is reactivated", *running]
    await form.call(call)
    return [f"agent {name} is deactivated"]


async def reactivate(form: Form) -> list[str]:
    c, (server, name) = form.query.cluster, _server(form)
    call = op.Call(type=op.Call.REACTIVATE_AGENT)
    call.reactivate_agent.agent_id.value = server.agent_id
    _check(form, call)
    draining.check_reactivation(c, server.agent_id)
    agent = c.agents[server.agent_id]
    lines = ["its drain is cancelled"] * agent.draining
    if not agent.connected:
        lines.append("it gets work only once it has reconnected")
    elif agent.problems:
        lines.append("it gets work only once its health checks pass")
    if form.is_dry:
        return [f"agent {name} returns to service", *lines]
    await form.call(call)
    return [f"agent {name} is reactivated", *lines]


async def gone(form: Form) -> list[str]:
    server, name = _server(form)
    call = op.Call(type=op.Call.MARK_AGENT_GONE)
    call.mark_agent_gone.agent_id.value = server.agent_id
    _check(form, call)
    if form.is_dry:
        return await form.check(call)
    await form.call(call)
    return [f"agent {name} is marked as gone"]


async def end_maintenance(form: Form) -> list[str]:
    machine = pb.MachineID(
        hostname=form.query.text("hostname") or None, ip=form.query.text("ip") or None
    )
    call = op.Call(type=op.Call.STOP_MAINTENANCE)
    call.stop_maintenance.machines.append(machine)
    _check(form, call)
    name, after = format_machine(machine), "start its agent, which then gets work"
    if form.is_dry:
        return [f"machine {name} leaves the maintenance schedule", after]
    await form.call(call)
    return [f"the maintenance of {name} has ended", after]


async def _work(form: Form, server: Server, fate: str) -> list[str]:
    """Name the work that has tasks on a server, as far as the caller may see it."""
    outage = await form.query.operator.queue.outage(form.query.view.caller, server)
    entries = outage.entries if outage else ()
    named = [
        f"{title(each)} ({counted(each.tasks)})" for each in entries if each.run_state not in QUEUED
    ]
    if outage and outage.unlisted_entries:
        named.append("and more")
    return [f"{fate}: {', '.join(named)}"] if named else []


async def withhold_device(form: Form) -> list[str]:
    hold, name = _hold(form)
    hold.reason = form.text("reason")
    call = op.Call(type=op.Call.DEACTIVATE_DEVICE, deactivate_device=hold)
    _check(form, call)
    _, device = devices.check_hold(form.query.cluster, hold)
    held = ["the task that holds it keeps running"] * device.assigned
    if form.is_dry:
        return [f"new tasks no longer get {name}", *held]
    await form.call(call)
    return [f"{name} is withheld", *held]


async def return_device(form: Form) -> list[str]:
    hold, name = _hold(form)
    call = op.Call(type=op.Call.REACTIVATE_DEVICE, reactivate_device=hold)
    _check(form, call)
    agent, _ = devices.check_hold(form.query.cluster, hold)
    if form.is_dry:
        return [
            f"new tasks can get {name} again, unless it still has a problem",
            "the agent forgets the device's past errors and failed tasks",
        ]
    await form.call(call)
    problem = next((each.problem for each in agent.devices if each.name == hold.device), "")
    return [f"{name} stays withheld: {problem}" if problem else f"{name} is back in service"]


def _hold(form: Form) -> tuple[pb.DeviceHold, str]:
    """Return the request for the device that the parameters name, and the device's name."""
    server, host = _server(form)
    hold = pb.DeviceHold(device=form.query.required("device"))
    hold.agent_id.value = server.agent_id
    _, device = devices.check_hold(form.query.cluster, hold)
    return hold, f"device {device.position or device.name} of {host}"
