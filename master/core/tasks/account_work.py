"""Track the tasks that the leader has launched for Unix accounts, so that these tasks can log in.

An agent may log in as an account while it runs that account's work. The master's list of tasks
cannot prove this, because it includes whatever a registering agent reports. A compromised agent
could invent a task, or revive one that has ended. This module therefore keeps a second list, to
which only a launch adds. An agent's reports can only remove entries.

The list is stored in the registry, so that it survives a failover. Launches do not wait for that
write. If the leader dies first, the task runs but cannot log in.
"""

from __future__ import annotations

import math
from typing import Final

from master.core.state.cluster import Cluster
from master.core.state.records import AccountTask, Framework, Task
from master.core.state.registry import ACCOUNT_WORK, AGENT, MAX_RECORD_BYTES
from mesos_py.base.clock import Now
from mesos_py.model.task_states import is_terminal
from mesos_py.security.logins.names import account_of
from mesos_py.v1 import registry_pb2 as reg

REVIEW_S: Final = 5.0
# How long a killed task counts beyond its grace period. This also covers the agent's default grace
# period, which the master does not know.
KILL_MARGIN_S: Final = 60.0


def add(c: Cluster, framework: Framework, agent_id: str, tasks: list[Task]) -> None:
    """Record newly launched tasks, if they belong to a Unix account."""
    if (account := account_of(framework.caller.principal)) is None:
        return
    work = c.account_work.setdefault(agent_id, {})
    for task in tasks:
        work[task.framework_id, task.task_id] = AccountTask(account)
    c.timers.set(("account-work", agent_id), tasks[0].launched_s)


def accounts_on(c: Cluster, agent_id: str, now: Now) -> set[str]:
    """Return the accounts that have work on an agent, or none if the agent is unreachable."""
    work = c.account_work.get(agent_id, {})
    # After a failover, the stored list stands in until the agent has re-registered.
    is_expected = agent_id in c.expected
    return {
        each.account
        for key, each in work.items()
        if now.wall_s < each.until_wall_s and (is_expected or _is_running(c, agent_id, key))
    }


def review(c: Cluster, agent_id: str, now: Now) -> None:
    """Drop an agent's tasks that have ended, set the deadlines of killed tasks, and store them."""
    work = c.account_work.pop(agent_id, {})
    agent = c.agents.get(agent_id)
    if AGENT + agent_id not in c.registry or agent_id in c.gone:
        work = {}
    elif agent is not None and agent.connected and agent.unreachable is None:
        # An agent that is away keeps its entries, because it may return with its tasks.
        work = {key: each for key, each in work.items() if _is_running(c, agent_id, key)}
    for each in work.values():
        # A compromised agent may ignore a kill, so the leader does not wait for its report.
        each.until_wall_s = min(each.until_wall_s, now.wall_s + each.grace_s + KILL_MARGIN_S)
    if work:
        c.account_work[agent_id] = work
        c.timers.set(("account-work", agent_id), now.monotonic_s + REVIEW_S)
    changes = {ACCOUNT_WORK + agent_id: _encode(work) if work else None}
    c.registry.write(changes, lambda _: None, now)


def recover(c: Cluster, now: Now) -> None:
    """Load the stored tasks at the start of a term."""
    for key, value in c.registry.encoded(ACCOUNT_WORK).items():
        agent_id = key.removeprefix(ACCOUNT_WORK)
        c.account_work[agent_id] = {
            (each.framework_id, each.task_id): AccountTask(each.account, math.inf, each.until)
            for each in reg.AccountWork.FromString(value).tasks
        }
        c.timers.set(("account-work", agent_id), now.monotonic_s + REVIEW_S)


def _is_running(c: Cluster, agent_id: str, key: tuple[str, str]) -> bool:
    framework = c.frameworks.get(key[0])
    task = None if framework is None else framework.tasks.get(key[1])
    return task is not None and task.agent_id == agent_id and not is_terminal(task.state)


def _encode(work: dict[tuple[str, str], AccountTask]) -> reg.AccountWork:
    record = reg.AccountWork()
    for (framework_id, task_id), each in work.items():
        record.tasks.add(
            framework_id=framework_id,
            task_id=task_id,
            account=each.account,
            until=each.until_wall_s,
        )
    # With thousands of tasks on one agent, store the oldest, which include the shells.
    while record.ByteSize() > MAX_RECORD_BYTES:
        del record.tasks[len(record.tasks) * 3 // 4 :]
    return record
