"""Validate and admit registering agents.

An agent's record is durable before it receives REGISTERED, so every later leader knows it. An
unchanged record needs no write, which lets a whole cluster re-register at once. While a write is
pending, the registration is an `Admission`; its link may close or be superseded meanwhile.
"""

from __future__ import annotations

import datetime
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from google.protobuf.message import Message

from master.core import security_policy, service_addresses
from master.core.agents import (
    clones,
    devices,
    draining,
    health,
    identity,
    liveness,
    recovery,
    registry_record,
    reregistration,
)
from master.core.agents.registry_record import AgentGone, is_gone
from master.core.agents.report import Report, parse_report
from master.core.offers import offer_lifecycle
from master.core.state.cluster import Cluster
from master.core.state.ledger import Holder, require_fit
from master.core.state.machines import MachineDown
from master.core.state.records import Admission, Agent, ExpectedAgent, StreamAttempt
from master.core.state.registry import MAX_RECORD_BYTES, too_large
from master.core.tasks import gpu_intrusions, idle_gpus
from mesos_py.base.clock import Now
from mesos_py.base.ids import check_id
from mesos_py.base.local_hosts import agent_name
from mesos_py.constraints import host_of
from mesos_py.errors import (
    Forbidden,
    InvalidValue,
    MesosPyError,
    Unavailable,
    UnsupportedProtocol,
    shortened,
)
from mesos_py.model.task_features import why_too_old
from mesos_py.model.task_states import is_terminal
from mesos_py.resources import Resources
from mesos_py.resources.conversions import with_reserved
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import registry_pb2 as reg
from mesos_py.v1 import types_pb2 as pb

MAX_INFO_BYTES: Final = MAX_RECORD_BYTES // 2
# A master with a wiped registry adopts the epochs that agents report. This bound keeps one faulty
# agent from exhausting the epoch range.
MAX_EPOCHS_AHEAD: Final = 2**32


@dataclass(frozen=True, slots=True)
class _Validated:
    """The validated contents of a REGISTER call."""

    amount: Resources
    report: Report
    charged: dict[Holder, Resources]
    max_overdraft: int


def register(c: Cluster, link: int, call: agent_pb2.Call.Register, now: Now) -> None:
    """Handle REGISTER: reply with REGISTERED, or with REFUSED and close the stream."""
    given = c.agent_of_link.get(link) or c.admission_of_link.get(link)
    if given is not None:
        c.drop("agent-registered-twice", agent=given)
        return
    try:
        owner = _authorize(c, c.caller(link), call.agent_info.id.value)
        _require_recent(c, call, now)
    except (Forbidden, Unavailable) as error:
        _refuse(c, link, call, error)
        return
    if call.epoch > c.epoch + MAX_EPOCHS_AHEAD:
        reason = f"is too far ahead of this master's epoch {c.epoch}"
        _refuse(c, link, call, InvalidValue("epoch", call.epoch, reason))
        return
    identity.observe(c, call, now)
    try:
        # Check this before the epoch, so that another cluster's agent cannot end the leader term.
        identity.require_member(c, call)
    except Unavailable as error:
        _refuse(c, link, call, error)
        return
    if call.epoch > c.epoch:
        c.drop("agent-knows-newer-epoch", agent=call.agent_info.id.value, epoch=call.epoch)
        text = f"the agent has seen epoch {call.epoch}, and this master's is {c.epoch}"
        _refuse(c, link, call, Unavailable(text))
        c.outbox.newer_epoch(call.epoch)
        return
    attempt = StreamAttempt(call.instance, call.attempt)
    if _is_superseded(c, call.agent_info.id.value, attempt):
        c.drop("registration-overtaken", agent=call.agent_info.id.value)
        c.outbox.close(link, "superseded by a newer stream of the agent")
        return
    info = pb.AgentInfo()
    info.CopyFrom(call.agent_info)
    try:
        checked = _validate(c, info, call)
        clones.require_original(c, call)
    except MesosPyError as error:
        _refuse(c, link, call, error)
        return
    id_generated = not info.id.value
    replaced = _replaced(c, info, owner) if id_generated else []
    if id_generated:
        info.id.value = c.new_agent_id()
    admission = Admission(info.id.value, link, info, call, attempt, id_generated)
    _displace_admission(c, admission.agent_id)
    key = registry_record.key_of(admission.agent_id)
    record = registry_record.record_of(c, admission.agent_id)
    adopts = record is not None and bool(owner) and not record.owner
    if (
        record is None
        or adopts
        or record.HasField("unreachable_time")
        or not c.registry.is_durable(key)
    ):
        record = record or reg.Agent()
        record.owner = record.owner or owner
        _begin_admission(c, admission, record, replaced, now)
        return
    if record.info != info:
        # Nothing depends on this update being durable, so do not wait for it.
        record.info.CopyFrom(info)
        c.registry.write({key: record}, registry_record.noop, now)
    _complete(c, admission, checked, now)


