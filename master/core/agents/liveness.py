"""Agent health checks, disconnection, unreachability and removal.

Marking an agent unreachable or removing it is persisted before frameworks are notified. The
callback that runs after the write rechecks that the decision still applies.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from master.core.agents import draining, registry_record
from master.core.agents.registry_record import is_gone
from master.core.offers import inverse_offers, loans, offer_lifecycle, operation_status, revocation
from master.core.state import encoded_events
from master.core.state.cluster import Cluster
from master.core.state.records import Agent, ExpectedAgent, Framework, Task
from master.core.tasks import leftovers, master_updates
from master.core.tasks.reconcile import resend_terminal_state
from mesos_py import allocation as alloc
from mesos_py.base.clock import Now
from mesos_py.constraints import host_of
from mesos_py.model.task_states import TASK_LOST, TASK_UNREACHABLE, TaskState, is_terminal
from mesos_py.resources import Resources
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import registry_pb2 as reg
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb

_PINGS: Final = ("pings", "")

# --- Liveness ------------------------------------------------------------------------------------


def schedule_ping(c: Cluster, agent_id: str, now: Now) -> None:
    """Schedule the agent's next ping. All agents have one interval, so the queue stays sorted."""
    c.pings.pop(agent_id, None)
    c.pings[agent_id] = at_s = now.monotonic_s + c.options.agent_ping_s
    if _PINGS not in c.timers:
        c.timers.set(_PINGS, at_s)


def send_pings(c: Cluster, _: str, now: Now) -> None:
    """Ping the agents that are due."""
    pings, now_s = c.pings, now.monotonic_s
    next_s = now_s + c.options.agent_ping_s
    try:
        while pings and pings[agent_id := next(iter(pings))] <= now_s:
            pings[agent_id] = next_s
            pings.move_to_end(agent_id)
            if not _ping(c, agent_id, now):
                pings.pop(agent_id, None)
    finally:
        if pings:
            c.timers.set(_PINGS, pings[next(iter(pings))])


def _cancel_ping(c: Cluster, agent_id: str) -> None:
    c.pings.pop(agent_id, None)
    if not c.pings:
        c.timers.cancel(_PINGS)


def _ping(c: Cluster, agent_id: str, now: Now) -> bool:
    """Ping an agent, or queue it to be marked unreachable if it missed too many pings.

    Counting pings instead of seconds keeps a pause of the master from penalizing agents. Returns
    whether the agent is still connected.
    """
    agent = c.agents[agent_id]
    if agent.pings_unanswered >= c.options.agent_max_missed_pings:
        if not agent.leaving:
            c.drop("agent-silent", agent=agent_id, pings=agent.pings_unanswered)
            _suspend_offers(c, agent, "the agent is unresponsive", now)
        queue_unreachable(c, agent_id, f"{agent.pings_unanswered} pings went unanswered", now)
    if agent.link is None:
        return False
    agent.pings_unanswered += 1
    agent.ping_sequence += 1
    c.encoded.encoded_to_agent(agent.link, encoded_events.ping(agent.ping_sequence))
    return True


def pong(c: Cluster, agent: Agent, now: Now) -> None:
    """Handle a ping reply, cancelling any queued transition to unreachable."""
    agent.pings_unanswered = 0
    if agent.agent_id in c.removals:
        c.removals.discard(agent.agent_id)
        _resume_offers(c, agent, now)


def record_reply(agent: Agent, reply: agent_pb2.Call.Pong) -> None:
    """Count a ping reply and keep the usage that it carries, unless that is absent or invalid."""
    if reply.sequence == agent.ping_sequence:
        agent.round_trips += 1
    agent.usage = None
    if reply.HasField("usage") and 0 <= reply.usage.cpus < 1e15 and 0 <= reply.usage.mem < 1e15:
        agent.usage = reply.usage.cpus, reply.usage.mem


def _suspend_offers(c: Cluster, agent: Agent, why: str, now: Now) -> None:
    offer_lifecycle.drop_all(c, agent.offers, why, now, notify=True)
    agent.leaving = True
    c.publish_agent(agent, now)


def _resume_offers(c: Cluster, agent: Agent, now: Now) -> None:
    agent.leaving = False
    c.publish_agent(agent, now)


