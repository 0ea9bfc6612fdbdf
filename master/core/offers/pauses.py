"""Carry out the allocator's decisions to pause and resume tasks.

A paused task keeps its allocation and lends its unreserved CPUs to the agent's free pool. The
ledger changes at once, without waiting for the agent: PAUSE_TASK precedes the borrower's launch on
the same stream. The agent then confirms or corrects the master's record with UPDATE_PAUSE.

Each pause has an expiry time, which the master and the agent enforce independently. Pauses are not
persisted; a new leader learns them when agents re-register.
"""

from __future__ import annotations

import math
from typing import Final

from master.core.offers import offer_lifecycle
from master.core.state.cluster import Cluster
from master.core.state.disclosure import Disclosure
from master.core.state.records import Agent, Task
from master.core.state.task_pause import PauseState
from master.core.tasks import reconcile
from mesos_py import allocation as alloc
from mesos_py.base.clock import Now
from mesos_py.errors import shortened
from mesos_py.model.task_states import is_terminal
from mesos_py.model.task_units import MAX_LEASE_S
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb

# After an agent fails to pause a task, the master does not try that task again for this long.
RETRY_S: Final = 3600.0
_MAX_TOTAL_S: Final = 1e10

# --- The allocator's decisions -------------------------------------------------------------------


def apply_plans(c: Cluster, now: Now) -> None:
    """Begin, prolong and end pauses as the allocator requests after a cycle."""
    # A custom allocator written for an older mesos-py release may lack `pauses`.
    plans: list[alloc.Pause] = getattr(c.allocator, "pauses", list)()
    # Apply pauses before resumes. If one task is paused so that another can resume, resuming first
    # would briefly overcommit the agent's CPUs and rescind its offers.
    for plan in sorted(plans, key=lambda each: each.until_s is None):
        task = _find(c, plan.framework_id, plan.task_id)
        if task is None or task.agent_id != plan.agent_id or not _apply(c, task, plan, now):
            c.drop("pause-stale", framework=plan.framework_id, task=plan.task_id)


def _apply(c: Cluster, task: Task, plan: alloc.Pause, now: Now) -> bool:
    """Pause or resume one task as the allocator decided. Return False if no longer applicable."""
    if plan.until_s is None or not plan.until_s > now.monotonic_s:
        was_paused = task.is_paused
        resume(c, task, now)
        return was_paused
    # This check also applies to extending a pause, which needs a connected agent.
    if not task.can_pause_on(c.agents[task.agent_id]):
        return False
    state = task.pause = task.pause or PauseState()
    was_paused = task.is_paused
    if plan.reason:
        state.message = shortened(
            Disclosure.to(c, c.frameworks[task.framework_id]).text(plan.reason)
        )
    _lend(c, task, state, min(plan.until_s, now.monotonic_s + MAX_LEASE_S), now)
    # Clamp again, because floating-point rounding can push the duration above MAX_LEASE_S, which
    # the agent would reject.
    _command(c, task, state, min(state.resumes_s - now.monotonic_s, MAX_LEASE_S))
    if not was_paused:
        c.counters["pauses/begun"] += 1
        _announce(c, task, now)
    return True


def resume(c: Cluster, task: Task, now: Now) -> None:
    """Resume a task if it is paused, and tell its agent and its scheduler."""
    if task.pause is not None and task.is_paused:
        end_loan(c, task, now)
        _command(c, task, task.pause, 0.0)
        _announce(c, task, now)


def end_loan(c: Cluster, task: Task, now: Now) -> None:
    """Record that a task is no longer paused, without notifying its agent or scheduler.

    If the task still has its allocation, offers that include its CPUs are rescinded.
    """
    state = task.pause
    if state is None:
        return
    c.timers.cancel(_timer(task))
    state.has_failed, task.tenant = False, None
    if state.since_s is None:
        return
    c.counters["pauses/ended"] += 1
    c.paused_seconds += state.current_s(now.monotonic_s)
    state.close(now.monotonic_s)
    if c.ledger.recall(task.agent_id, task.holder):
        _cover_overdraft(c, c.agents[task.agent_id], now)
        c.freed(task.agent_id, now)


def agent_lost(c: Cluster, task: Task, now: Now) -> None:
    """Stop treating a task as paused, because its agent is lost.

    If the agent returns, its report determines whether the task is still paused.
    """
    end_loan(c, task, now)
    if task.pause is not None:
        task.pause.sequence = 0


def on_timer(c: Cluster, name: str, now: Now) -> None:
    """Handle the expiry of a task's pause, or of the retry delay after a failed pause."""
    framework_id, _, task_id = name.partition("/")
    task = _find(c, framework_id, task_id)
    if task is None or task.pause is None:
        return
    if task.is_paused:
        c.counters["pauses/expired"] += 1
        resume(c, task, now)
    else:
        task.pause.has_failed = False
        c.freed(task.agent_id, now)


# --- Reports of agents ---------------------------------------------------------------------------


