"""Merge the tasks, executors and frameworks that a registering agent reports.

The agent's report is authoritative. Tasks that the master knows but the agent omits stay charged
until the agent has reconciled them.
"""

from __future__ import annotations

import math

from master.core.agents import ownership
from master.core.agents.report import Report, container_of
from master.core.frameworks.framework_lifecycle import failover_s, send_shutdown
from master.core.offers import loans, operation_status
from master.core.state.cluster import Cluster
from master.core.state.ledger import Holder
from master.core.state.records import Agent, Executor, Framework, Task, cost_of, extras_of
from master.core.tasks import extensions, kills, leftovers, master_updates
from master.core.tasks.reconcile import resend_terminal_state
from master.core.validation.framework_checks import checked_roles
from mesos_py.base.clock import Now
from mesos_py.errors import MesosPyError
from mesos_py.model.task_states import (
    TASK_DROPPED,
    TASK_GONE,
    TASK_LOST,
    TASK_UNREACHABLE,
    is_terminal,
    may_follow,
)
from mesos_py.model.task_units import unit_labels
from mesos_py.resources import Resources
from mesos_py.resources.conversions import reserved_part, with_volumes_as
from mesos_py.resources.vector import total
from mesos_py.security.redaction import redacted
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb


def charges(
    c: Cluster, agent_id: str, report: Report, amount: Resources
) -> dict[Holder, Resources]:
    """Compute the agent's allocations after registration, without changing state."""
    charged: dict[Holder, Resources] = {}
    role_of = {key: role for key, (_, role) in report.launches.items()}
    for (framework_id, task_id), (item, resources) in report.tasks.items():
        known = _known_task(c, agent_id, framework_id, task_id)
        short = item.short
        if known is not None:
            # The master's copy may name a volume that the agent never created.
            resources = with_volumes_as(amount, known.resources)
            role, short = known.role, known.short
        else:
            lingers = c.lingering.get((agent_id, framework_id, "task", task_id))
            role = lingers.role if lingers is not None else item.allocation_role or "*"
            short = lingers.short if lingers is not None else short
        if item.executor_id.value:
            role_of.setdefault((framework_id, item.executor_id.value), role)
        if not is_terminal(item.state):
            charged[Holder(framework_id, role, "task", task_id, short)] = resources
    for (framework_id, executor_id), (_, resources) in report.executors.items():
        framework = c.frameworks.get(framework_id)
        executor = framework.executors.get((agent_id, executor_id)) if framework else None
        lingers = c.lingering.get((agent_id, framework_id, "executor", executor_id))
        role = role_of.get((framework_id, executor_id)) or _first_role(c, report, framework_id)
        if executor is not None:
            role = executor.role
            resources = with_volumes_as(amount, executor.resources)
        elif lingers is not None:
            role = lingers.role
        if resources:
            charged[Holder(framework_id, role, "executor", executor_id)] = resources
    before = c.ledger.total(agent_id) + c.ledger.withheld(agent_id)
    converted = reserved_part(before) != reserved_part(amount)
    for holder, resources in c.ledger.allocations(agent_id).items():
        framework_id, _, kind, name, _ = holder
        named = kind != "task" or (framework_id, name) in report.tasks
        if named or c.lingers(agent_id, framework_id, kind, name):
            continue
        if converted and not amount.contains(total([*charged.values(), resources])):
            # The task depends on an operation that never reached the agent, so its launch did not
            # either.
            continue
        charged[holder] = resources
    return charged


def max_overdraft(
    c: Cluster, agent_id: str, report: Report, charged: dict[Holder, Resources]
) -> int:
    """Return by how many thousandths of CPUs loans may have overcommitted an agent.

    Every pausable task counts, even if it is not lending. A loan may have ended while another
    task still uses the CPUs that it lent.
    """
    milli = 0
    for holder, resources in charged.items():
        key = holder.framework_id, holder.name
        if holder.kind != "task":
            continue
        if key in report.tasks:
            item = report.tasks[key][0]
            lends = item.HasField("pause") or (
                item.HasField("labels") and unit_labels(item.labels).pausable
            )
        else:
            known = _known_task(c, agent_id, *key)
            lends = known is not None and known.unit.pausable
        milli += resources.scalars.get("cpus", 0) if lends else 0
    return milli


def _known_task(c: Cluster, agent_id: str, framework_id: str, task_id: str) -> Task | None:
    """Return the master's record of the task if it is on this agent."""
    framework = c.frameworks.get(framework_id)
    task = framework.find(task_id) if framework is not None else None
    return task if task is not None and task.agent_id == agent_id else None


def _first_role(c: Cluster, report: Report, framework_id: str) -> str:
    framework = c.frameworks.get(framework_id)
    info = framework.info if framework is not None else report.frameworks.get(framework_id)
    if info is None:
        return "*"
    return info.role or next(iter(info.roles), "*")