def disconnected(c: Cluster, link: int, now: Now) -> None:
    """Handle a closed agent stream: rescind offers and start the re-registration timeout."""
    agent_id = c.agent_of_link.pop(link, None)
    if agent_id is None:
        return  # The link never registered, or was already replaced or closed.
    agent = c.agents[agent_id]
    agent.link = None
    agent.disconnected = now
    c.contact.note(agent_id)
    _cancel_ping(c, agent.agent_id)
    c.set_liveness_timer(
        "unreachable", agent.agent_id, now.monotonic_s + c.options.agent_timeout_s, now
    )
    offer_lifecycle.drop_all(c, agent.offers, "the agent disconnected", now, notify=True)
    inverse_offers.rescind_for_agent(c, agent.agent_id)
    c.publish_agent(agent, now)


def force_reregistration(c: Cluster, agent: Agent, why: str, now: Now) -> None:
    """Disconnect an agent to make it re-register and report its full state."""
    link = agent.link
    if link is not None:
        disconnected(c, link, now)
        c.outbox.close(link, why)


def timed_out(c: Cluster, agent_id: str, now: Now) -> None:
    queue_unreachable(c, agent_id, f"disconnected for {c.options.agent_timeout_s:g} s", now)


# --- Unreachable ---------------------------------------------------------------------------------


def queue_unreachable(c: Cluster, agent_id: str, why: str, now: Now) -> None:
    """Queue an agent to be marked unreachable, subject to the removal rate limit.

    `c.removals.discard` cancels this if the agent responds first.
    """
    record = registry_record.record_of(c, agent_id)
    if record is None or record.HasField("unreachable_time") or is_gone(record):
        return  # Already marked unreachable or removed.
    c.removals.add(agent_id, why)
    process_removals(c, now)


def process_removals(c: Cluster, now: Now) -> None:
    """Mark as many queued agents unreachable as the rate limit allows."""
    while (taken := c.removals.take(now.monotonic_s)) is not None:
        _persist_unreachable(c, *taken, now)
    next_s = c.removals.next_s()
    if next_s is None:
        c.timers.cancel(("removal", ""))
    else:
        c.set_liveness_timer("removal", "", max(next_s, now.monotonic_s), now)


def _persist_unreachable(c: Cluster, agent_id: str, why: str, since: Now) -> None:
    record = registry_record.record_of(c, agent_id)
    if record is None or is_gone(record):
        return  # Removed while waiting for the rate limit.

    def mutate(record: reg.Agent) -> None:
        record.unreachable_time.nanoseconds = int(since.wall_s * 1e9)

    registry_record.change(
        c, agent_id, mutate, partial(_on_unreachable_stored, c, agent_id, why, since), since
    )


def _on_unreachable_stored(c: Cluster, agent_id: str, why: str, since: Now, now: Now) -> None:
    """Apply a durable unreachable mark, unless the agent has returned in the meantime."""
    record = registry_record.record_of(c, agent_id)
    if record is None or not record.HasField("unreachable_time") or agent_id in c.gone:
        c.drop("unreachable-agent-came-back", agent=agent_id)
        return
    if is_gone(record):
        return  # Being marked gone takes precedence.
    expected = c.expected.pop(agent_id, None)
    if expected is not None:
        agent = add_unreachable(c, expected, since)
        _count_unreachable(c, agent, why)
        _broadcast_failure(c, agent)
        c.review_calendar(now)
        if c.plans.allocator is not None:
            c.request_allocation(now)  # Reclaim may have been paused for this agent.
        prune(c, now)
        return
    agent = c.agents[agent_id]
    if agent.connected and agent.pings_unanswered < c.options.agent_max_missed_pings:
        c.drop("unreachable-agent-answered", agent=agent_id)
        registry_record.change(
            c, agent_id, registry_record.mark_reachable, registry_record.noop, now
        )
        _resume_offers(c, agent, now)
        return
    mark_unreachable(c, agent, why, since, now)


def stay_unreachable(c: Cluster, agent: Agent, since: Now, now: Now) -> None:
    """Restore the unreachable mark of an agent whose re-registration was interrupted."""
    c.unreachable[agent.agent_id] = None

    def mutate(record: reg.Agent) -> None:
        record.unreachable_time.nanoseconds = int(since.wall_s * 1e9)

    registry_record.change(c, agent.agent_id, mutate, registry_record.noop, now)


