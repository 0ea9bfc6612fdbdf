"""Stream the cell state to frameworks: a snapshot, then the agents that have changed.

A watcher has at most one unacknowledged update, or two pages of a snapshot. Changes made in the
meantime are merged, so a slow scheduler neither fills its queue nor delays its status updates.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping
from itertools import islice
from typing import Final

from master.core.roles.access import role_refusal
from master.core.state.cluster import Cluster
from master.core.state.disclosure import Disclosure
from master.core.state.records import Framework
from master.core.state.transactions import Watcher
from master.core.validation.permissions import authorize_roles
from mesos_py.allocation import ClaimGate, Outlook, Tenant
from mesos_py.base.clock import Now
from mesos_py.cell.tables import fill_table
from mesos_py.errors import InvalidValue, MesosPyError
from mesos_py.security.authorization.actions import Action
from mesos_py.security.authorization.launches import effective_user
from mesos_py.v1 import cell_pb2 as cell
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb

# Bounds the size of an update and the time for which encoding it blocks the master.
MAX_ROWS: Final = 2500
_NO_OUTLOOK: Final = Outlook()

# Watchers that keep up get the same rows, which are encoded once.
# The key is (tasks, viewer, agent IDs).
type _EncodedRows = dict[tuple[bool, bool, str | None, tuple[str, ...]], cell.Update]


def gate_for(c: Cluster, framework: Framework, role: str, now: Now) -> ClaimGate:
    """Return the allocator's rules for claims. Raises InvalidValue if it accepts none."""
    gate = c.allocator.claim_gate(framework.framework_id, role, c.ledger, now.monotonic_s)
    if gate is None:
        name = type(c.allocator).__name__
        raise InvalidValue("--allocator", name, "does not accept transactions of this framework")
    return gate


def watch(c: Cluster, framework: Framework, call: cell.Watch, now: Now) -> None:
    """Handle WATCH_CELL."""
    if call.stop:
        stop(c, framework)
    else:
        try:
            _authorize(c, framework)
            for role in framework.allowed_roles:
                gate_for(c, framework, role, now)
        except MesosPyError as error:
            c.refuse_call(framework, sched.Call.WATCH_CELL, error, now)
            return
        if c.ledger.changed is None:
            c.ledger.changed = {}
        watcher = c.transactions.watchers.setdefault(framework.framework_id, Watcher(call.tasks))
        watcher.tasks, watcher.restart = call.tasks, True
        queue_outlooks(c)
    c.publish_framework(framework, now)


def stop(c: Cluster, framework: Framework) -> None:
    """Stop the framework's updates, if any."""
    c.transactions.watchers.pop(framework.framework_id, None)
    if not c.transactions.watchers:
        c.ledger.changed = None


def acknowledge(c: Cluster, framework: Framework) -> None:
    """Handle ACKNOWLEDGE_CELL."""
    watcher = c.transactions.watchers.get(framework.framework_id)
    if watcher is not None and watcher.unacknowledged:
        watcher.unacknowledged -= 1


def queue_outlooks(c: Cluster) -> None:
    """Queue each shared-state scheduler's `Outlook` if the last allocation cycle changed it."""
    if c.transactions.watchers:
        outlooks = c.allocator.outlooks()
        for framework_id, watcher in c.transactions.watchers.items():
            watcher.set_outlook(outlooks.get(framework_id, _NO_OUTLOOK))


def due_s(c: Cluster) -> float | None:
    """Return the time at which `send_updates` has work to do, or None."""
    state = c.transactions
    waiting = bool(c.ledger.changed)
    for watcher in state.watchers.values():
        if watcher.wants_page or watcher.wants_urgent_update:
            return 0.0
        waiting = waiting or watcher.wants_update
    return max(0.0, state.updated_s + c.options.transactions.update_interval_s) if waiting else None


def send_updates(c: Cluster, now: Now) -> None:
    """Send each watcher that is ready the next part of its backlog.

    Changes are sent once per interval. The pages of a snapshot and urgent updates do not wait.
    """
    state, due = c.transactions, due_s(c)
    if due is None or due > now.monotonic_s:
        return
    periodic = state.updated_s + c.options.transactions.update_interval_s <= now.monotonic_s
    if periodic:
        state.updated_s = now.monotonic_s
        _queue_changes(c)
    encoded: _EncodedRows = {}
    for framework_id, watcher in list(state.watchers.items()):
        is_due = watcher.wants_update if periodic else watcher.wants_urgent_update
        if not (watcher.wants_page or is_due):
            continue
        framework = c.frameworks[framework_id]
        # Authorize the watch again, because the framework's roles may have changed.
        if _is_still_allowed(c, framework, now):
            _send_update(c, framework, watcher, encoded, now)