def _authorize(c: Cluster, caller: Caller, agent_id: str) -> str:
    """Raise Forbidden unless the caller may register. Return the owner to record, or ""."""
    caller.require(Action.REGISTER_AGENTS)
    if not c.options.authenticate_agents:
        return ""
    record = registry_record.record_of(c, agent_id)
    if record is not None and record.owner not in ("", caller.principal):
        raise caller.denied(Action.REGISTER_AGENTS, agent_id, "another principal owns this ID")
    return caller.principal or ""


def _require_recent(c: Cluster, call: agent_pb2.Call.Register, now: Now) -> None:
    """Raise Unavailable if the agent is too old. That error makes it keep its tasks and retry."""
    if problem := why_too_old(call.version, call.agent_info):
        # The agent is alive, so restart its timeout. If it were marked unreachable, frameworks
        # would replace tasks that are still running.
        if expected := c.expected.get(call.agent_info.id.value):
            recovery.expect(c, expected.agent_id, expected.info, now)
            refused = replace(expected, version=shortened(call.version), refusal=shortened(problem))
            c.expected[expected.agent_id] = refused
        raise Unavailable(problem)


def disconnect_unauthorized(c: Cluster, now: Now) -> None:
    """Close the streams of agents that may no longer register. They keep their tasks and retry."""
    for link, agent_id in list(c.agent_of_link.items()):
        if not c.caller(link).may(Action.REGISTER_AGENTS):
            c.drop("agent-no-longer-authorized", agent=agent_id)
            why = "the agent is no longer authorized for register_agents"
            liveness.force_reregistration(c, c.agents[agent_id], why, now)


def _is_superseded(c: Cluster, agent_id: str, attempt: StreamAttempt) -> bool:
    known, waiting = c.agents.get(agent_id), c.admissions.get(agent_id)
    if known is not None and attempt.is_superseded_by(known.stream_attempt):
        return True
    return waiting is not None and attempt.is_superseded_by(waiting.stream_attempt)


def _refuse(c: Cluster, link: int, call: agent_pb2.Call.Register, error: MesosPyError) -> None:
    """Reject a registration and close the stream.

    The agent may retry after a transient error or a denial. It must shut down if it was marked
    gone, or if it still runs tasks on a machine that is down.
    """
    message = shortened(error.message)
    c.drop("agent-refused", hostname=shortened(call.agent_info.hostname), why=message)
    refused = agent_pb2.Event.Refused(code=error.code, message=message)
    down = isinstance(error, MachineDown) and c.machines.is_down(call.agent_info)
    runs = bool(call.executors) or any(not is_terminal(each.state) for each in call.tasks)
    refused.shut_down = isinstance(error, AgentGone) or (down and runs)
    refused.final = refused.shut_down or not isinstance(error, (Unavailable, Forbidden))
    if c.identity.is_suspect or (down and identity.may_be_outdated(c, call)):
        # The registry may be wrong, so let the agent retry. If the agent exited, its tasks would be
        # killed after --recovery-timeout.
        refused.shut_down = refused.final = False
    c.outbox.to_agent(link, agent_pb2.Event(type=agent_pb2.Event.REFUSED, refused=refused))
    c.outbox.close(link, message)


# --- Checks --------------------------------------------------------------------------------------


def _validate(c: Cluster, info: pb.AgentInfo, call: agent_pb2.Call.Register) -> _Validated:
    """Validate a registration without changing state. Raises MesosPyError."""
    agent_id = info.id.value
    if call.protocol_version > c.options.protocol_version:
        raise UnsupportedProtocol(
            f"the agent (version {call.version}) speaks protocol {call.protocol_version}, "
            f"this master at most {c.options.protocol_version}"
        )
    if not info.hostname:
        raise InvalidValue("agent_info.hostname", "", "must not be empty")
    if info.ByteSize() > MAX_INFO_BYTES:
        # Leave space for fields that are added to the record later.
        raise too_large("agent_info", info.ByteSize(), MAX_INFO_BYTES)
    if c.latest_machines.is_down(info):
        raise MachineDown(f"machine {info.hostname} is down for maintenance")
    if agent_id:
        check_id("agent_info.id", agent_id)
        _check_identity(c, info)
    configured = Resources.from_proto("agent_info.resources", info.resources[:])
    if not configured:
        raise InvalidValue("agent_info.resources", "", "must not be empty")
    amount = configured
    if call.reserved:
        amount = with_reserved(configured, Resources.from_proto("reserved", call.reserved))
    report = parse_report(call, amount)
    charged = reregistration.charges(c, agent_id, report, amount)
    max_overdraft = reregistration.max_overdraft(c, agent_id, report, charged)
    require_fit(agent_id, amount, charged, max_overdraft)
    return _Validated(amount, report, charged, max_overdraft)


