"""Carry out the allocator's decisions to begin and end CPU loans.

A lending task keeps its allocation, and its unreserved CPUs also join the agent's free pool. The
ledger changes at once: PAUSE_TASK precedes the borrower's launch on the same stream.

Loans are not persisted. A new leader learns them when agents re-register.
"""

from __future__ import annotations

from master.core.offers import offer_lifecycle
from master.core.state.cluster import Cluster
from master.core.state.disclosure import Disclosure
from master.core.state.records import Agent, Task
from master.core.tasks import reconcile
from mesos_py import allocation as alloc
from mesos_py.base.clock import Now
from mesos_py.model.loans import PERIOD_S, Loans
from mesos_py.model.task_states import is_terminal
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb


def apply_plans(c: Cluster, now: Now) -> None:
    """Begin, prolong and end loans as the allocator has requested since the last call."""
    plans = c.allocator.pauses()
    # Begin loans before ending others. If one task takes over from another, the opposite order
    # would briefly overcommit the agent's CPUs and rescind its offers.
    for plan in sorted(plans, key=lambda each: each.until_s is None):
        task = _find(c, plan.framework_id, plan.task_id)
        if task is None or task.agent_id != plan.agent_id or not _apply(c, task, plan, now):
            c.drop("pause-stale", framework=plan.framework_id, task=plan.task_id)


def _apply(c: Cluster, task: Task, plan: alloc.Pause, now: Now) -> bool:
    """Apply one decision of the allocator. Return False if it no longer applies."""
    was_lending, now_s = task.is_lending, now.monotonic_s
    if plan.until_s is None or not plan.until_s > now_s:
        recall(c, task, now)
        return was_lending
    if not task.can_lend_on(c.agents[task.agent_id]):
        return False
    loans = task.loans = task.loans or Loans()
    reason = Disclosure.to(c, c.frameworks[task.framework_id]).text(plan.reason)
    loans.begin(now_s, min(plan.until_s, now_s + PERIOD_S), reason)
    _lend(c, task, loans, now)
    _command(c, task, loans.until_s - now_s, loans.message)
    if not was_lending:
        c.counters["pauses/begun"] += 1
        _announce(c, task, now)
    return True


def recall(c: Cluster, task: Task, now: Now) -> None:
    """End a task's loan if it has one, and tell its agent and its scheduler."""
    if task.is_lending:
        end_loan(c, task, now)
        _command(c, task, 0.0)
        _announce(c, task, now)


def end_loan(c: Cluster, task: Task, now: Now) -> None:
    """Record the end of a task's loan, without notifying its agent or scheduler.

    If the task still has its allocation, offers that include its CPUs are rescinded.
    """
    if task.loans is None or not task.is_lending:
        return
    c.timers.cancel(_timer(task))
    c.counters["pauses/ended"] += 1
    c.lent_seconds += task.loans.current_s(now.monotonic_s)
    task.loans.end(now.monotonic_s)
    task.tenant = None
    if c.ledger.recall(task.agent_id, task.holder):
        _cover_overdraft(c, c.agents[task.agent_id], now)
        c.freed(task.agent_id, now)


def on_timer(c: Cluster, name: str, now: Now) -> None:
    """End a loan whose time is up."""
    framework_id, _, task_id = name.partition("/")
    if (task := _find(c, framework_id, task_id)) is not None:
        c.counters["pauses/expired"] += 1
        recall(c, task, now)


def on_reported(c: Cluster, task: Task, item: pb.Task, now: Now) -> None:
    """Adopt the loans that a registering agent reports, because the agent enforces time limits.

    Registration has reset the agent in the ledger, so no lent CPUs are recorded there yet.
    """
    if task.loans is None and not item.HasField("pause"):
        return
    was_lending, reported = task.is_lending, Loans.from_report(item.pause, now.monotonic_s)
    if is_terminal(task.state):
        reported.end(now.monotonic_s)
    if not reported.is_active:
        end_loan(c, task, now)
    if task.loans is not None:
        # An agent that has restarted no longer knows the recent loans.
        since_s = now.monotonic_s if reported.since_s is None else reported.since_s
        reported.recent = tuple(each for each in task.loans.recent if each[1] <= since_s)
    task.loans, task.tenant = reported, None
    if reported.is_active:
        _lend(c, task, reported, now)
    if reported.is_active and (task.kill_pending or not c.agents[task.agent_id].can_lend):
        recall(c, task, now)
    elif reported.is_active != was_lending:
        _announce(c, task, now)


def _find(c: Cluster, framework_id: str, task_id: str) -> Task | None:
    framework = c.frameworks.get(framework_id)
    task = framework.tasks.get(task_id) if framework is not None else None
    return None if task is None or is_terminal(task.state) else task


def _timer(task: Task) -> tuple[str, str]:
    return "loan", f"{task.framework_id}/{task.task_id}"


def _lend(c: Cluster, task: Task, loans: Loans, now: Now) -> None:
    task.tenant = None
    c.timers.set(_timer(task), loans.until_s)
    c.ledger.lend(task.agent_id, task.holder)
    c.freed(task.agent_id, now)


def _cover_overdraft(c: Cluster, agent: Agent, now: Now) -> None:
    """Rescind offers of CPUs, newest first, until the agent's CPUs are not overcommitted."""
    offers = map(c.offers.__getitem__, agent.offers)
    for offer in sorted(offers, key=lambda each: (-each.made_s, each.offer_id)):
        if c.ledger.overdrawn(agent.agent_id) and "cpus" in offer.resources.scalars:
            offer_lifecycle.rescind(c, offer, "a task has taken its lent CPUs back", now)


def _command(c: Cluster, task: Task, seconds: float, message: str = "") -> None:
    agent = c.agents[task.agent_id]
    command = agent_pb2.Event.PauseTask(
        framework_id=pb.FrameworkID(value=task.framework_id),
        task_id=pb.TaskID(value=task.task_id),
        seconds=seconds,
        message=message,
    )
    c.to_agent(agent, agent_pb2.Event(type=agent_pb2.Event.PAUSE_TASK, pause_task=command))


def _announce(c: Cluster, task: Task, now: Now) -> None:
    if task.loans is not None:
        event = "Lending its CPUs" if task.is_lending else "Has its CPUs back"
        text = f"{event} {task.loans.message}".rstrip()
        reconcile.send_running(c, c.frameworks[task.framework_id], task, text, now)
