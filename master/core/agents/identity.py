"""Detect a registry that is empty, outdated or another cluster's.

The registry numbers its changes with a counter, the *mark*, and records the range of marks of each
leader term. Agents and masters remember a *position*: the cluster ID and the latest mark that they
saw.

Suppose that a snapshot is taken at mark 105, and that the cluster continues to 120. A leader that
starts from the snapshot does not continue with 106, because each term starts at the current time,
say 900. An agent then reports 120, which lies in none of the recorded ranges. The lost changes thus
stay detectable however many changes and failovers follow.

Such a leader is *suspect* until the operator restores a backup or accepts the registry. Either
action is a *rewind*, after which earlier marks no longer raise suspicion.

An agent that reports an unknown mark is a *dissenter*. A single dissenter may have got its mark
from a copy of the cluster, so the other agents decide: a second dissenter confirms the loss, and an
agent that agrees with the registry refutes the loss. Unless the loss is confirmed, the dissenter is
refused, which preserves both its tasks and its mark.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from functools import partial
from itertools import islice
from typing import Final

from master.core.agents import liveness, recovery, registry_record
from master.core.offers import offer_lifecycle
from master.core.state.cluster import Cluster
from master.core.state.registry import ACCOUNT_WORK, AGENT, CLUSTER, PAST_USAGE, PLACES, RESTORATION
from mesos_py.base.clock import Now
from mesos_py.base.cluster_ids import are_copies
from mesos_py.errors import Unavailable, shortened
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import registry_pb2 as reg

# Registry changes within this interval increment the change counter (the mark) only once.
MARK_S: Final = 1.0
MAX_TERMS: Final = 100
# The number of agents that are sent each new value of the registry's change counter. A few are
# enough: two agents can reveal a lost registry, and each recipient must sync the value to disk.
WITNESSES_PER_MARK: Final = 32
_MAX_FORMER_IDS: Final = 16
_MAX_ID_LENGTH: Final = 64
_MAX_STRAYS: Final = 1000
_REVIEW_S: Final = 1.0
# The timers that can kill tasks. They are postponed while the registry is suspected to be outdated.
DESTRUCTIVE_TIMERS: Final = frozenset({"failover", "drained", "revoke"})


def start(c: Cluster, remembered: reg.Position | None, now: Now) -> None:
    """Check the registry against the cluster ID and change counter that this master last saw.

    Call once, after `recover`.
    """
    state = c.identity
    record = state.record = c.registry.read(CLUSTER, reg.Cluster()) or reg.Cluster()
    if not record.id:
        # This leader's master ID is random, so it can serve as the new cluster's ID.
        state.is_new, record.id = True, c.info.id
        record.created.nanoseconds = int(now.wall_s * 1e9)
    restoration = c.registry.read(RESTORATION, reg.Restoration())
    if restoration is not None and restoration.id != record.restoration_id:
        record.restoration_id = restoration.id
        _rewind(c, restoration, now)
    else:
        if remembered is not None and not (state.is_confirmed or continues(record, remembered)):
            _suspect(c, f"master {c.info.hostname}", remembered)
        _add_term(record, now)
    if state.is_suspect:
        _hold_offers(c, now)
    _await_agents(c, now)
    c.registry.on_write = partial(_on_write, c)
    _store(c, now)


def continues(record: reg.Cluster, seen: reg.Position) -> bool:
    """Return whether the registry has all changes up to `seen`, a cluster ID and change number.

    The result is also true if an operator restored or accepted the registry after `seen`.
    """
    # If `seen` predates the operator's decision, do not even compare the cluster IDs. `seen` may
    # come from the registry that a restore replaced.
    is_excused = seen.mark < record.rewind_mark
    return is_excused or (seen.cluster_id == record.id and _contains(record, seen.mark))


def _contains(record: reg.Cluster, mark: int) -> bool:
    """Return whether the registry has change number `mark`, or the change is too old to tell."""
    terms = record.terms
    return not terms or mark < terms[0].first or any(t.first <= mark <= t.last for t in terms)


def _add_term(record: reg.Cluster, now: Now) -> None:
    first = max(int(now.wall_s * 1e6), record.terms[-1].last + 1 if record.terms else 1)
    record.terms.add(first=first, last=first)
    del record.terms[:-MAX_TERMS]


# --- Marks ---------------------------------------------------------------------------------------


def _on_write(c: Cluster, keys: Collection[str], now: Now) -> None:
    if ("mark", "") not in c.timers and any(
        key not in (CLUSTER, PAST_USAGE, PLACES) and not key.startswith(ACCOUNT_WORK)
        for key in keys
    ):
        c.timers.set(("mark", ""), now.monotonic_s + MARK_S)


def advance(c: Cluster, _: str, now: Now) -> None:
    """Increment and store the registry's change counter after recent writes."""
    c.identity.record.terms[-1].last += 1
    _store(c, now, WITNESSES_PER_MARK)