def add_unreachable(c: Cluster, expected: ExpectedAgent, since: Now) -> Agent:
    """Create the record of an unreachable agent that never registered with this master."""
    info = expected.info
    agent = c.agents[expected.agent_id] = Agent(
        expected.agent_id,
        info,
        host_of(info),
        Resources.from_proto("agent_info.resources", info.resources),
        version="",
        registered=None,
        unreachable=since,
    )
    # A new agent at this address replaces this one, which ends the wait for its tasks.
    c.addresses.put(agent.agent_id, info)
    c.unreachable[agent.agent_id] = None
    draining.restore(c, agent)
    return agent


def mark_unreachable(c: Cluster, agent: Agent, why: str, since: Now, now: Now) -> None:
    """Mark an agent and its tasks unreachable and notify frameworks. Both may return later."""
    operation_status.agent_lost(
        c, agent, pb.OPERATION_UNREACHABLE, f"agent unreachable: {why}", now
    )
    lost = _detach(c, agent, f"agent unreachable: {why}", now)
    agent.unreachable = since
    c.unreachable[agent.agent_id] = None
    _count_unreachable(c, agent, why)
    for framework, task in lost:
        _report(c, framework, task, TASK_UNREACHABLE, f"agent unreachable: {why}", now)
        del framework.tasks[task.task_id]
        task.state = TASK_UNREACHABLE
        c.add_unreachable_task(framework, task)
        task.released_wall_s = now.wall_s
        if c.archive is not None:
            # Write the task to the history now. If the agent never returns, a later leader would
            # not know about the task.
            c.archive.add_task(framework, task, now.wall_s)
        if len(framework.unreachable_tasks) > c.options.max_unreachable_tasks:
            oldest = next(iter(framework.unreachable_tasks.values()))
            c.complete(framework, oldest, now)
    prune(c, now)


def _count_unreachable(c: Cluster, agent: Agent, why: str) -> None:
    c.counters["agents_unreachable"] += 1
    c.outbox.dropped("agent-unreachable", agent=agent.agent_id, host=agent.host.hostname, why=why)


def prune(c: Cluster, now: Now) -> None:
    """Forget the oldest unreachable agents beyond `max_remembered_agents`."""
    while len(c.unreachable) > c.options.max_remembered_agents:
        agent_id = next(iter(c.unreachable))
        c.drop("unreachable-agent-forgotten", agent=agent_id)
        forget(c, agent_id)
        registry_record.remove(c, agent_id, registry_record.noop, now)


def forget(c: Cluster, agent_id: str) -> None:
    """Remove the agent from the in-memory indexes."""
    del c.agents[agent_id]
    c.contact.note(agent_id)
    c.unreachable.pop(agent_id, None)
    c.addresses.forget(agent_id)


# --- Removal -------------------------------------------------------------------------------------


def unregister(c: Cluster, agent: Agent, why: str, now: Now) -> None:
    """Remove an agent that has unregistered itself."""
    if is_gone(registry_record.record_of(c, agent.agent_id)):
        return  # The pending gone mark removes the agent and keeps its record.
    _suspend_offers(c, agent, why, now)
    registry_record.remove(
        c, agent.agent_id, partial(_on_unregister_stored, c, agent.agent_id, why), now
    )


def _on_unregister_stored(c: Cluster, agent_id: str, why: str, now: Now) -> None:
    agent = c.agents.get(agent_id)
    if agent is not None and registry_record.record_of(c, agent_id) is None:
        remove(c, agent, why, now)


def remove(
    c: Cluster,
    agent: Agent,
    why: str,
    now: Now,
    state: TaskState.ValueType = TASK_LOST,
    reason: pb.TaskStatus.Reason.ValueType = pb.TaskStatus.REASON_AGENT_REMOVED,
    *,
    machine_down: bool = False,
) -> None:
    """Remove an agent permanently, once the registry reflects the removal.

    Its tasks move to `state`. The default, TASK_LOST, also applies to partition-aware frameworks.
    """
    message = f"agent removed: {why}"
    gone = pb.OPERATION_GONE_BY_OPERATOR if agent.agent_id in c.gone else None
    operation_status.agent_lost(c, agent, gone, message, now)
    lost = _detach(c, agent, message, now)
    forget(c, agent.agent_id)
    c.counters["agents_removed"] += 1
    lost += c.unreachable_tasks_on(agent.agent_id)
    for framework, task in lost:
        _report(c, framework, task, state, message, now, reason, machine_down=machine_down)
        task.state = master_updates.for_framework(framework, state)
        c.complete(framework, task, now)


