"""Describe a framework's transactions for EXPLAIN."""

from __future__ import annotations

from typing import Final

from master.core.state.cluster import Cluster
from master.core.state.records import Framework
from mesos_py.base.clock import Now
from mesos_py.model.messages import Message

_MAX_SHOWN: Final = 5


def blockers(c: Cluster, framework: Framework, now: Now) -> list[str]:
    """Describe the pending transactions and the latest rejection."""
    history = c.transactions.histories.get(framework.framework_id)
    if history is None:
        return []
    found: list[str] = []
    for pending in list(history.pending.values())[:_MAX_SHOWN]:
        preempts = any(earmark.revocations for earmark in pending.earmarks.values())
        what = "preempted tasks to exit" if preempts else "offers to be answered"
        left_s = max(0.0, pending.deadline_s - now.monotonic_s)
        text = (
            f"transaction {pending.result.transaction_id!r} waits up to {left_s:.0f} s for {what}"
        )
        found.append(Message(text, f" (pending claims: {pending.result.pending})"))
    if history.last_rejection:
        found.append("its last transaction had a rejection: " + history.last_rejection)
    return found


def summary(c: Cluster, framework: Framework, now: Now) -> list[str]:
    """Summarize the framework's commits and conflicts in this leader term."""
    history = c.transactions.histories.get(framework.framework_id)
    if history is None:
        watching = framework.framework_id in c.transactions.watchers
        return ["it has not tried to start a task yet"] if watching else []
    share = history.conflicts / max(1, history.commits)
    found = [f"transactions: {history.commits}, with conflicts: {history.conflicts} ({share:.0%})"]
    if history.rejected:
        counts = ", ".join(f"{name} {count}" for name, count in history.rejected.most_common())
        found.append(f"rejected claims by reason: {counts}")
    contended = [
        f"{c.agents[agent_id].info.hostname} ({count})"
        for agent_id, count in history.contended.most_common(_MAX_SHOWN)
        if agent_id in c.agents
    ]
    if contended:
        found.append(f"agents with the most conflicts: {', '.join(contended)}")
    if history.last_launch_s is not None:
        ago_s = now.monotonic_s - history.last_launch_s
        found.append(f"its last transaction that launched tasks was {ago_s:.1f} s ago")
    return found