def reauthorize(c: Cluster, now: Now) -> None:
    """End the cell state subscriptions that the ACLs no longer allow."""
    for framework_id in list(c.transactions.watchers):
        _is_still_allowed(c, c.frameworks[framework_id], now)


def _authorize(c: Cluster, framework: Framework) -> None:
    authorize_roles(framework.caller, Action.WATCH_CELL_STATE, framework.roles)
    # If a job's owner may no longer use its role, refuse the watch. The job then waits and shows
    # this reason, instead of failing every launch.
    for role in framework.withdrawn_roles if framework.caller.is_job else ():
        if (refusal := role_refusal(c, framework.caller, role)) is not None:
            raise refusal


def _is_still_allowed(c: Cluster, framework: Framework, now: Now) -> bool:
    """Return whether the framework may still watch the cell state. If not, end its watch."""
    try:
        _authorize(c, framework)
    except MesosPyError as error:
        stop(c, framework)
        c.publish_framework(framework, now)
        c.refuse_call(framework, sched.Call.WATCH_CELL, error, now)
        return False
    return True


def _queue_changes(c: Cluster) -> None:
    changed, c.ledger.changed = c.ledger.changed or {}, {}
    for watcher in c.transactions.watchers.values():
        backlog, known = watcher.backlog, watcher.known
        for agent_id in changed:
            if agent_id in known or c.ledger.has(agent_id):
                backlog.setdefault(agent_id, False)
            elif not watcher.snapshot_left:
                # The agent came and went unseen. Forgetting it keeps the backlog bounded.
                backlog.pop(agent_id, None)


def _send_update(
    c: Cluster, framework: Framework, watcher: Watcher, encoded: _EncodedRows, now: Now
) -> None:
    event = sched.Event(type=sched.Event.CELL)
    update = event.cell
    if watcher.restart:
        _begin_snapshot(c, framework, watcher, update.snapshot)
    page = {agent_id: watcher.backlog.pop(agent_id) for agent_id in _first(watcher.backlog)}
    watcher.snapshot_left = max(0, watcher.snapshot_left - len(page))
    update.incomplete = watcher.snapshot_left > 0
    present, described = [], []
    for agent_id, describe in page.items():
        if c.ledger.has(agent_id):
            present.append(agent_id)
            if describe or agent_id not in watcher.known:
                described.append(agent_id)
        elif agent_id in watcher.known:
            watcher.known.remove(agent_id)
            update.removed.append(agent_id)
    if described:
        _describe(c, framework, described, update, now)
        watcher.known.update(described)
    key = watcher.tasks, framework.is_gpu_capable, _viewer(framework, watcher), tuple(present)
    if (rows := encoded.get(key)) is None:
        rows = encoded[key] = cell.Update()
        _add_rows(c, framework, watcher, present, rows)
    update.MergeFrom(rows)
    _add_outlook(watcher, update)
    watcher.unacknowledged += 1
    watcher.is_urgent = False
    c.counters["cell_updates"] += 1
    c.to_framework(framework, event)


def _add_outlook(watcher: Watcher, update: cell.Update) -> None:
    if not watcher.outlook_due:
        return
    watcher.outlook_due, message = False, update.outlook
    message.SetInParent()
    message.blocked.extend(sorted(watcher.outlook.blocked))
    for need, counts in watcher.outlook.ready.items():
        for agent_id, count in counts.items():
            message.ready.add(need=need, agent_id=agent_id, count=count)


def _first(backlog: Mapping[str, bool]) -> list[str]:
    return list(islice(backlog, MAX_ROWS))


def _begin_snapshot(
    c: Cluster, framework: Framework, watcher: Watcher, snapshot: cell.Snapshot
) -> None:
    limits = c.options.transactions
    snapshot.epoch, snapshot.max_claims = c.transactions.epoch, limits.max_claims
    for role in framework.roles:
        allowed = framework.caller.may(Action.USE_PRECEDENCE, role)
        snapshot.max_precedence[role] = limits.precedence_for(role) if allowed else 0
    snapshot.tasks, snapshot.gpu_surplus_only = watcher.tasks, c.is_kept_to_gpu_surplus(framework)
    watcher.restart, watcher.known = False, set()
    watcher.outlook_due = watcher.outlook != _NO_OUTLOOK
    watcher.backlog = dict.fromkeys(c.agents, True)
    watcher.snapshot_left = len(watcher.backlog)


