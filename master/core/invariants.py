"""Consistency checks on the master's records. Slow; intended for tests."""

from __future__ import annotations

from master.core.state.cluster import Cluster
from mesos_py.errors import InternalError
from mesos_py.model.task_states import is_terminal


def check(c: Cluster) -> None:
    """Raise InternalError unless the ledger adds up and all records agree with it."""
    c.ledger.check()
    _check_offers(c)
    _check_tasks(c)
    _check_holders(c)
    _check_loans(c)
    for link, framework_id in c.framework_of_link.items():
        _require(c.frameworks[framework_id].link == link, "framework link", framework_id)
    count = sum(framework.connected for framework in c.frameworks.values())
    _require(count == len(c.framework_of_link), "connected frameworks", str(count))
    _check_standbys(c)
    _check_revocations(c)
    _check_transactions(c)
    for link, agent_id in c.agent_of_link.items():
        _require(c.agents[agent_id].link == link, "agent link", agent_id)
    count = sum(agent.connected for agent in c.agents.values())
    _require(count == len(c.agent_of_link), "connected agents", str(count))
    _check_pings(c)
    for agent in c.agents.values():
        present = c.ledger.has(agent.agent_id)
        _require(present == (agent.unreachable is None), "agent row", agent.agent_id)
        if present and agent.devices:
            whole = c.ledger.total(agent.agent_id) + c.ledger.withheld(agent.agent_id)
            _require(whole == agent.total, "withheld devices", agent.agent_id)
        _require(not (agent.deactivated and agent.offers), "offers deactivated", agent.agent_id)


def _require(condition: bool, what: str, name: str) -> None:
    if not condition:
        raise InternalError(f"records disagree: {what}", name=name)


def _check_pings(c: Cluster) -> None:
    """Check that each connected agent has a ping scheduled, and that the timer is not late."""
    _require(set(c.pings) == set(c.agent_of_link.values()), "scheduled pings", str(len(c.pings)))
    times, timer_s = list(c.pings.values()), c.timers.at_s(("pings", ""))
    _require(times == sorted(times), "order of pings", str(times))
    _require(not times or (timer_s is not None and timer_s <= times[0]), "ping timer", str(timer_s))


def _check_standbys(c: Cluster) -> None:
    """Check that each standby queue has either an active instance or a hold timer."""
    timers = {(kind, name) for (kind, name), _ in c.timers.items()}
    for framework_id, queue in c.standbys.items():
        _require(0 < len(queue) <= c.options.max_standbys, "standbys", framework_id)
        framework = c.frameworks.get(framework_id)
        active = framework is not None and framework.connected
        held = ("standby-hold", framework_id) in timers
        _require(active != held, "standby hold timer", framework_id)
        _require(("standby-heartbeat", framework_id) in timers, "heartbeat", framework_id)
        for ahead, standby in enumerate(queue):
            _require(standby.reported_position == ahead, "standby position", framework_id)
            _require(c.standby_of_link[standby.link] == framework_id, "link", framework_id)
            _require(standby.link not in c.framework_of_link, "standby is active", framework_id)
    count = sum(len(queue) for queue in c.standbys.values())
    _require(count == len(c.standby_of_link), "standbys", str(count))
    for kind, name in timers:
        _require(not kind.startswith("standby-") or name in c.standbys, kind, name)


def _check_revocations(c: Cluster) -> None:
    """Check that revocations are indexed consistently and have a timer unless overdue."""
    state = c.revocations
    for key, account in state.accounts.items():
        _require(bool(account.revocations), "empty revocation account", str(key))
        _require(key in state.agents.get(key.agent_id, ()), "revocation agent", str(key))
        for revocation in account.revocations:
            has_timer = ("revoke", revocation.name) in c.timers
            _require(has_timer != revocation.overdue, "revocation deadline", revocation.name)
            _require(
                state.by_name.get(revocation.name) is revocation, "revocation", revocation.name
            )
    count = sum(len(account.revocations) for account in state.accounts.values())
    _require(count == len(state.by_name), "revocations", str(count))
    for offer_id, revocation in state.by_offer.items():
        _require(revocation.offer_id == offer_id, "revocation inverse offer", offer_id)
        _require(
            state.by_name.get(revocation.name) is revocation,
            "inverse offer without revocation",
            offer_id,
        )
    for framework in c.frameworks.values():
        has_timer = ("silent", framework.framework_id) in c.timers
        _require(has_timer == framework.silent, "silent framework", framework.framework_id)


