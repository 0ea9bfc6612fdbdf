"""Offers, transaction conflicts, reclaims and maintenance."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from master.console.pages.names import agent_ref, amounts, find_framework, framework_ref
from master.console.paging import Json, Listing, Query, searchable
from master.console.wording import sentence
from master.core.state.disclosure import Disclosure
from master.core.state.machines import format_machine
from master.core.state.records import Offer
from master.core.state.revocations import ActiveRevocation, EndedRevocation
from master.core.state.transactions import Rejected
from mesos_py.allocation import Revocation
from mesos_py.security.authorization.actions import Action
from mesos_py.security.authorization.launches import effective_user
from mesos_py.v1 import maintenance_pb2 as mt
from mesos_py.v1 import operator_pb2 as op

_ANSWERS: Final = {
    mt.InverseOfferStatus.ACCEPT: "accepted",
    mt.InverseOfferStatus.DECLINE: "declined",
}


def _sees(query: Query, framework_id: str) -> bool:
    return query.view.framework_id(query.cluster, framework_id)


def _masked(query: Query, framework_id: str, message: str) -> str:
    """Hide the names of other tenants in a message about a visible framework."""
    framework = find_framework(query.cluster, framework_id)
    roles = framework.roles if framework is not None else ()
    return Disclosure(query.cluster, query.view.caller, roles).text(message)


def _visible_tasks(query: Query, plan: Revocation) -> list[str]:
    framework, view = find_framework(query.cluster, plan.framework_id), query.view
    if view.everything or framework is None:
        return list(plan.task_ids) if view.everything else []
    users = {effective_user(framework.info.user), *framework.task_users}
    if all(view.caller.may(Action.VIEW_TASKS, user) for user in users):
        return list(plan.task_ids)
    active = filter(None, map(framework.find, plan.task_ids))
    return [task.task_id for task in view.tasks(framework, active)]


def _text(query: Query, framework_id: str, agent_id: str, *more: str) -> str:
    c = query.cluster
    return " ".join((framework_ref(c, framework_id)["name"], agent_ref(c, agent_id)["name"], *more))


async def offers(query: Query) -> Json:
    """List the outstanding offers."""
    c, now, search = query.cluster, query.operator.now(), query.search()

    def matches(offer: Offer) -> bool:
        return _sees(query, offer.framework_id) and (
            not search
            or search in _text(query, offer.framework_id, offer.agent_id, offer.role).lower()
        )

    def row(offer: Offer) -> Json:
        return {
            "id": offer.offer_id,
            "framework": framework_ref(c, offer.framework_id),
            "agent": agent_ref(c, offer.agent_id),
            "role": offer.role,
            "resources": amounts(offer.resources.plain.scalars),
            "time": now.wall_s - (now.monotonic_s - offer.made_s),
        }

    listing: Listing[Offer] = Listing(
        len(c.offers),
        lambda: [list(c.offers.values())],
        lambda some: filter(matches, some),
        {"time": lambda offer: offer.made_s},
        "time",
    )
    names = ("sent", "accepted", "declined", "expired", "rescinded")
    counts = {name: c.counters.get(f"offers_{name}", 0) for name in names}
    return await listing.page(query, row) | {"counts": counts}


async def conflicts(query: Query) -> Json:
    """List the recent transactions that did not launch all of their tasks."""
    c = query.cluster

    def row(each: Rejected) -> Json:
        return {
            "id": each.transaction_id,
            "time": each.wall_s,
            "framework": framework_ref(c, each.framework_id),
            "agent": agent_ref(c, each.agent_id) if each.agent_id else None,
            "reason": each.reason,
            "message": _masked(query, each.framework_id, each.message),
            "rejected": each.rejected,
            "launched": each.launched,
        }

    def text(each: Rejected) -> str:
        return _text(query, each.framework_id, each.agent_id, each.reason, each.transaction_id)

    records = [each for each in c.transactions.recent if _sees(query, each.framework_id)]
    listing = searchable(query, records, text, {"time": lambda each: each.wall_s}, "-time")
    counts = {
        name: c.counters.get(f"commits/{name}", 0) for name in ("committed", "partial", "rejected")
    }
    counts["with conflicts"] = c.counters.get("commit_conflicts", 0)
    return await listing.page(query, row) | {"counts": counts}


async def reclaims(query: Query) -> Json:
    """List the revocations in progress, then the recent ones."""
    c = query.cluster

    def row(each: ActiveRevocation | EndedRevocation) -> Json:
        active = _active(each)
        plan = active.plan
        state = "killing" if active.overdue else active.answer or "notified"
        if isinstance(each, EndedRevocation):
            state = "killed" if active.killed else "released" if each.freed else "withdrawn"
        is_known = not plan.beneficiary or _sees(query, plan.beneficiary)
        return {
            "id": active.name,
            "state": state,
            "framework": framework_ref(c, plan.framework_id),
            "agent": agent_ref(c, plan.agent_id),
            "claimant": framework_ref(c, plan.beneficiary)
            if plan.beneficiary and is_known
            else None,
            "tasks": _visible_tasks(query, plan),
            "resources": amounts(plan.resources.scalars),
            "reason": sentence(_masked(query, plan.framework_id, plan.reason)),
            "started": active.started_wall_s,
            "deadline": active.deadline_wall_s,
            "ended": each.ended_wall_s if isinstance(each, EndedRevocation) else None,
        }

    def text(each: ActiveRevocation | EndedRevocation) -> str:
        plan = _active(each).plan
        tasks = _visible_tasks(query, plan)
        return _text(query, plan.framework_id, plan.agent_id, plan.role, *tasks)

    def is_visible(each: ActiveRevocation | EndedRevocation) -> bool:
        return _sees(query, _active(each).plan.framework_id)

    orders: dict[str, Callable[[ActiveRevocation | EndedRevocation], Any]] = {
        "started": lambda e: (isinstance(e, ActiveRevocation), _active(e).started_wall_s)
    }
    everything: list[ActiveRevocation | EndedRevocation]
    everything = [*c.revocations.by_name.values(), *c.revocations.recent]
    listing = searchable(query, list(filter(is_visible, everything)), text, orders, "-started")
    counts = {
        "in progress": len(c.revocations.by_name),
        "completed": c.counters.get("revocations/freed", 0),
        "withdrawn": c.counters.get("revocations/called_off", 0),
        "tasks killed": c.counters.get("tasks_preempted", 0),
        "CPU hours lost": round(c.revocations.lost_seconds.get("cpus", 0.0) / 3600, 1),
    }
    if c.plans.allocator is not None:
        counts["left unused"] = c.plans.allocator.scheduler.lapses
    return await listing.page(query, row) | {"counts": counts}


def _active(each: ActiveRevocation | EndedRevocation) -> ActiveRevocation:
    return each.revocation if isinstance(each, EndedRevocation) else each


async def maintenance(query: Query) -> Json:
    """List the machines with a maintenance window, and the frameworks' responses."""
    c, answer, caller = query.cluster, query.operator.answer, query.view.caller
    response = await answer(op.Call(type=op.Call.GET_MAINTENANCE_SCHEDULE), caller)
    windows = response.get_maintenance_schedule.schedule.windows
    response = await answer(op.Call(type=op.Call.GET_MAINTENANCE_STATUS), caller)
    status = response.get_maintenance_status.status
    down = set(map(format_machine, status.down_machines))
    responses = {format_machine(each.id): each.statuses for each in status.draining_machines}

    def row(record: tuple[str, mt.Window]) -> Json:
        name, times = record[0], record[1].unavailability
        return {
            "id": name,
            "state": "down" if name in down else "scheduled",
            "start": times.start.nanoseconds / 1e9,
            "duration": times.duration.nanoseconds / 1e9 if times.HasField("duration") else None,
            "responses": [
                {
                    "framework": framework_ref(c, each.framework_id.value),
                    "answer": _ANSWERS.get(each.status, "no answer"),
                }
                for each in responses.get(name, ())
            ],
        }

    records = [(format_machine(each), window) for window in windows for each in window.machine_ids]
    orders: dict[str, Callable[[tuple[str, mt.Window]], Any]] = {
        "start": lambda record: record[1].unavailability.start.nanoseconds,
        "name": lambda record: record[0],
    }
    return await searchable(query, records, orders["name"], orders, "start").page(query, row)