def _describe(
    c: Cluster, framework: Framework, agent_ids: list[str], update: cell.Update, now: Now
) -> None:
    agents = [c.agents[agent_id] for agent_id in agent_ids]
    gates = {
        role: c.allocator.claim_gate(framework.framework_id, role, c.ledger, now.monotonic_s)
        for role in framework.roles
    }
    add, disclosure = update.agents.add, Disclosure.to(c, framework)
    for agent in agents:
        message = add()
        message.info.MergeFromString(agent.encoded_info)
        if not disclosure.everything and agent.total.has_reserved:
            _hide_reservations(message.info, disclosure)
        if inactive := agent.why_inactive:
            message.inactive = inactive
        if agent.unavailability is not None:
            message.unavailability.MergeFrom(agent.unavailability)
        if agent.drain is not None and agent.draining and agent.drain.HasField("deadline"):
            message.drain_deadline.MergeFrom(agent.drain.deadline)
        if agent.network is not None:
            message.network.MergeFrom(agent.network)
        for role, gate in gates.items():
            if gate is not None and gate.excludes(agent.agent_id) is None:
                message.roles.append(role)
    fill_table(update.totals, [disclosure.resources(agent.total) for agent in agents])


def _hide_reservations(info: pb.AgentInfo, disclosure: Disclosure) -> None:
    for index, resource in reversed(list(enumerate(info.resources))):
        roles = [resource.role or "*", *(each.role for each in resource.reservations)]
        if not all(map(disclosure.role, roles)):
            del info.resources[index]


def attach_rows(
    c: Cluster, framework: Framework, agent_ids: Iterable[str], result: cell.CommitResult
) -> None:
    """Add the current state of agents to a result, so that a retry need not wait for an update."""
    watcher = c.transactions.watchers.get(framework.framework_id)
    may = framework.caller.may
    if watcher is not None and all(may(Action.WATCH_CELL_STATE, each) for each in framework.roles):
        present = [each for each in agent_ids if each in watcher.known and c.ledger.has(each)]
        _add_rows(c, framework, watcher, present, result.rows)
        if result.launched and present and watcher.outlook.ready:
            # Stop advertising the bookings on these agents, which the launch may have used up. The
            # next allocation cycle advertises any that remain.
            watcher.set_outlook(_without_bookings(watcher.outlook, set(present)))
            _add_outlook(watcher, result.rows)


def _without_bookings(outlook: Outlook, agent_ids: Container[str]) -> Outlook:
    ready = {
        need: left
        for need, counts in outlook.ready.items()
        if (left := {each: count for each, count in counts.items() if each not in agent_ids})
    }
    return Outlook(ready, outlook.blocked)


def _viewer(framework: Framework, watcher: Watcher) -> str | None:
    """Return the framework's ID if ACLs hide part of the cell state from it, or else None."""
    may_all = framework.caller.may_all
    sees_tasks = not watcher.tasks or may_all(Action.VIEW_FRAMEWORKS, Action.VIEW_TASKS)
    return None if sees_tasks and may_all(Action.VIEW_ROLES) else framework.framework_id


def _is_visible(c: Cluster, viewer: Framework, tenant: Tenant) -> bool:
    owner = c.frameworks.get(tenant.framework_id)
    task = owner.tasks.get(tenant.task_id) if owner is not None else None
    if owner is viewer or owner is None or task is None:
        return owner is viewer
    may, user = viewer.caller.may, effective_user(owner.info.user)
    return may(Action.VIEW_FRAMEWORKS, user) and may(Action.VIEW_TASKS, owner.user_of(task))


def _add_rows(
    c: Cluster, framework: Framework, watcher: Watcher, agent_ids: list[str], update: cell.Update
) -> None:
    ledger = c.ledger
    update.agent_ids.extend(agent_ids)
    update.versions.extend(map(ledger.version, agent_ids))
    free = [ledger.unallocated(agent_id) for agent_id in agent_ids]
    sees_all, disclosure = _viewer(framework, watcher) is None, Disclosure.to(c, framework)
    fill_table(update.free, free if sees_all else list(map(disclosure.resources, free)))
    for agent_id in agent_ids if framework.is_gpu_capable else ():
        if (since := c.busy_since(framework, agent_id)) is not None:
            update.busy_since[agent_id] = since
        if (models := c.agents[agent_id].gpu_models) is not None:
            update.gpu_models[agent_id].CopyFrom(models)
    if not watcher.tasks:
        return
    resources = []
    for row, agent_id in enumerate(agent_ids):
        for tenant in ledger.tenants(agent_id):
            if not (sees_all or _is_visible(c, framework, tenant)):
                continue
            update.tasks.add(
                row=row,
                framework_id=tenant.framework_id,
                task_id=tenant.task_id,
                role=tenant.role,
                precedence=tenant.precedence,
            )
            resources.append(tenant.resources)
    fill_table(update.task_resources, resources)
