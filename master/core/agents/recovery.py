"""Recover cluster state from the registry at the start of a leader term.

The registry lists the agents; they report their tasks and frameworks when they re-register. Until
then an agent is "expected", and gets the full re-registration timeout from the start of the term.
Timeouts are extended while peers keep reconnecting, because a missing peer may be in the backlog.
Offers are paused until most agents are back, because shares are wrong before that.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Final

from google.protobuf.message import DecodeError

from master.core.agents import liveness, registry_record
from master.core.roles import past_usage, places
from master.core.roles.policies import read_role
from master.core.state import calendar
from master.core.state.cluster import Cluster
from master.core.state.machines import Machines
from master.core.state.records import ExpectedAgent, Recovery
from master.core.state.registry import (
    ACCOUNT_WORK,
    AGENT,
    CALENDAR,
    CLUSTER,
    FRAMEWORK_OWNER,
    MAINTENANCE,
    PAST_USAGE,
    PLACES,
    PLAN,
    PLAN_CLOCK,
    RESTORATION,
    ROLE,
    SECURITY_POLICY,
    WEIGHT,
)
from master.core.tasks import account_work
from mesos_py.allocation import PolicyChanged
from mesos_py.base.clock import Now
from mesos_py.base.ids import check_id, check_role
from mesos_py.errors import InvalidValue, MesosPyError
from mesos_py.policy import DEFAULT_POLICY, RolePolicy, check_weight
from mesos_py.resources import Resources
from mesos_py.v1 import calendar_pb2 as cal
from mesos_py.v1 import registry_pb2 as reg
from mesos_py.v1 import security_pb2
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.plan_pb2 import Revision

# If roles have limits, offers resume after a failover once no agent has re-registered for this
# long.
_QUIET_S: Final = 1.0
# Whenever a peer reconnects, the peers that are still missing get at least this fraction of their
# timeout to follow. By default that is 30 s, which covers two connection attempts with backoff.
GRACE_SHARE: Final = 0.4
# Key -> a function that decodes the record, and raises if it is damaged.
_SINGLE_RECORDS: Final[dict[str, Callable[[bytes], object]]] = {
    SECURITY_POLICY: security_pb2.Revision.FromString,
    CLUSTER: reg.Cluster.FromString,
    RESTORATION: reg.Restoration.FromString,
    PLAN_CLOCK: pb.TimeInfo.FromString,
    MAINTENANCE: lambda value: Machines(reg.Maintenance.FromString(value)),
    PAST_USAGE: lambda value: past_usage.read(reg.PastUsage.FromString(value)),
    PLACES: lambda value: places.read(reg.Places.FromString(value)),
}


def recover(c: Cluster, records: Mapping[str, bytes], now: Now) -> None:
    """Load the registry records. Call once, before any other input."""
    valid: dict[str, bytes] = {}
    found: dict[str, reg.Agent] = {}
    for key, value in records.items():
        try:
            agent = _read(key, value)
        except (DecodeError, MesosPyError) as error:
            # Leave the record in storage; re-registration overwrites it.
            why = error.message if isinstance(error, MesosPyError) else "cannot be decoded"
            c.drop("registry-record-damaged", record=key, why=why)
            continue
        valid[key] = value
        if agent is not None:
            found[key.removeprefix(AGENT)] = agent
    c.registry.load(valid)
    c.machines = c.latest_machines = Machines(c.registry.read(MAINTENANCE, reg.Maintenance()))
    stored = c.registry.encoded(CALENDAR).items()
    reservations = [_read_reservation(key, value) for key, value in stored]
    c.calendar = c.latest_calendar = calendar.Calendar({each.name: each for each in reservations})
    c.review_calendar(now)
    past_usage.start(c, now)
    _restore_policies(c)
    _restore_agents(c, found, now)
    c.owners.restore(now)
    account_work.recover(c, now)
    places.recover(c, now)
    pause_offers(c, now)


def _read(key: str, value: bytes) -> reg.Agent | None:
    """Validate a registry record, and return it if it describes an agent."""
    if key.startswith(AGENT):
        agent = reg.Agent.FromString(value)
        agent_id = check_id("agent_info.id", key.removeprefix(AGENT))
        if agent.info.id.value != agent_id:
            raise InvalidValue("agent_info.id", agent.info.id.value, f"is stored under {agent_id}")
        Resources.from_proto("agent_info.resources", agent.info.resources)
        return agent
    if key.startswith(WEIGHT):
        role = check_role("role", key.removeprefix(WEIGHT))
        check_weight(role, reg.Weight.FromString(value).weight)
    elif key.startswith(ROLE):
        role = check_role("role", key.removeprefix(ROLE))
        read_role(role, reg.Role.FromString(value))
    elif key.startswith(FRAMEWORK_OWNER):
        reg.Owner.FromString(value)
    elif key.startswith(ACCOUNT_WORK):
        reg.AccountWork.FromString(value)
    elif key.startswith(PLAN):
        if key != f"{PLAN}{Revision.FromString(value).version}":
            raise InvalidValue("key", key, "does not match the version of the plan")
    elif key.startswith(CALENDAR):
        _read_reservation(key, value)
    elif key in _SINGLE_RECORDS:
        _SINGLE_RECORDS[key](value)
    return None


def _read_reservation(key: str, value: bytes) -> calendar.Reservation:
    reservation = calendar.parse(cal.Reservation.FromString(value))
    if key != CALENDAR + reservation.name:
        raise InvalidValue("key", key, "does not match the name of the reservation")
    return reservation


def _restore_policies(c: Cluster) -> None:
    """Restore the stored role policies, which take precedence over flags."""
    found: dict[str, RolePolicy] = {}
    for key in c.registry.keys(ROLE):
        role = key.removeprefix(ROLE)
        record = c.registry.read(key, reg.Role()) or reg.Role()
        weight = c.default_policy(role).weight
        found[role] = replace(read_role(role, record), weight=weight)
    for key in c.registry.keys(WEIGHT):
        role = key.removeprefix(WEIGHT)
        weight = (c.registry.read(key, reg.Weight()) or reg.Weight()).weight
        found[role] = replace(found.get(role, DEFAULT_POLICY), weight=weight)
    for role, policy in found.items():
        c.policies[role] = c.latest_policies[role] = policy
        c.allocator.tell(PolicyChanged(role, policy))


def _restore_agents(c: Cluster, found: Mapping[str, reg.Agent], now: Now) -> None:
    gone: list[tuple[float, str]] = []
    absent: list[tuple[float, str]] = []
    for agent_id, record in found.items():
        if record.HasField("gone_time"):
            gone.append((record.gone_time.nanoseconds / 1e9, agent_id))
        elif record.HasField("unreachable_time"):
            absent.append((record.unreachable_time.nanoseconds / 1e9, agent_id))
        else:
            expect(c, agent_id, record.info, now)
    for wall_s, agent_id in sorted(gone):
        registry_record.remember_gone(c, agent_id, wall_s, now)
    for wall_s, agent_id in sorted(absent):
        since = Now(now.monotonic_s, wall_s)
        liveness.add_unreachable(c, ExpectedAgent(agent_id, found[agent_id].info), since)
    liveness.prune(c, now)
    c.recovery = Recovery(total=len(c.expected), missing=set(c.expected), known=frozenset(found))


# --- Expected agents -----------------------------------------------------------------------------


def expect(c: Cluster, agent_id: str, info: pb.AgentInfo, now: Now) -> None:
    """Start the re-registration timeout for an admitted agent that is not connected."""
    c.expected[agent_id] = ExpectedAgent(agent_id, info)
    c.contact.note(agent_id)
    c.addresses.put(agent_id, info)
    c.set_liveness_timer("expected", agent_id, now.monotonic_s + c.options.agent_timeout_s, now)


def stop_expecting(c: Cluster, agent_id: str) -> None:
    """Stop waiting for an expected agent that cannot return."""
    del c.expected[agent_id]
    c.contact.note(agent_id)
    c.addresses.forget(agent_id)
    c.timers.cancel(("expected", agent_id))
    c.removals.discard(agent_id)
    c.recovery.missing.discard(agent_id)


def on_timeout(c: Cluster, agent_id: str, now: Now) -> None:
    """Handle an expected agent's re-registration timeout.

    If more than `recovery_removal_percent` of the agents are missing, restart the timeout. The
    likely cause is then a network partition or another cluster's registry.
    """
    recovery, options = c.recovery, c.options
    missing = len(recovery.missing)
    maximum = options.recovery_removal_percent * recovery.total
    if agent_id in recovery.missing and missing * 100 > maximum:
        if not recovery.postponed:
            c.drop("too-many-agents-missing", missing=missing, expected=recovery.total)
        recovery.postponed = True
        c.set_liveness_timer("expected", agent_id, now.monotonic_s + options.agent_timeout_s, now)
        return
    recovery.postponed = False
    why = f"did not re-register within {options.agent_timeout_s:g} s of a change of leader"
    liveness.queue_unreachable(c, agent_id, why, now)


def extend_timeout(c: Cluster, kind: str, name: str, timeout_s: float, now: Now) -> bool:
    """Extend an expired liveness timer while peers are reconnecting. Return whether extended."""
    until_s = c.recovery.arrival_s + GRACE_SHARE * timeout_s
    if until_s <= now.monotonic_s:
        return False
    c.counters["timeouts_extended"] += 1
    c.set_liveness_timer(kind, name, until_s, now)
    return True


def on_registered(c: Cluster, agent_id: str, now: Now) -> None:
    """Record that an agent registered, and resume offers if enough agents are back."""
    recovery = c.recovery
    if agent_id in recovery.missing:
        # Only an agent's first re-registration extends the other timeouts. Otherwise a flapping
        # agent could keep a dead agent from ever timing out.
        recovery.missing.remove(agent_id)
        recovery.arrival_s = now.monotonic_s
    if not (recovery.held and _enough_registered(c)):
        return
    if recovery.missing and _has_limits(c):
        # Wait briefly for more agents. Their tasks do not count against role limits yet, so offers
        # could take a role over its limit.
        c.timers.set(("holdoff", ""), min(recovery.held_until_s, now.monotonic_s + _QUIET_S))
    else:
        resume_offers(c, now)


# --- Hold-off ------------------------------------------------------------------------------------


def pause_offers(c: Cluster, now: Now) -> None:
    """Pause offers for a limited time, unless enough agents have re-registered."""
    c.recovery.held = not _enough_registered(c)
    if c.recovery.held:
        c.recovery.held_until_s = now.monotonic_s + c.options.allocation_recovery_timeout_s
        c.timers.set(("holdoff", ""), c.recovery.held_until_s)


def _has_limits(c: Cluster) -> bool:
    limits = (p.limit or p.user_limit or p.user_jobs is not None for p in c.policies.values())
    return c.plans.plan is not None or any(limits)


def _enough_registered(c: Cluster) -> bool:
    recovery = c.recovery
    back = recovery.total - len(recovery.missing)
    return back >= recovery.total * c.options.allocation_recovery_factor


def resume_offers(c: Cluster, now: Now) -> None:
    """Resume offers after a failover, unless the registry seems to be empty or outdated."""
    c.recovery.held = c.identity.is_suspect
    c.timers.cancel(("holdoff", ""))
    c.request_allocation(now)


def findings(c: Cluster) -> list[str]:
    """Describe how the ongoing recovery affects offers, for EXPLAIN."""
    recovery = c.recovery
    found: list[str] = []
    back = recovery.total - len(recovery.missing)
    if c.identity.is_suspect:
        found.append(c.identity.warning)
    elif recovery.held:
        found.append(f"offers are paused until agents re-register: {back} of {recovery.total}")
    elif recovery.missing and not recovery.postponed:
        found.append(f"only {back} of {recovery.total} agents have re-registered with this leader")
    if recovery.postponed:
        found.append(
            f"{len(recovery.missing)} of {recovery.total} agents have not re-registered since the "
            "change of leader; that exceeds the removal limit, so none is marked unreachable"
        )
    return found