def _store(c: Cluster, now: Now, witnesses: int | None = None) -> None:
    """Store the cluster ID and change counter, then send them to agents to remember.

    `witnesses` is the number of agents to notify, or None for all.
    """
    state = c.identity
    position = reg.Position(cluster_id=state.record.id, mark=state.record.terms[-1].last)
    was_suspect = state.is_suspect

    def on_durable(_: Now) -> None:
        # If the registry may be outdated, do not overwrite the change counters that this master and
        # the agents remember. Those counters are the evidence that changes were lost.
        if not (was_suspect or state.is_suspect):
            state.position = position
            event = agent_pb2.Event(type=agent_pb2.Event.REGISTRY_POSITION, position=position)
            # `c.pings` rotates, so different agents are chosen each time.
            for agent_id in islice(filter(state.witnesses.__contains__, c.pings), witnesses):
                c.to_agent(c.agents[agent_id], event)
        state.on_change()

    c.registry.write({CLUSTER: state.record}, on_durable, now)


# --- Agents --------------------------------------------------------------------------------------


def observe(c: Cluster, call: agent_pb2.Call.Register, now: Now) -> None:
    """Check the registry against the cluster ID and change counter that an agent last saw."""
    state, record, seen = c.identity, c.identity.record, call.position
    if not (record.id and seen.cluster_id) or seen.cluster_id in record.former_ids:
        return
    if are_copies(seen.cluster_id, record.id):
        return
    if seen.cluster_id == record.id:
        if _dissents(c, seen):
            _on_dissent(c, call, now)
        else:
            _on_agreement(c, call.agent_info.id.value, now)
    elif state.is_confirmed or record.awaits_agents:
        _add_former_id(record, seen.cluster_id)
        _store(c, now, witnesses=0)
    elif _proves_foreign_registry(c, call.agent_info.id.value, now):
        _freeze(c, call, now)


def _dissents(c: Cluster, seen: reg.Position) -> bool:
    """Return whether a mark of this cluster is unknown, and no known loss explains the mark."""
    state = c.identity
    return not (state.is_confirmed or state.is_chosen or _contains(state.record, seen.mark))


def _on_dissent(c: Cluster, call: agent_pb2.Call.Register, now: Now) -> None:
    state, agent_id = c.identity, shortened(call.agent_info.id.value) or "?"
    is_repeated = agent_id in state.dissenters
    state.agreeing.discard(agent_id)
    state.dissenters = _recent(c, state.dissenters, now) | {agent_id: now.monotonic_s}
    if len(state.dissenters) > 1 or state.record.sole_dissenter not in ("", agent_id):
        _freeze(c, call, now)
    elif not (state.agreeing or state.is_suspect):
        # Do not wait for the other agents: an outdated registry could kill tasks in the meantime.
        has_others = any(each != agent_id for each in (*c.agents, *c.expected, *c.unreachable))
        _freeze(c, call, now, sole_dissenter=agent_id if has_others else "")
    elif not is_repeated:
        # The mark may be from a newer leader. In that case this write fails and ends the term.
        _store(c, now, witnesses=0)


