"""Settle claims that wait for an offer to be answered or for preempted tasks to exit.

As resources become free on an agent, they are allocated to its earmarks, oldest first, before the
allocator or another commit sees them. An earmark's tasks launch once it is complete; a gang waits
for all of its earmarks. An earmark fails when nothing more can arrive or its deadline passes.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from master.core.offers import offer_lifecycle, resource_operations, revocation
from master.core.offers.launch_plan import LaunchPlan, launch
from master.core.state.cluster import Cluster
from master.core.state.ledger import Holder
from master.core.state.records import Framework, Offer, time_limit_s
from master.core.state.revocations import AccountKey
from master.core.state.transactions import Earmark, PendingCommit
from master.core.tasks import master_updates
from master.core.transactions import results, volumes
from master.core.transactions.results import Why
from mesos_py.allocation import ClaimGate, Tenant
from mesos_py.base.clock import Now
from mesos_py.errors import InsufficientResources, MesosPyError, shortened
from mesos_py.model.messages import role_name
from mesos_py.model.task_states import TASK_KILLED
from mesos_py.model.task_units import unit_labels
from mesos_py.resources import Resources
from mesos_py.resources.overlap import overlap, without
from mesos_py.resources.vector import EMPTY, total
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.cell_pb2 import CommitResult, Rejection

# How often to check quota that depends on other agents.
_POLL_S: Final = 0.25


def launch_claims(c: Cluster, plan: LaunchPlan, now: Now) -> Resources:
    """Allocate a plan's tasks from the free pool, launch them and return their resources."""
    agent = plan.agent
    c.ledger.claim(agent.agent_id, plan.claims, (), None, plan.conversions)
    taken = total(resources for _, resources in plan.claims)
    _account(c, AccountKey(agent.agent_id, plan.framework.framework_id, plan.role), taken.scalars)
    launch(c, plan)
    if plan.conversions:
        resource_operations.publish_total(c, agent, now)
    if agent.unavailability is not None:
        c.inverse.agents.add(agent.agent_id)
    c.request_allocation(now)
    return taken


def describe_tasks(gate: ClaimGate, tasks: Sequence[pb.TaskInfo], starts_executor: bool) -> None:
    """Tell a `ClaimGate` the time limit and `Need` name of the tasks that it will check.

    The gate uses both to decide which bookings the tasks may use. If the tasks start an executor,
    there is no time limit, because the executor can outlive them.
    """
    gate.limit_duration(math.inf if starts_executor else max(map(time_limit_s, tasks)))
    gate.serve_need(unit_labels(tasks[0].labels).need if tasks[0].HasField("labels") else "")


def _account(c: Cluster, key: AccountKey, amounts: Mapping[str, int], sign: int = 1) -> None:
    """Keep new holdings from masking what the framework releases for a revocation."""
    if c.revocations.accounts:
        c.revocations.granted(key, {name: sign * milli for name, milli in amounts.items()})


def _held(c: Cluster, earmark: Earmark) -> Resources:
    return c.ledger.allocation(earmark.agent_id, earmark.holder) or EMPTY


def lacking(c: Cluster, earmark: Earmark) -> Resources:
    """Return the resources that an earmark still waits for."""
    return without(earmark.wanted, _held(c, earmark))


def _victims(c: Cluster, agent_id: str) -> list[Resources]:
    """Return the resources of the tasks on an agent that are being preempted for earmarks."""
    found: dict[Holder, Resources] = {}
    for earmark in c.transactions.earmarks.get(agent_id, ()):
        for active in earmark.revocations:
            plan = active.plan
            framework = c.frameworks.get(plan.framework_id)
            for task_id in plan.task_ids:
                holder = Holder(plan.framework_id, plan.role, "task", task_id)
                task = framework.tasks.get(task_id) if framework is not None else None
                # Another release can end the revocation while its victims are still exiting.
                exiting = task is None or task.kill_pending or active.name in c.revocations.by_name
                if exiting and (held := c.ledger.allocation(agent_id, holder)):
                    found[holder] = held
    return list(found.values())