def on_update(c: Cluster, agent: Agent, call: agent_pb2.Call.UpdatePause, now: Now) -> None:
    """Handle UPDATE_PAUSE."""
    task = _find(c, call.framework_id.value, call.task_id.value)
    if task is None or task.agent_id != agent.agent_id or task.pause is None:
        return  # The task has ended in the meantime.
    state, was_paused = task.pause, task.is_paused
    if call.sequence != state.sequence:
        return  # The update is outdated; the agent will also answer the newer command.
    if was_paused and call.pause.paused and not call.failed:
        # The agent confirms the pause. Keep the master's times, because the allocator has planned
        # with them.
        return
    if was_paused:
        # `end_loan` also cancels the retry delay that follows a failed pause. The condition keeps
        # that delay intact when the agent reports the failure and then, separately, the resume.
        end_loan(c, task, now)
    if not call.pause.paused:
        _adopt_total(task, state, call.pause)
    if call.failed:
        c.counters["pauses/failed"] += 1
        state.has_failed, state.message = True, shortened(call.pause.message)
        c.drop("pause-failed", task=task.task_id, agent=agent.agent_id, why=state.message)
        c.timers.set(_timer(task), now.monotonic_s + RETRY_S)
    if was_paused:
        _announce(c, task, now)


def on_reported(c: Cluster, task: Task, item: pb.Task, now: Now) -> None:
    """Restore a task's pause state from the report of a registering agent.

    Registration has reset the agent in the ledger, so no lent CPUs are recorded there yet.
    """
    known, reported = task.pause, item.pause
    if known is None and not item.HasField("pause"):
        return
    was_paused = task.is_paused
    missed_resume = known is not None and known.sequence > 0 and not was_paused
    state = task.pause = known or PauseState()
    state.sequence = 0
    left_s = _seconds(reported.left_seconds, MAX_LEASE_S)
    is_paused = reported.paused and left_s > 0 and not is_terminal(task.state)
    if not is_paused and (was_paused or is_terminal(task.state)):
        end_loan(c, task, now)
    _adopt_total(task, state, reported)
    if is_paused:
        state.since_s = now.monotonic_s - _seconds(reported.current_seconds)
        state.message = shortened(reported.message)
        _lend(c, task, state, now.monotonic_s + left_s, now)
    if is_paused and (missed_resume or task.kill_pending):
        resume(c, task, now)
    elif is_paused != was_paused:
        _announce(c, task, now)


def _adopt_total(task: Task, state: PauseState, reported: pb.TaskPause) -> None:
    """Use the agent's total of past pauses, because the agent enforces the task's time limit."""
    if reported.HasField("total_seconds"):
        total_s, current_s = _seconds(reported.total_seconds), _seconds(reported.current_seconds)
        state.ended_s = max(0.0, total_s - current_s) if reported.paused else total_s
        task.tenant = None


def _seconds(value: float, most: float = _MAX_TOTAL_S) -> float:
    return 0.0 if math.isnan(value) else min(max(0.0, value), most)


# --- Helpers -------------------------------------------------------------------------------------


def _find(c: Cluster, framework_id: str, task_id: str) -> Task | None:
    framework = c.frameworks.get(framework_id)
    task = framework.tasks.get(task_id) if framework is not None else None
    return None if task is None or is_terminal(task.state) else task


def _timer(task: Task) -> tuple[str, str]:
    return "pause", f"{task.framework_id}/{task.task_id}"


def _lend(c: Cluster, task: Task, state: PauseState, until_s: float, now: Now) -> None:
    """Record that a task is paused until `until_s`."""
    if state.since_s is None:
        state.since_s = now.monotonic_s
    state.resumes_s, state.has_failed, task.tenant = until_s, False, None
    c.timers.set(_timer(task), until_s)
    c.ledger.lend(task.agent_id, task.holder)
    c.freed(task.agent_id, now)


def _cover_overdraft(c: Cluster, agent: Agent, now: Now) -> None:
    """Rescind offers of CPUs, newest first, until the agent's CPUs are not overcommitted."""
    offers = map(c.offers.__getitem__, agent.offers)
    for offer in sorted(offers, key=lambda each: (-each.made_s, each.offer_id)):
        if c.ledger.overdrawn(agent.agent_id) and "cpus" in offer.resources.scalars:
            offer_lifecycle.rescind(c, offer, "a paused task has taken its CPUs back", now)


def _command(c: Cluster, task: Task, state: PauseState, seconds: float) -> None:
    agent = c.agents[task.agent_id]
    agent.pause_sequence += 1
    state.sequence = agent.pause_sequence
    command = agent_pb2.Event.PauseTask(
        framework_id=pb.FrameworkID(value=task.framework_id),
        task_id=pb.TaskID(value=task.task_id),
        seconds=seconds,
        message=state.message,
        sequence=state.sequence,
    )
    c.to_agent(agent, agent_pb2.Event(type=agent_pb2.Event.PAUSE_TASK, pause_task=command))


def _announce(c: Cluster, task: Task, now: Now) -> None:
    reconcile.send_pause(c, c.frameworks[task.framework_id], task, now)