def _check_identity(c: Cluster, info: pb.AgentInfo) -> None:
    agent_id = info.id.value
    record = registry_record.record_of(c, agent_id)
    if record is not None and record.HasField("gone_time"):
        if not c.registry.is_durable(registry_record.key_of(agent_id)):
            return  # Checked again once the mark is durable.
        since = datetime.datetime.fromtimestamp(record.gone_time.nanoseconds / 1e9, datetime.UTC)
        raise AgentGone(
            f"agent {agent_id} was marked gone on {since:%Y-%m-%d %H:%M:%S} UTC: "
            "an agent with this id can never come back"
        )
    known: Agent | ExpectedAgent | None = c.agents.get(agent_id) or c.expected.get(agent_id)
    if known is not None and agent_name(known.info.hostname) != agent_name(info.hostname):
        raise InvalidValue(
            "agent_info.hostname",
            info.hostname,
            f"differs from the registered hostname {known.info.hostname}",
        )


def _replaced(c: Cluster, info: pb.AgentInfo, owner: str) -> list[str]:
    """Return the disconnected agents that a new agent at the same address replaces."""
    found: list[str] = []
    for agent_id in c.addresses.at(info):
        record = registry_record.record_of(c, agent_id)
        if is_gone(record):
            continue  # Records of gone agents are kept.
        if owner and record is not None and record.owner not in ("", owner):
            continue  # Any agent can claim any address.
        known = c.agents.get(agent_id)
        absent = known is None or not known.connected
        if absent and agent_id not in c.admissions:
            found.append(agent_id)
    return found


# --- Waiting for the registry --------------------------------------------------------------------


def _begin_admission(
    c: Cluster, admission: Admission, record: reg.Agent, replaced: list[str], now: Now
) -> None:
    agent_id = admission.agent_id
    c.admissions[agent_id] = admission
    c.admission_of_link[admission.link] = agent_id
    # The agent must not be marked unreachable while its link is open.
    c.removals.discard(agent_id)
    c.unreachable.pop(agent_id, None)
    c.timers.cancel(("unreachable", agent_id))
    c.timers.cancel(("expected", agent_id))
    record.info.CopyFrom(admission.info)
    registry_record.mark_reachable(record)
    changes: dict[str, Message | None] = {registry_record.key_of(old): None for old in replaced}
    changes[registry_record.key_of(agent_id)] = record
    c.registry.write(changes, partial(_on_stored, c, admission, replaced), now)


def _on_stored(c: Cluster, admission: Admission, replaced: list[str], now: Now) -> None:
    """Complete a registration once its record is durable, if the agent is still connected."""
    for old in replaced:
        if registry_record.record_of(c, old) is not None:
            continue  # The old agent re-registered after all.
        known = c.agents.get(old)
        if known is not None:
            liveness.remove(c, known, "another agent registered at its address", now)
        elif old in c.expected:
            recovery.stop_expecting(c, old)
    if c.admissions.get(admission.agent_id) is not admission:
        c.drop("admission-without-agent", agent=admission.agent_id)
        return
    _end_admission(c, admission)
    try:
        c.caller(admission.link).require(Action.REGISTER_AGENTS)
        checked = _validate(c, admission.info, admission.register)
    except MesosPyError as error:
        # Cluster state changed during the write.
        _refuse(c, admission.link, admission.register, error)
        _roll_back(c, admission, now)
        return
    _complete(c, admission, checked, now)


def _end_admission(c: Cluster, admission: Admission) -> None:
    del c.admissions[admission.agent_id]
    del c.admission_of_link[admission.link]


def _displace_admission(c: Cluster, agent_id: str) -> None:
    """Cancel the agent's pending admission in favour of a newer stream."""
    waiting = c.admissions.get(agent_id)
    if waiting is not None:
        _end_admission(c, waiting)
        c.outbox.close(waiting.link, "the agent registered again")


def cancel_admission(c: Cluster, link: int, now: Now) -> None:
    """Cancel a pending admission whose link has closed."""
    admission = c.admissions[c.admission_of_link[link]]
    _end_admission(c, admission)
    _roll_back(c, admission, now)