def expected_free(c: Cluster, agent_id: str, free: Resources) -> Resources:
    """Return what a new transaction could get on an agent once offers end and victims exit.

    Resources owed to earlier waiting transactions are deducted. The caller must still deduct any
    CPU overcommitment (`Ledger.overdrawn`).
    """
    expected = free + c.ledger.offered(agent_id) + total(_victims(c, agent_id))
    for earmark in c.transactions.earmarks.get(agent_id, ()):
        expected = without(expected, lacking(c, earmark))
    return expected


def begin(c: Cluster, pending: PendingCommit, earmarks: Iterable[Earmark], now: Now) -> None:
    """Register a commit's earmarks and advance them. Send its result, which may be PENDING."""
    history = c.transactions.histories[pending.framework_id]
    history.pending[pending.result.transaction_id] = pending
    for earmark in earmarks:
        pending.earmarks[earmark.agent_id] = earmark
        history.pending_tasks.update(dict.fromkeys(earmark.tasks, earmark))
        c.transactions.earmarks.setdefault(earmark.agent_id, []).append(earmark)
        if earmark.revocations:
            _report_preemptors(c, earmark.agent_id)
        c.recheck_earmarks(earmark.agent_id, now)
        pending.result.pending += len(earmark.tasks)
    pending.incomplete.update(pending.earmarks)
    pending.result.outcome = CommitResult.PENDING
    advance_touched(c, now)
    if pending.earmarks:
        results.send(
            c, c.frameworks[pending.framework_id], pending.result, pending.named, pending.agent_ids
        )


def advance_touched(c: Cluster, now: Now) -> None:
    """Advance the earmarks of all agents that have changed."""
    touched = c.transactions.touched
    while touched:
        advance(c, next(iter(touched)), now)


def advance(c: Cluster, agent_id: str, now: Now) -> None:
    """Collect an agent's free resources for its earmarks, and end those that are decided."""
    state = c.transactions
    c.timers.cancel(("earmarks", agent_id))
    state.touched.pop(agent_id, None)
    wake_s = math.inf
    for earmark in state.earmarks.get(agent_id, [])[:]:
        if agent_id in earmark.commit.earmarks:
            wake_s = min(wake_s, _advance(c, earmark, now))
    # Rescinding an offer or ending an earmark touches the agent again, and sets its timer.
    if agent_id in state.earmarks and agent_id not in state.touched:
        c.timers.set(("earmarks", agent_id), wake_s)


def _advance(c: Cluster, earmark: Earmark, now: Now) -> float:
    """Advance one earmark and return the time at which to look at it again."""
    pending, agent_id = earmark.commit, earmark.agent_id
    why = results.why_unusable(c, agent_id)
    if why is not None:
        _fail(c, earmark, why, now)
        return math.inf
    rescind_s = _reclaim(c, pending, _offers_in_the_way(c, earmark), now)
    why = _collect(c, earmark, now)
    missing = lacking(c, earmark)
    expecting = rescind_s < math.inf or bool(missing and _victims(c, agent_id))
    if why is not None and not expecting:
        rescind_s = _reclaim_quota(c, pending, now)
        expecting = rescind_s < math.inf
        why, missing = _collect(c, earmark, now), lacking(c, earmark)
    if not missing:
        pending.incomplete.discard(agent_id)
    if not missing and (not pending.gang or _is_complete(c, pending)):
        _launch(c, pending, list(pending.earmarks.values()) if pending.gang else [earmark], now)
    elif missing and not expecting:
        text = f"another framework took {missing} first"
        _fail(c, earmark, why or Why(Rejection.RESOURCES, text), now)
    elif now.monotonic_s >= pending.deadline_s:
        _fail(c, earmark, Why(Rejection.TIMEOUT, "the resources were not released in time"), now)
    else:
        return min(rescind_s, pending.deadline_s)
    return math.inf


def _reclaim_quota(c: Cluster, pending: PendingCommit, now: Now) -> float:
    """Rescind offers on all of a commit's agents, since the plan counted on their quota.

    Returns when to check again, or infinity if no offer or victim is left. The commit's earmarks
    share the result, which would otherwise take quadratic time.
    """
    now_s = now.monotonic_s
    if pending.scanned_s == now_s or now_s < pending.rescan_s < math.inf:
        return pending.rescan_s
    agent_ids = [each for each in pending.agent_ids if each in c.agents]
    rescind_s = _reclaim(c, pending, [o for each in agent_ids for o in _offers_on(c, each)], now)
    expecting = rescind_s < math.inf or any(_victims(c, each) for each in agent_ids)
    pending.scanned_s = now_s
    pending.rescan_s = min(rescind_s, now_s + _POLL_S) if expecting else math.inf
    return pending.rescan_s


