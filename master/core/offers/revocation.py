"""Execute the revocations that the allocator or a preempting transaction plans.

1. The framework gets an inverse offer with the resources, deadline, chosen tasks and reason.
   Anything it releases on that agent in that role counts. Declining has no effect.
2. At the deadline, as many of the chosen tasks as necessary are killed, with
   REASON_CONTAINER_PREEMPTED.
3. The planner is notified once the resources are free or nothing more can be freed.

The deadline also applies to disconnected frameworks. A revocation without tasks rescinds offers
immediately. Revocations are not persisted; a new leader plans again.

These inverse offers share only the response calls with those of maintenance.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from master.core.offers import loans, offer_lifecycle
from master.core.state.cluster import Cluster
from master.core.state.disclosure import Disclosure
from master.core.state.records import Framework, Task
from master.core.state.revocations import Account, AccountKey, ActiveRevocation, EndedRevocation
from master.core.tasks import preemption
from master.core.tasks.kills import revocation_policy, send_kill
from mesos_py import allocation as alloc
from mesos_py.base.clock import Now
from mesos_py.base.local_hosts import agent_name
from mesos_py.model.messages import Message, untyped
from mesos_py.resources.wording import scalars_in_words
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb

_MAX_TASKS_SHOWN: Final = 5


def apply_plans(c: Cluster, now: Now) -> None:
    """Start and cancel revocations as the allocator requests after a cycle."""
    for plan in c.allocator.revocations(c.ledger, now.monotonic_s):
        c.counters["revocations/planned"] += 1
        begin(c, plan, now)

    for plan, smaller in c.allocator.reduced():
        for revocation in _active(c, plan):
            _reduce(c, revocation, smaller, now)
    for plan in c.allocator.called_off():
        for revocation in _active(c, plan):
            call_off(c, revocation, now)


def _active(c: Cluster, plan: alloc.Revocation) -> list[ActiveRevocation]:
    account = c.revocations.accounts.get(AccountKey(plan.agent_id, plan.framework_id, plan.role))
    return (
        [each for each in account.revocations if each.plan == plan] if account is not None else []
    )


def _reduce(c: Cluster, revocation: ActiveRevocation, plan: alloc.Revocation, now: Now) -> None:
    """Shrink a preemption in progress to the victims in `plan`, keeping its deadline."""
    revocation.plan = plan
    if not revocation.overdue:
        _rescind_inverse_offer(c, revocation)
        revocation.answer = ""
        if (framework := c.frameworks.get(plan.framework_id)) is not None:
            _send_inverse_offers(c, framework, [revocation])
    _advance(c, revocation.key, now)


def call_off(c: Cluster, revocation: ActiveRevocation, now: Now) -> None:
    """Cancel a revocation that is still in its grace period."""
    if not revocation.overdue and revocation.name in c.revocations.by_name:
        c.counters["revocations/called_off"] += 1
        _finish(c, c.revocations.accounts[revocation.key], revocation, {}, False, now)


def begin(
    c: Cluster, plan: alloc.Revocation, now: Now, *, for_commit: bool = False
) -> ActiveRevocation | None:
    """Start a revocation and return its record, or None if the plan is out of date."""
    framework = c.frameworks.get(plan.framework_id)
    if framework is None or not c.ledger.has(plan.agent_id) or not plan.resources.scalars:
        c.drop("revocation-stale", framework=plan.framework_id, agent=plan.agent_id)
        if not for_commit:
            _notify_allocator(c, plan, False, now)
        return None
    grace_s = c.options.revocation_grace_s if plan.grace_s is None else plan.grace_s
    grace_s = grace_s if plan.task_ids else 0.0
    revocation = ActiveRevocation(
        c.ids.offer_id(), plan, now.monotonic_s + grace_s, now.wall_s + grace_s
    )
    revocation.for_commit, revocation.started_wall_s = for_commit, now.wall_s
    key = revocation.key
    c.revocations.open(revocation, c.ledger.held_on(*key))
    if grace_s > 0:
        c.timers.set(("revoke", revocation.name), revocation.deadline_s)
        _send_inverse_offers(c, framework, [revocation])
        return revocation
    revocation.overdue = True
    if not plan.task_ids:
        agent = c.agents[plan.agent_id]
        offers = [c.offers[offer_id] for offer_id in agent.offers & framework.offers]
        ids = [offer.offer_id for offer in offers if offer.role == plan.role]
        offer_lifecycle.drop_all(c, ids, "revoked: " + untyped(plan.reason), now, notify=True)
    _advance(c, key, now)
    return revocation


# --- Inverse offers ------------------------------------------------------------------------------


def _send_inverse_offers(
    c: Cluster, framework: Framework, revocations: Iterable[ActiveRevocation]
) -> None:
    if framework.link is None:
        return
    event = sched.Event(type=sched.Event.INVERSE_OFFERS)
    for revocation in revocations:
        c.revocations.by_offer.pop(revocation.offer_id, None)
        revocation.offer_id, revocation.link = c.ids.offer_id(), framework.link
        c.revocations.by_offer[revocation.offer_id] = revocation
        inverse_offer = message(framework, revocation)
        inverse_offer.revocation.reason = Disclosure.to(c, framework).text(revocation.plan.reason)
        event.inverse_offers.inverse_offers.append(inverse_offer)
        c.counters["revocations/asked"] += 1
    c.to_framework(framework, event)


def message(framework: Framework, revocation: ActiveRevocation) -> pb.InverseOffer:
    """Build the inverse offer for a revocation.

    Multi-role frameworks also get the role, since releases in other roles do not count.
    """
    plan = revocation.plan
    inverse_offer = pb.InverseOffer(
        id=pb.OfferID(value=revocation.offer_id),
        framework_id=pb.FrameworkID(value=plan.framework_id),
        agent_id=pb.AgentID(value=plan.agent_id),
        resources=plan.resources.to_proto(),
        revocation=pb.Revocation(
            deadline=pb.TimeInfo(nanoseconds=int(revocation.deadline_wall_s * 1e9)),
            task_ids=[pb.TaskID(value=task_id) for task_id in plan.task_ids],
            reason=plan.reason,
        ),
    )
    if framework.multi_role:
        for resource in inverse_offer.resources:
            resource.allocation_info.role = plan.role
    return inverse_offer


def resend(c: Cluster, framework: Framework) -> None:
    """Resend unanswered revocations on a framework's new stream, keeping their deadlines."""
    revocations = [
        each
        for each in c.revocations.of_framework(framework.framework_id)
        if not each.overdue and not each.answer
    ]
    if revocations:
        _send_inverse_offers(c, framework, revocations)