def _check_transactions(c: Cluster) -> None:
    """Check that earmarks are indexed consistently, stay within their claims and will end."""
    state = c.transactions
    pending = [each for history in state.histories.values() for each in history.pending.values()]
    listed = {id(earmark) for each in pending for earmark in each.earmarks.values()}
    queued = [earmark for queue in state.earmarks.values() for earmark in queue]
    _require(listed == set(map(id, queued)), "earmarks", str(len(queued)))
    _require(all(each.earmarks for each in pending), "commit without earmarks", "")
    for earmark in queued:
        name = earmark.holder.name
        _require(("earmarks", earmark.agent_id) in c.timers, "earmark without timer", name)
        held = c.ledger.allocation(earmark.agent_id, earmark.holder)
        _require(held is None or earmark.wanted.contains(held), "earmark amount", name)
    claims = sum(len(history.pending_tasks) for history in state.histories.values())
    _require(claims == sum(len(earmark.tasks) for earmark in queued), "pending claims", str(claims))
    _require(state.histories.keys() <= c.frameworks.keys(), "history without framework", "")
    _require(all(c.frameworks[name].connected for name in state.watchers), "watchers", "")


def _check_offers(c: Cluster) -> None:
    for offer_id, offer in c.offers.items():
        framework, agent = c.frameworks[offer.framework_id], c.agents[offer.agent_id]
        _require(framework.connected and agent.connected, "offer with disconnected peer", offer_id)
        _require(offer_id in framework.offers and offer_id in agent.offers, "offer", offer_id)
    count = sum(len(framework.offers) for framework in c.frameworks.values())
    _require(count == len(c.offers), "framework offers", str(count))
    count = sum(len(agent.offers) for agent in c.agents.values())
    _require(count == len(c.offers), "agent offers", str(count))


def _check_tasks(c: Cluster) -> None:
    for framework in c.frameworks.values():
        for task in framework.tasks.values():
            agent = c.agents.get(task.agent_id)
            _require(agent is not None, "task without agent", task.task_id)
            held = c.ledger.allocation(task.agent_id, task.holder)
            _require((held is None) == is_terminal(task.state), "task charge", task.task_id)
            _require(held is None or held == task.resources, "task amount", task.task_id)
            known = agent is not None and (task.framework_id, task.task_id) in agent.tasks
            _require(known, "agent does not know its task", task.task_id)
        for task in framework.unreachable_tasks.values():
            _require(task.task_id not in framework.tasks, "task twice", task.task_id)
            task_keys = c.unreachable_on.get(task.agent_id, ())
            indexed = (framework.framework_id, task.task_id) in task_keys
            _require(indexed, "unreachable task not indexed", task.task_id)
    count = sum(len(framework.unreachable_tasks) for framework in c.frameworks.values())
    indexed_tasks = sum(map(len, c.unreachable_on.values()))
    _require(count == indexed_tasks, "unreachable tasks", str(indexed_tasks))
    _require(all(c.unreachable_on.values()), "agents without unreachable tasks", "")
    for agent in c.agents.values():
        for framework_id, task_id in agent.tasks:
            _require(task_id in c.frameworks[framework_id].tasks, "agent's task", task_id)
        for framework_id, executor_id in agent.executors:
            known = (agent.agent_id, executor_id) in c.frameworks[framework_id].executors
            _require(known, "agent's executor", executor_id)


def _check_loans(c: Cluster) -> None:
    """Check that the ledger and the tasks agree on which tasks lend their CPUs.

    Each lending task must also have an expiry timer, and must have no pending kill.
    """
    lenders = {(each, holder) for each, loans in c.ledger.loans().items() for holder in loans}
    tasks = [task for each in c.frameworks.values() for task in each.tasks.values()]
    lending = [task for task in tasks if task.is_lending]
    _require(lenders == {(task.agent_id, task.holder) for task in lending}, "loans", str(lenders))
    for task in lending:
        has_timer = ("loan", f"{task.framework_id}/{task.task_id}") in c.timers
        _require(has_timer and not task.kill_pending, "lending task", task.task_id)
    for offer in c.offers.values():
        lends = "cpus" in offer.resources.scalars and c.ledger.overdrawn(offer.agent_id)
        _require(not lends, "CPUs on offer from an overdrawn agent", offer.offer_id)


def _check_holders(c: Cluster) -> None:
    """Check that each allocation has an owner, and each lingering task an allocation."""
    for key, holder in c.lingering.items():
        _require(key == (key[0], holder.framework_id, holder.kind, holder.name), "key", str(key))
        charged = c.ledger.allocation(key[0], holder) is not None
        # An executor may have no resources.
        _require(charged or holder.kind == "executor", "lingering task without charge", str(key))
    for agent_id in c.agents:
        for holder in c.ledger.allocations(agent_id):
            key = (agent_id, holder.framework_id, holder.kind, holder.name)
            framework = c.frameworks.get(holder.framework_id)
            if key in c.lingering:
                continue
            if framework is None:
                raise InternalError("charged to a framework that is gone", holder=holder)
            if holder.kind == "task":
                _require(holder.name in framework.tasks, "charge without task", holder.name)
            elif holder.kind == "earmark":
                known = any(e.holder == holder for e in c.transactions.earmarks.get(agent_id, ()))
                _require(known, "charge without earmark", holder.name)
            else:
                known = (agent_id, holder.name) in framework.executors
                _require(known, "charge without executor", holder.name)