def _is_complete(c: Cluster, pending: PendingCommit) -> bool:
    return not pending.incomplete and not any(
        lacking(c, earmark) or results.why_unusable(c, earmark.agent_id)
        for earmark in pending.earmarks.values()
    )


def _offers_on(c: Cluster, agent_id: str) -> list[Offer]:
    offers = map(c.offers.__getitem__, c.agents[agent_id].offers)
    return sorted(offers, key=lambda offer: (offer.made_s, offer.offer_id))


def _offers_in_the_way(c: Cluster, earmark: Earmark) -> Iterator[Offer]:
    """Yield the offers that hold what the earmark lacks, given those rescinded so far."""
    for offer in _offers_on(c, earmark.agent_id):
        if overlap(without(lacking(c, earmark), c.ledger.free(earmark.agent_id)), offer.resources):
            yield offer


def _reclaim(c: Cluster, pending: PendingCommit, offers: Iterable[Offer], now: Now) -> float:
    """Rescind the offers that are not protected, and return when the next protection ends."""
    next_s = math.inf
    for offer in offers:
        protected_s = offer.made_s + c.options.transactions.offer_protection_s
        own = offer.framework_id == pending.framework_id
        if own or pending.precedence > 0 or protected_s <= now.monotonic_s:
            offer_lifecycle.rescind(c, offer, "a transaction claimed its resources", now)
        else:
            next_s = min(next_s, protected_s)
    return next_s


def _collect(c: Cluster, earmark: Earmark, now: Now) -> Why | None:
    """Add free resources to the earmark. Return the reason if the allocator withholds them."""
    pending, agent_id = earmark.commit, earmark.agent_id
    free = c.ledger.free(agent_id)
    more = overlap(lacking(c, earmark), free)
    if not more:
        return None
    gate = c.allocator.claim_gate(pending.framework_id, pending.role, c.ledger, now.monotonic_s)
    if gate is None:
        return Why(
            Rejection.NOT_ALLOWED, "the framework is no longer in " + role_name(pending.role)
        )
    held = _held(c, earmark)
    describe_tasks(gate, [info for info, _ in earmark.tasks.values()], earmark.starts_executor)
    # Ask for the whole, because a role at its CPU limit is not granted more memory.
    tenant = Tenant(pending.framework_id, pending.role, "", held.unreserved, now.monotonic_s)
    gate.release(agent_id, tenant)
    skip = gate.excludes(agent_id) or gate.check(agent_id, held + more, held + free)
    if skip is not None:
        return results.why_skipped(skip)
    c.ledger.release(agent_id, earmark.holder)
    c.ledger.claim(agent_id, [(earmark.holder, held + more)])
    _account(c, AccountKey(agent_id, pending.framework_id, pending.role), more.scalars)
    gate.claimed(agent_id, more)
    return None


def _launch(c: Cluster, pending: PendingCommit, earmarks: list[Earmark], now: Now) -> None:
    framework = c.frameworks[pending.framework_id]
    plans = []
    for earmark in earmarks:
        agent, held = c.agents[earmark.agent_id], _held(c, earmark)
        plan = LaunchPlan(framework, agent, pending.role, held, precedence=pending.precedence)
        plan.short_max_s = c.options.short_max_s
        try:
            # Executors and task IDs may have changed during the wait.
            for task_id, (info, _) in earmark.tasks.items():
                valid = plan.validate(c, info, now)
                valid.operations = earmark.operations.get(task_id, ())
                volumes.include(c, plan, valid)
        except MesosPyError as error:
            short = isinstance(error, InsufficientResources)
            reason = Rejection.RESOURCES if short else Rejection.INVALID
            _fail(c, earmark, Why(reason, shortened(error.message)), now)
            return
        plans.append(plan)
    for earmark, plan in zip(earmarks, plans, strict=True):
        _remove(c, earmark, now, hand_over=True)
        launch_claims(c, plan, now)
        pending.result.launched += len(plan.tasks)
    _report(c, pending, now)