def clear_responses(c: Cluster, framework: Framework) -> None:
    """Clear the recorded responses, so that a new scheduler instance is asked again."""
    for revocation in c.revocations.of_framework(framework.framework_id):
        revocation.answer = ""


def record_response(c: Cluster, framework: Framework, offer_id: str, accepted: bool) -> bool:
    """Record a response to an inverse offer. Return False if it is not for a revocation."""
    revocation = c.revocations.by_offer.get(offer_id)
    if revocation is None or revocation.plan.framework_id != framework.framework_id:
        return False
    del c.revocations.by_offer[offer_id]
    revocation.offer_id = ""
    revocation.answer = "accepted" if accepted else "declined"
    c.counters[f"revocations/{revocation.answer}"] += 1
    return True


def _rescind_inverse_offer(c: Cluster, revocation: ActiveRevocation) -> None:
    """Rescind the revocation's inverse offer if it is still outstanding."""
    offer_id, revocation.offer_id = revocation.offer_id, ""
    c.revocations.by_offer.pop(offer_id, None)
    framework = c.frameworks.get(revocation.plan.framework_id)
    if not offer_id or framework is None or framework.link != revocation.link:
        return
    event = sched.Event(type=sched.Event.RESCIND_INVERSE_OFFER)
    event.rescind_inverse_offer.inverse_offer_id.value = offer_id
    c.to_framework(framework, event)


# --- Enforcement ---------------------------------------------------------------------------------


def on_deadline(c: Cluster, name: str, now: Now) -> None:
    """Enforce a revocation whose deadline has passed."""
    revocation = c.revocations.by_name[name]
    revocation.overdue = True
    # Sort overdue revocations first, so that the resources freed by their kills are not credited to
    # a revocation whose victims still run.
    c.revocations.accounts[revocation.key].revocations.sort(key=lambda each: not each.overdue)
    _rescind_inverse_offer(c, revocation)
    _advance(c, revocation.key, now)


def check_progress(c: Cluster, now: Now) -> None:
    """Advance revocations on agents that have changed. Called before each cycle."""
    touched, c.revocations.touched = c.revocations.touched, set()
    for agent_id in sorted(touched):
        for key in list(c.revocations.agents.get(agent_id, ())):
            _advance(c, key, now)


def _advance(c: Cluster, key: AccountKey, now: Now) -> None:
    """Finish an account's satisfied revocations and kill tasks for its overdue ones."""
    account = c.revocations.accounts.get(key)
    if account is None:
        return
    freed = account.freed(c.ledger.held_on(*key))
    ending = _terminating_resources(c, key)
    # Resources that are, or soon will be, free for the remaining revocations.
    pool = {name: freed.get(name, 0) + ending.get(name, 0) for name in {*freed, *ending}}
    for revocation in list(account.revocations):
        wanted = revocation.wanted
        if all(freed.get(name, 0) >= milli for name, milli in wanted.items()):
            _finish(c, account, revocation, wanted, True, now)
        elif revocation.overdue and not _enforce(c, revocation, pool, now):
            released = {
                name: min(milli, max(0, freed.get(name, 0))) for name, milli in wanted.items()
            }
            _finish(c, account, revocation, released, any(released.values()), now)
        for name, milli in wanted.items():
            freed[name] = max(0, freed.get(name, 0) - milli)
            pool[name] = max(0, pool.get(name, 0) - milli)