def _roll_back(c: Cluster, admission: Admission, now: Now) -> None:
    """Roll back an incomplete admission, restoring the agent's previous state and record."""
    agent_id = admission.agent_id
    known, record = c.agents.get(agent_id), registry_record.record_of(c, agent_id)
    if record is None or record.HasField("gone_time"):
        return  # Marked gone or removed in the meantime.
    if admission.id_generated:
        registry_record.remove(c, agent_id, registry_record.noop, now)
    elif known is None:
        expected = c.expected.get(agent_id)
        recovery.expect(c, agent_id, expected.info if expected else admission.info, now)
    elif known.unreachable is not None:
        liveness.stay_unreachable(c, known, known.unreachable, now)
    else:
        c.set_liveness_timer(
            "unreachable", agent_id, now.monotonic_s + c.options.agent_timeout_s, now
        )


# --- Completing registration ---------------------------------------------------------------------


def _complete(c: Cluster, admission: Admission, checked: _Validated, now: Now) -> None:
    """Add a durably admitted agent to the cluster and send it REGISTERED."""
    agent_id, info, call = admission.agent_id, admission.info, admission.register
    known, expected = c.agents.get(agent_id), c.expected.pop(agent_id, None)
    was_unreachable = known is not None and known.unreachable is not None
    changed = known is not None and _hosts_differ(known.info, info)
    amount = checked.amount
    if known is None:
        agent = Agent(agent_id, info, host_of(info), amount, call.version, registered=now)
        c.agents[agent_id] = agent
    else:
        agent = known
        _displace(c, agent, now)
        agent.set_info(info)
        agent.host, agent.total = host_of(info), amount
        agent.version, agent.reregistered = call.version, now
    c.addresses.put(agent_id, info)
    c.unreachable.pop(agent_id, None)
    c.removals.discard(agent_id)
    c.ledger.put_agent(agent_id, amount, checked.charged, checked.max_overdraft)
    agent.capabilities = tuple(each.type for each in call.capabilities[:])
    agent.link, agent.disconnected, agent.unreachable = admission.link, None, None
    agent.leaving, agent.access_token = False, call.access_token
    c.caller(admission.link).record("register_agent", agent=agent_id, hostname=info.hostname)
    c.agent_of_link[admission.link] = agent_id
    c.contact.note(agent_id)
    agent.stream_attempt = admission.stream_attempt
    agent.pings_unanswered, agent.can_lend = 0, call.slows_lenders
    # The agent may have restarted with sampling turned off.
    agent.network = None
    agent.origin, agent.problems = call.origin, health.parse(call.problems)
    devices.record(c, agent, call.devices)
    c.timers.cancel(("unreachable", agent_id))
    c.timers.cancel(("expected", agent_id))
    liveness.schedule_ping(c, agent_id, now)
    first = known is None and expected is None
    c.counters["agents_registered" if first else "agents_reregistered"] += 1
    identity.drop_outdated_drain(c, agent_id, call, now)
    draining.restore(c, agent)
    c.publish_agent(agent, now, attributes_changed=changed)
    _send_registered(c, agent)
    security_policy.on_registered(c, agent, call, now)
    service_addresses.on_registered(c, agent, call)
    draining.on_registered(c, agent, call.draining, now)
    reregistration.merge_report(c, agent, checked.report, was_unreachable or first, now)
    idle_gpus.review(c, agent, now)
    gpu_intrusions.review(c, agent, now)
    recovery.on_registered(c, agent_id, now)
    identity.on_registered(c, agent_id, call, now)


def _hosts_differ(old: pb.AgentInfo, new: pb.AgentInfo) -> bool:
    """Return whether attributes, domain or runtimes changed, which invalidates decline filters."""
    return (
        list(old.attributes) != list(new.attributes)
        or old.domain != new.domain
        or host_of(old) != host_of(new)
    )


def _send_registered(c: Cluster, agent: Agent) -> None:
    event = agent_pb2.Event(type=agent_pb2.Event.REGISTERED)
    registered = event.registered
    registered.agent_id.value = agent.agent_id
    registered.ping_timeout_seconds = c.options.agent_ping_s * c.options.agent_max_missed_pings
    registered.master_info.CopyFrom(c.info)
    registered.protocol_version = c.options.protocol_version
    registered.accepts_network_usage = registered.accepts_security_status = True
    registered.accepts_health = registered.accepts_devices = registered.accepts_pauses = True
    registered.max_kill_grace_seconds = c.options.max_kill_grace_s
    if c.identity.position is not None and not c.identity.is_suspect:
        registered.position.CopyFrom(c.identity.position)
    c.to_agent(agent, event)


def _displace(c: Cluster, agent: Agent, now: Now) -> None:
    """Rescind the agent's offers and close its previous stream."""
    offer_lifecycle.drop_all(c, agent.offers, "the agent registered again", now, notify=True)
    if agent.link is not None:
        del c.agent_of_link[agent.link]
        c.outbox.close(agent.link, "the agent registered again")
        agent.link = None