def _on_agreement(c: Cluster, agent_id: str, now: Now) -> None:
    state = c.identity
    if AGENT + agent_id not in c.registry:
        return
    state.agreeing.add(agent_id)
    if state.record.sole_dissenter:
        state.record.suspicion = state.record.sole_dissenter = ""
        _resend_withheld(c, now)
        _store(c, now)
        recovery.pause_offers(c, now)
        c.request_allocation(now)


def _recent(c: Cluster, attempts: dict[str, float], now: Now) -> dict[str, float]:
    """Return the entries of the refused agents that are still trying to register."""
    since_s = now.monotonic_s - c.options.agent_timeout_s
    return {key: at_s for key, at_s in attempts.items() if at_s > since_s}


def _proves_foreign_registry(c: Cluster, agent_id: str, now: Now) -> bool:
    """Record an agent whose cluster ID differs from the registry's.

    Returns true if the mismatch suggests a wrong registry, rather than a stray agent.
    """
    state = c.identity
    if AGENT + agent_id in c.registry:
        # The registry knows this agent. If this leader had to create the cluster ID (`is_new`), the
        # registry must be an old copy, from before the cluster got its ID.
        return state.is_new and not state.is_chosen and state.agreeing <= {agent_id}
    state.strays = _recent(c, state.strays, now)
    if len(state.strays) < _MAX_STRAYS:
        state.strays[shortened(agent_id)] = now.monotonic_s
    known = len(c.agents) + len(c.expected) + len(c.admissions)
    return not known or len(state.strays) > max(1, known - len(c.unreachable))


def require_member(c: Cluster, call: agent_pb2.Call.Register) -> None:
    """Raise Unavailable if an agent belongs to another cluster. The agent keeps its tasks."""
    record, theirs = c.identity.record, call.position.cluster_id
    if theirs == record.id and _dissents(c, call.position):
        raise Unavailable(
            "only this agent has seen changes that the registry lacks; if the agent comes from a "
            "copy of this cluster, run it once with --recover cleanup, which ends its tasks"
        )
    if not record.id or theirs in ("", record.id, *record.former_ids):
        return
    if are_copies(theirs, record.id) or AGENT + call.agent_info.id.value not in c.registry:
        raise Unavailable(
            f"the agent belongs to cluster {shortened(theirs)}, and this is cluster {record.id}; "
            "correct its --master, or run it once with --recover cleanup, which ends its tasks"
        )


def may_be_outdated(c: Cluster, call: agent_pb2.Call.Register) -> bool:
    """Return whether the agent may have received newer commands than the registry records."""
    return c.identity.is_suspect or 0 < call.position.mark < c.identity.record.rewind_mark


def drop_outdated_drain(c: Cluster, agent_id: str, call: agent_pb2.Call.Register, now: Now) -> None:
    """Cancel a drain that only an outdated registry still records. The agent stays deactivated."""
    if call.draining or not may_be_outdated(c, call):
        return
    record = registry_record.record_of(c, agent_id)
    if record is not None and record.HasField("drain_info"):
        c.drop("restored-drain-cancelled", agent=agent_id)
        record.ClearField("drain_info")
        c.registry.write({AGENT + agent_id: record}, registry_record.noop, now)


def on_registered(c: Cluster, agent_id: str, call: agent_pb2.Call.Register, now: Now) -> None:
    """Record that an agent has registered and reported its tasks."""
    state = c.identity
    (state.witnesses.add if call.HasField("position") else state.witnesses.discard)(agent_id)
    if call.HasField("position") and not state.is_suspect:
        state.agreeing.add(agent_id)
    if state.first_report_s is None:
        state.first_report_s = now.monotonic_s
    if state.record.rewind.id:
        state.reported.add(agent_id)
        state.on_change()


# --- Suspicion -----------------------------------------------------------------------------------