def merge_report(c: Cluster, agent: Agent, report: Report, announce: bool, now: Now) -> None:
    """Merge an agent's report, already charged in the ledger, into the cluster state.

    `announce` sends frameworks the current state of each task. Set it if the tasks were reported
    unreachable or were unknown to this master.
    """
    held = {(h.framework_id, h.kind, h.name): h for h in c.ledger.allocations(agent.agent_id)}
    # put_agent has already released lingering holders that are absent from the report.
    c.forget_lingering(agent.agent_id)
    ownership.remove_foreign(c, agent, report, held)
    _merge_frameworks(c, agent, report, now)
    operation_status.merge_report(c, agent, report.operations, report.not_done, now)
    named = {key[0] for key in (*report.tasks, *report.executors)}.union(report.frameworks)
    # A set difference would iterate over every framework in the cluster.
    ended = {framework_id for framework_id in named if framework_id not in c.frameworks}
    for holder in held.values():
        if holder.framework_id in ended:
            c.linger(agent.agent_id, holder)
    for framework_id, executor_id in report.executors:
        if framework_id in ended and (framework_id, "executor", executor_id) not in held:
            # An executor without resources still keeps the agent from being drained.
            c.linger(agent.agent_id, Holder(framework_id, "*", "executor", executor_id))
    for framework_id in sorted(ended):
        send_shutdown(c, agent, framework_id)
        leftovers.watch(c, agent.agent_id, now)
    leftovers.settle(c, agent.agent_id, now)
    _merge_executors(c, agent, report, held, now)
    for (framework_id, task_id), (item, _) in report.tasks.items():
        framework = c.frameworks.get(framework_id)
        if framework is None:
            continue
        known = framework.find(task_id)
        charged = held.get((framework_id, "task", task_id))
        if known is not None and known.agent_id != agent.agent_id:
            _kill_stale_copy(c, agent, item, charged)
        else:
            if charged is not None:
                item.allocation_role, item.short = charged.role, charged.short
            _merge_task(c, agent, framework, report, task_id, announce, now)
    if announce:
        _mark_unreported_gone(c, agent, now)
    _reconcile_missing(c, agent, report, now)
    agent.has_history = report.has_history
    if c.archive is not None:
        c.archive.agent_registered(agent)


def _merge_frameworks(c: Cluster, agent: Agent, report: Report, now: Now) -> None:
    """Recover unknown frameworks from the report, and update the agent's stale ones."""
    for framework_id, info in report.frameworks.items():
        if framework_id in c.completed_frameworks:
            continue
        known = c.frameworks.get(framework_id)
        if known is not None:
            if not known.recovered and known.info != info:
                # The agent missed an update while it was disconnected.
                update = agent_pb2.Event(type=agent_pb2.Event.UPDATE_FRAMEWORK)
                update.update_framework.framework_info.CopyFrom(known.info)
                c.to_agent(agent, update)
            continue
        copy = pb.FrameworkInfo()
        copy.CopyFrom(info)
        if (user := c.owners.user_of(framework_id)) is not None:
            copy.user = user
        if c.options.authenticate_frameworks and (owner := c.owners.get(framework_id)) is not None:
            copy.principal = owner.principal
        try:
            roles = checked_roles(copy)
        except MesosPyError as error:
            c.drop("framework-info-unusable", framework=framework_id, why=error.message)
            roles = ("*",)
        framework = Framework(
            framework_id,
            copy,
            roles,
            now,
            recovered=True,
            predates_term=True,
            completed_tasks=c.new_history(),
        )
        capability = pb.FrameworkInfo.Capability.PARTITION_AWARE
        framework.partition_aware = any(x.type == capability for x in copy.capabilities)
        c.frameworks[framework_id] = framework
        c.set_liveness_timer(
            "failover", framework_id, now.monotonic_s + failover_s(c, framework), now
        )
        c.publish_framework(framework, now)