def _enforce(c: Cluster, revocation: ActiveRevocation, pool: dict[str, int], now: Now) -> bool:
    """Kill planned victims until enough will be free. Return whether any release is pending."""
    plan = revocation.plan
    framework = c.frameworks.get(plan.framework_id)
    pending = framework is None or bool(_terminating_resources(c, revocation.key))
    for task_id in plan.task_ids:
        missing = {name for name, milli in revocation.wanted.items() if pool.get(name, 0) < milli}
        task = framework.tasks.get(task_id) if framework is not None else None
        if not missing or task is None or task.agent_id != plan.agent_id:
            continue
        if task.is_terminating or not missing & task.resources.scalars.keys():
            continue
        loans.recall(c, task, now)
        _kill(c, revocation, task)
        pending = True
        for name, milli in task.resources.scalars.items():
            pool[name] = pool.get(name, 0) + milli
    return pending and bool(c.ledger.held_on(*revocation.key))


def _kill(c: Cluster, revocation: ActiveRevocation, task: Task) -> None:
    is_long = task.kill_grace_s > c.options.revocation_kill_grace_s
    revocation.killed += 1
    # A task that was already stopping does not count as preempted: it loses only part of its grace
    # period.
    if not task.kill_pending:
        c.counters["tasks_preempted"] += 1
        preemption.mark(c, task, revocation.plan.reason, is_idle=revocation.plan.is_idle)
    send_kill(c, task, revocation_policy(c) if is_long else None)


def _terminating_resources(c: Cluster, key: AccountKey) -> dict[str, int]:
    """Sum the resources of the account's tasks and executors that are terminating."""
    found: dict[str, int] = {}
    framework = c.frameworks.get(key.framework_id)
    for holder, resources in c.ledger.allocations(key.agent_id).items():
        if (holder.framework_id, holder.role) != (key.framework_id, key.role):
            continue
        task = framework.tasks.get(holder.name) if framework is not None else None
        lingers = c.lingers(key.agent_id, holder.framework_id, holder.kind, holder.name)
        if lingers or (holder.kind == "task" and task is not None and task.is_terminating):
            for name, milli in resources.scalars.items():
                found[name] = found.get(name, 0) + milli
    return found


def _finish(
    c: Cluster,
    account: Account,
    revocation: ActiveRevocation,
    released: Mapping[str, int],
    freed: bool,
    now: Now,
) -> None:
    account.settle(released)
    c.timers.cancel(("revoke", revocation.name))
    _rescind_inverse_offer(c, revocation)
    c.revocations.close(revocation)
    if revocation.plan.task_ids:
        c.revocations.recent.append(EndedRevocation(revocation, freed, now.wall_s))
    c.counters["revocations/freed" if freed else "revocations/void"] += 1
    if revocation.for_commit:
        c.recheck_earmarks(revocation.plan.agent_id, now)
    else:
        _notify_allocator(c, revocation.plan, freed, now)


def _notify_allocator(c: Cluster, plan: alloc.Revocation, freed: bool, now: Now) -> None:
    c.allocator.tell(alloc.RevocationEnded(plan, freed))
    c.request_allocation(now)


def agent_lost(c: Cluster, agent_id: str, now: Now) -> None:
    """End all revocations on a lost agent. Call before removing it from the ledger."""
    for key in list(c.revocations.agents.get(agent_id, ())):
        account = c.revocations.accounts[key]
        for revocation in list(account.revocations):
            _finish(c, account, revocation, {}, False, now)


# --- Explanations --------------------------------------------------------------------------------


def findings(c: Cluster, framework: Framework, now: Now) -> list[str]:
    """Describe the framework's ongoing revocations, for EXPLAIN."""
    found: list[str] = []
    for revocation in c.revocations.of_framework(framework.framework_id):
        plan = revocation.plan
        agent = c.agents.get(plan.agent_id)
        where = agent_name(agent.info.hostname) if agent is not None else plan.agent_id
        what = scalars_in_words(plan.resources.scalars)
        tasks = ", ".join(plan.task_ids[:_MAX_TASKS_SHOWN])
        if len(plan.task_ids) > _MAX_TASKS_SHOWN:
            tasks += f" and {len(plan.task_ids) - _MAX_TASKS_SHOWN} more"
        if revocation.overdue:
            text = f"{what} on {where} are being revoked"
        else:
            left_s = max(0.0, revocation.deadline_s - now.monotonic_s)
            response = f" (it has {revocation.answer})" if revocation.answer else ""
            text = f"tasks {tasks} on {where} will be preempted in {left_s:.1f} s, unless it frees"
            text += f" {what} there{response}"
        found.append(Message(text, ": ", untyped(plan.reason)))
    return found