def _fail(c: Cluster, earmark: Earmark, why: Why, now: Now) -> None:
    """Reject an earmark's claims, and with them the rest of a gang."""
    pending = earmark.commit
    for each in list(pending.earmarks.values()) if pending.gang else [earmark]:
        for task_id in each.tasks:
            cause = why if each is earmark else results.GANG
            results.reject(pending.result, pending.named, task_id, each.agent_id, cause)
        _remove(c, each, now)
    _report(c, pending, now)


def _release(c: Cluster, earmark: Earmark, now: Now) -> None:
    key = AccountKey(earmark.agent_id, earmark.commit.framework_id, earmark.commit.role)
    _account(c, key, _held(c, earmark).scalars, -1)
    c.release(earmark.agent_id, earmark.holder, now)
    c.recheck_earmarks(earmark.agent_id, now)


def _remove(c: Cluster, earmark: Earmark, now: Now, *, hand_over: bool = False) -> None:
    """Drop an earmark and free its resources.

    With `hand_over`, its revocations continue for a later earmark, whose own victims may have
    served this one.
    """
    state, agent_id = c.transactions, earmark.agent_id
    history = state.histories[earmark.commit.framework_id]
    for task_id in earmark.tasks:
        del history.pending_tasks[task_id]
    del earmark.commit.earmarks[agent_id]
    earmark.commit.result.pending -= len(earmark.tasks)
    queue = state.earmarks[agent_id]
    queue.remove(earmark)
    if not queue:
        del state.earmarks[agent_id]
        state.touched.pop(agent_id, None)
        c.timers.cancel(("earmarks", agent_id))
    _release(c, earmark, now)
    heir = next((each for each in queue if hand_over and lacking(c, each)), None)
    if heir is not None:
        heir.revocations += earmark.revocations
    else:
        for active in earmark.revocations:
            revocation.call_off(c, active, now)
    if earmark.revocations:
        _report_preemptors(c, agent_id)


def _report_preemptors(c: Cluster, agent_id: str) -> None:
    """Tell the allocator which frameworks' transactions are preempting tasks on an agent."""
    commits = (e.commit for e in c.transactions.earmarks.get(agent_id, ()) if e.revocations)
    claimants = {(each.framework_id, each.role) for each in commits}
    c.allocator.set_preempting(agent_id, claimants)
    if (agent := c.agents.get(agent_id)) is not None:
        agent.is_preempting = bool(claimants)


def _report(c: Cluster, pending: PendingCommit, now: Now) -> None:
    """Send the final result once no earmark is left."""
    if pending.earmarks:
        return
    del c.transactions.histories[pending.framework_id].pending[pending.result.transaction_id]
    framework = c.frameworks[pending.framework_id]
    results.finish(
        c, framework, pending.result, pending.named, pending.digest, pending.agent_ids, now
    )


def withdraw(c: Cluster, framework: Framework, task_id: str, now: Now) -> bool:
    """Kill a task whose claim is pending. Return False if there is none."""
    earmark = c.transactions.earmark_of(framework.framework_id, task_id)
    if earmark is None:
        return False
    why = Why(Rejection.WITHDRAWN, "the task was killed while its claim was pending")
    reason = pb.TaskStatus.REASON_TASK_KILLED_DURING_LAUNCH
    status = master_updates.master_status(
        task_id, earmark.agent_id, TASK_KILLED, reason, why.message, now
    )
    master_updates.send(c, framework, status)
    results.reject(earmark.commit.result, earmark.commit.named, task_id, earmark.agent_id, why)
    del earmark.tasks[task_id]
    earmark.commit.result.pending -= 1
    del c.transactions.histories[framework.framework_id].pending_tasks[task_id]
    if earmark.commit.gang or not earmark.tasks:
        _fail(c, earmark, results.GANG, now)
    else:
        earmark.wanted = total(needed for _, needed in earmark.tasks.values())
        _release(c, earmark, now)
    return True


def forget_framework(c: Cluster, framework: Framework, now: Now) -> None:
    """Drop the earmarks and results of a framework that is being removed."""
    history = c.transactions.histories.get(framework.framework_id)
    if history is None:
        return
    for pending in history.pending.values():
        for earmark in list(pending.earmarks.values()):
            _remove(c, earmark, now)
    del c.transactions.histories[framework.framework_id]