def _freeze(c: Cluster, call: agent_pb2.Call.Register, now: Now, sole_dissenter: str = "") -> None:
    _suspect(c, f"agent {shortened(call.agent_info.hostname)}", call.position, sole_dissenter)
    _hold_offers(c, now)
    _store(c, now)


def _suspect(c: Cluster, witness: str, seen: reg.Position, sole_dissenter: str = "") -> None:
    state, record = c.identity, c.identity.record
    record.sole_dissenter = sole_dissenter
    theirs = seen.cluster_id[:_MAX_ID_LENGTH]
    if theirs == record.id:
        record.suspicion = f"it is older than the registry that {witness} has seen"
    else:
        own = "it was empty" if state.is_new else f"it belongs to cluster {record.id}"
        record.suspicion = f"{own}, but {witness} belongs to cluster {theirs}"
        _add_former_id(record, theirs)
    # Remember the cluster ID and change counter in `seen`, not those of the doubtful registry.
    # Otherwise this master would distrust the correct registry if the operator brings it back.
    # Omit a sole dissenter's counter, or this master would confirm the loss after a restart.
    state.position = reg.Position(cluster_id=theirs, mark=0 if sole_dissenter else seen.mark)


def _add_former_id(record: reg.Cluster, cluster_id: str) -> None:
    record.former_ids.append(cluster_id[:_MAX_ID_LENGTH])
    del record.former_ids[:-_MAX_FORMER_IDS]


def _hold_offers(c: Cluster, now: Now) -> None:
    c.recovery.held = True
    offer_lifecycle.drop_all(c, list(c.offers), "the registry is suspect", now, notify=True)


def accept(c: Cluster, done: Callable[[], None], now: Now) -> None:
    """Accept a registry that seemed outdated, and call `done` once the decision is durable."""
    state = c.identity
    if state.is_suspect:
        choice = reg.Restoration(id=f"{c.info.id}-{state.record.terms[-1].last}")
        choice.restore_time.nanoseconds = int(now.wall_s * 1e9)
        _rewind(c, choice, now)
        state.position = None
        state.reported.update(c.agents)
        _resend_withheld(c, now)
        _await_agents(c, now)
        _store(c, now)
        recovery.resume_offers(c, now)
    c.registry.write({}, lambda _: done(), now)


def _resend_withheld(c: Cluster, now: Now) -> None:
    # Commands such as kills were withheld while the registry was in doubt. Make the affected
    # agents re-register, which resends the commands that still apply.
    for agent_id in sorted(c.identity.withheld & c.agents.keys()):
        liveness.force_reregistration(c, c.agents[agent_id], "the registry is trusted again", now)
    c.identity.withheld.clear()


def _rewind(c: Cluster, choice: reg.Restoration, now: Now) -> None:
    record = c.identity.record
    _add_term(record, now)
    del record.terms[:-1]
    record.rewind.CopyFrom(choice)
    record.rewind_mark, record.suspicion, record.sole_dissenter = record.terms[0].first, "", ""
    record.awaits_agents = c.identity.is_chosen = True


def _await_agents(c: Cluster, now: Now) -> None:
    if c.identity.record.awaits_agents:
        if not (c.agents or c.expected):
            c.identity.first_report_s = now.monotonic_s
        c.timers.set(("reports", ""), now.monotonic_s)


def review_reports(c: Cluster, _: str, now: Now) -> None:
    """End the wait for agents that follows restoring or accepting a registry, if it is time.

    The master relies on a timeout and cannot simply count the agents, because an outdated registry
    does not list the agents that joined later.
    """
    first_s, timeout_s = c.identity.first_report_s, c.options.agent_timeout_s
    if (
        first_s is None
        or c.admissions
        or now.monotonic_s < max(first_s, c.recovery.arrival_s) + recovery.GRACE_SHARE * timeout_s
        or (c.recovery.missing and now.monotonic_s < first_s + timeout_s)
    ):
        c.timers.set(("reports", ""), now.monotonic_s + _REVIEW_S)
    else:
        c.identity.record.awaits_agents = False
        _store(c, now, witnesses=0)