def _merge_executors(
    c: Cluster, agent: Agent, report: Report, held: dict[tuple[str, str, str], Holder], now: Now
) -> None:
    for (framework_id, executor_id), (info, resources) in report.executors.items():
        framework = c.frameworks.get(framework_id)
        if framework is None:
            continue
        if (agent.agent_id, executor_id) not in framework.executors:
            holder = held.get((framework_id, "executor", executor_id))
            role = holder.role if holder is not None else "*"
            framework.executors[agent.agent_id, executor_id] = Executor(
                framework_id,
                agent.agent_id,
                executor_id,
                role,
                redacted(info),
                resources,
                report.earlier_user((framework_id, executor_id), framework.info.user),
                report.launches.get((framework_id, executor_id), (now.wall_s,))[0],
            )
        executor = framework.executors[agent.agent_id, executor_id]
        charged = c.ledger.allocation(agent.agent_id, executor.holder)
        executor.resources = charged if charged is not None else executor.resources
        agent.executors.add((framework_id, executor_id))
    for framework_id, executor_id in sorted(agent.executors - report.executors.keys()):
        agent.executors.discard((framework_id, executor_id))
        framework = c.frameworks[framework_id]
        c.archive_executor(framework, framework.executors.pop((agent.agent_id, executor_id)), now)
        failure = sched.Event.Failure(
            agent_id=pb.AgentID(value=agent.agent_id),
            executor_id=pb.ExecutorID(value=executor_id),
            status=-1,
        )
        c.to_framework(framework, sched.Event(type=sched.Event.FAILURE, failure=failure))


def _kill_stale_copy(c: Cluster, agent: Agent, item: pb.Task, holder: Holder | None) -> None:
    """Kill a stale copy of a task that the framework has relaunched on another agent."""
    if holder is None:
        return
    c.drop("stale-copy-killed", task=item.task_id.value, agent=agent.agent_id)
    c.linger(agent.agent_id, holder)
    command = agent_pb2.Event.KillTask(framework_id=item.framework_id, task_id=item.task_id)
    c.to_agent(agent, agent_pb2.Event(type=agent_pb2.Event.KILL_TASK, kill_task=command))


def _merge_task(
    c: Cluster,
    agent: Agent,
    framework: Framework,
    report: Report,
    task_id: str,
    announce: bool,
    now: Now,
) -> None:
    item, resources = report.tasks[framework.framework_id, task_id]
    task = framework.find(task_id)
    uuid = item.status_update_uuid
    if (
        task is not None
        and uuid != task.update_uuid
        and agent.was_acknowledged(framework.framework_id, task_id, uuid)
    ):
        _drop_undelivered(c, framework, task, now)
        return
    if task is None:
        task = c.restore_completed(framework, agent.agent_id, task_id)
        # Keep the master's values if the agent refused the launch, because the agent then reports
        # neither the task's resources nor its exact role.
        if task is not None and (resources or not is_terminal(item.state)):
            # The task had left the ledger, so use the agent's values.
            task.role, task.resources = item.allocation_role or "*", resources
            task.short = item.short
    if task is None:
        task = _new_task(agent, framework, report, task_id, now)
    c.clear_unreachable(framework, task_id)
    if c.observer is not None and framework.tasks.get(task_id) is not task:
        c.observer.task_added(task)
    framework.tasks[task_id] = task
    framework.has_declared_costs |= task.revocation_cost is not None
    agent.tasks.add((framework.framework_id, task_id))
    charged = c.ledger.allocation(agent.agent_id, task.holder)
    task.resources = charged if charged is not None else task.resources
    returned = _adopt_state(task, item.state)
    if task.update_state is None and item.HasField("status_update_state"):
        _adopt_update(c, task, item)
    if task_id in framework.early_kills and not is_terminal(task.state):
        task.kill_pending, task.pending_kill = True, framework.early_kills.pop(task_id)
        task.has_long_grace = True  # Provisional; `send_kill` below sets the real value.
    loans.on_reported(c, task, item, now)
    extensions.on_reported(c, task, item, now)
    if is_terminal(task.state):
        task.released_wall_s = task.released_wall_s or now.wall_s
        task.ended_wall_s = task.ended_wall_s or _reported_end_s(item)
        return
    task.released_wall_s = None
    if announce or returned:
        status = master_updates.master_status(
            task_id,
            agent.agent_id,
            task.reported_state,
            pb.TaskStatus.REASON_AGENT_REREGISTERED,
            "the agent re-registered",
            now,
        )
        if task.statuses and task.statuses[-1].state in (TASK_UNREACHABLE, TASK_LOST):
            # Listings show the latest status, which must no longer say that the task is lost.
            master_updates.add_to_history(c, task, item.statuses[-1] if item.statuses else status)
        master_updates.annotate(status, task, now)
        master_updates.send(c, framework, status)
    if task.kill_pending:
        kills.send_kill(c, task, task.pending_kill)


def _adopt_update(c: Cluster, task: Task, item: pb.Task) -> None:
    """Record the task's unacknowledged status update, as reported by its agent."""
    task.update_state = item.status_update_state
    task.update_uuid = item.status_update_uuid
    if not (is_terminal(item.status_update_state) and item.statuses):
        return
    # Add the terminal status to the task's history now. When the agent resends the update, the
    # master will treat it as a duplicate and not record it.
    status = item.statuses[-1]
    if not task.statuses or task.statuses[-1].state != status.state:
        master_updates.add_to_history(c, task, status)
        if status.not_on_agent:
            c.counters["launches_returned"] += 1