def _detach(c: Cluster, agent: Agent, why: str, now: Now) -> list[tuple[Framework, Task]]:
    """Disconnect the agent, remove it from the ledger and return its non-terminal tasks."""
    agent_id = agent.agent_id
    if c.observer is not None:
        c.observer.agent_removed(agent_id)
    offer_lifecycle.drop_all(c, agent.offers, why, now, notify=True)
    inverse_offers.forget_agent(c, agent_id)
    if agent.link is not None:
        del c.agent_of_link[agent.link]
        c.outbox.close(agent.link, why)
        agent.link = None
        agent.disconnected = now
        c.contact.note(agent_id)
    agent.leaving = False
    c.removals.discard(agent_id)
    _cancel_ping(c, agent_id)
    c.timers.cancel(("unreachable", agent_id))
    c.timers.cancel(("drained", agent_id))
    c.forget_lingering(agent_id)
    leftovers.settle(c, agent_id, now)
    c.timers.cancel(("leftovers", agent_id))
    revocation.agent_lost(c, agent_id, now)
    if c.ledger.has(agent_id):
        c.ledger.remove_agent(agent_id)
    c.allocator.tell(alloc.AgentRemoved(agent_id))
    c.count_gpu_agent(agent_id, None, now)
    c.recheck_earmarks(agent_id, now)
    c.review_calendar(now)
    c.request_allocation(now)
    lost: list[tuple[Framework, Task]] = []
    for framework_id, task_id in sorted(agent.tasks):
        framework = c.frameworks[framework_id]
        task = framework.tasks[task_id]
        loans.end_loan(c, task, now)
        if is_terminal(task.state):
            resend_terminal_state(c, framework, task, now)
            c.complete(framework, task, now)
        else:
            lost.append((framework, task))
    agent.tasks.clear()
    for framework_id, executor_id in agent.executors:
        framework = c.frameworks[framework_id]
        c.archive_executor(framework, framework.executors.pop((agent_id, executor_id)), now)
    agent.executors.clear()
    _broadcast_failure(c, agent)
    return lost


def _broadcast_failure(c: Cluster, agent: Agent) -> None:
    failure = sched.Event.Failure(agent_id=pb.AgentID(value=agent.agent_id))
    for framework in c.frameworks.values():
        c.to_framework(framework, sched.Event(type=sched.Event.FAILURE, failure=failure))


def _report(
    c: Cluster,
    framework: Framework,
    task: Task,
    state: TaskState.ValueType,
    why: str,
    now: Now,
    reason: pb.TaskStatus.Reason.ValueType = pb.TaskStatus.REASON_AGENT_REMOVED,
    *,
    machine_down: bool = False,
) -> None:
    status = master_updates.master_status(
        task.task_id,
        task.agent_id,
        master_updates.for_framework(framework, state),
        reason,
        why,
        now,
    )
    if machine_down:
        status.machine_down = True
    if state == TASK_UNREACHABLE:
        master_updates.set_unreachable_time(status, c.agents[task.agent_id])
        # The task may return, so do not record an end time.
        master_updates.add_to_history(c, task, status)
    else:
        master_updates.record(c, task, status, now)
    master_updates.send(c, framework, status)


# --- Executors -----------------------------------------------------------------------------------


def executor_exited(
    c: Cluster, agent: Agent, call: agent_pb2.Call.ExecutorExited, now: Now
) -> None:
    """Release an exited executor's resources and notify its framework.

    Status updates for its tasks arrive separately.
    """
    framework_id, executor_id = call.framework_id.value, call.executor_id.value
    agent.executors.discard((framework_id, executor_id))
    c.schedule_drain_check(agent.agent_id, now)
    framework = c.frameworks.get(framework_id)
    key = (agent.agent_id, executor_id)
    executor = framework.executors.pop(key, None) if framework is not None else None
    if framework is None or executor is None:
        if not c.release_lingering(agent.agent_id, framework_id, "executor", executor_id, now):
            c.drop("unknown-executor-exited", executor=executor_id, agent=agent.agent_id)
        return
    c.release(agent.agent_id, executor.holder, now)
    c.archive_executor(framework, executor, now)
    failure = sched.Event.Failure(
        agent_id=pb.AgentID(value=agent.agent_id),
        executor_id=call.executor_id,
        status=call.status,
    )
    c.to_framework(framework, sched.Event(type=sched.Event.FAILURE, failure=failure))