def _reported_end_s(item: pb.Task) -> float | None:
    """Return when a reported task ended, which may be long before the registration."""
    ends = (each.timestamp for each in item.statuses if is_terminal(each.state))
    return next(ends, None) or None


def _drop_undelivered(c: Cluster, framework: Framework, task: Task, now: Now) -> None:
    """Report a task as dropped because its launch never reached the agent.

    One such case is an agent that still reports the end of an older task with the same ID: the
    acknowledgement was lost with the stream, and so was the launch that followed it.
    """
    loans.end_loan(c, task, now)
    task.state = master_updates.for_framework(framework, TASK_DROPPED)
    status = master_updates.master_status(
        task.task_id,
        task.agent_id,
        task.state,
        pb.TaskStatus.REASON_RECONCILIATION,
        "the launch never reached the agent",
        now,
    )
    master_updates.record(c, task, status, now)
    c.complete(framework, task, now)
    master_updates.send(c, framework, status)


def _adopt_state(task: Task, state: pb.TaskState.ValueType) -> bool:
    """Adopt the agent's task state. Return whether the task was considered lost or ended."""
    given_up = task.state in (TASK_UNREACHABLE, TASK_LOST)
    if is_terminal(task.state) and not is_terminal(state):
        given_up = True
    if not given_up:
        if may_follow(task.state, state):
            task.state = state
        return False
    task.state = state
    task.ended_wall_s = None
    if task.update_state is not None and is_terminal(task.update_state):
        task.update_state, task.update_uuid = None, b""
    return True


def _new_task(agent: Agent, framework: Framework, report: Report, task_id: str, now: Now) -> Task:
    item, resources = report.tasks[framework.framework_id, task_id]
    executor = framework.executors.get((agent.agent_id, item.executor_id.value))
    user = (
        item.user
        or (executor.info.command.user if executor is not None else "")
        or report.earlier_user(container_of(item), framework.info.user)
    )
    task = Task(
        framework_id=item.framework_id.value,
        task_id=item.task_id.value,
        agent_id=agent.agent_id,
        name=item.name,
        role=item.allocation_role or "*",
        resources=resources,
        executor_id=item.executor_id.value or None,
        state=item.state,
    )
    task.short, task.revocation_cost, task.extras = item.short, cost_of(item), extras_of(item, user)
    task.launched_s = _launched_s(item, now)
    task.launched_wall_s = item.launched_time if item.HasField("launched_time") else None
    for status in item.statuses:
        task.statuses.keep(status)
    return task


def _launched_s(item: pb.Task, now: Now) -> float:
    """Convert the reported launch time to this master's monotonic clock.

    Victim policies need task ages to survive a failover.
    """
    ran_s = now.wall_s - item.launched_time
    if not item.HasField("launched_time") or math.isnan(ran_s):
        return -math.inf
    # Unix times are rounded as floats. Allow for that, so that no task becomes younger.
    return now.monotonic_s - max(0.0, ran_s + 2 * math.ulp(now.wall_s))


def _mark_unreported_gone(c: Cluster, agent: Agent, now: Now) -> None:
    """Mark as gone the unreachable tasks that a returning agent did not report."""
    for framework, task in c.unreachable_tasks_on(agent.agent_id):
        task.state = master_updates.for_framework(framework, TASK_GONE)
        status = master_updates.master_status(
            task.task_id,
            agent.agent_id,
            task.state,
            pb.TaskStatus.REASON_RECONCILIATION,
            "the agent re-registered without the task",
            now,
        )
        master_updates.record(c, task, status, now)
        c.complete(framework, task, now)
        if framework.partition_aware:  # Other frameworks already received TASK_LOST.
            master_updates.send(c, framework, status)


def _reconcile_missing(c: Cluster, agent: Agent, report: Report, now: Now) -> None:
    """Ask the agent to reconcile the tasks that the master expects but the report omits."""
    expected = agent_pb2.Event.Reconcile()
    for framework_id, task_id in sorted(agent.tasks - report.tasks.keys()):
        framework = c.frameworks[framework_id]
        task = framework.tasks[task_id]
        loans.end_loan(c, task, now)
        if is_terminal(task.state):
            resend_terminal_state(c, framework, task, now)
            c.complete(framework, task, now)
        elif c.ledger.allocation(agent.agent_id, task.holder) is None:
            _drop_undelivered(c, framework, task, now)
        else:
            item = expected.tasks.add(partition_aware=framework.partition_aware)
            item.framework_id.value = framework_id
            item.task_id.value = task_id
    if expected.tasks:
        c.to_agent(agent, agent_pb2.Event(type=agent_pb2.Event.RECONCILE, reconcile=expected))
