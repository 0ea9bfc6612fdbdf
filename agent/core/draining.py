"""Agent draining: killing all tasks and rejecting new ones.

The master repeats DRAIN after each registration. The drain is also checkpointed, so that a
restarted agent continues it without the master.
"""

from __future__ import annotations

from agent.core.state.agent_state import AgentState
from agent.core.state.effects import ExecutorKey
from agent.core.state.records import Executor, Task
from agent.core.tasks import command_tasks, executors
from agent.core.tasks.environment import shutdown_grace_s
from mesos_py.base.clock import Now
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb


def drain(s: AgentState, event: agent_pb2.Event.Drain, now: Now) -> None:
    """Handle DRAIN, which may be a duplicate. An event without `config` ends the drain."""
    if not event.HasField("config"):
        s.drain = None
        for container_id in s.containers:
            s.timers.cancel(("drain", container_id))
    else:
        s.drain = pb.DrainConfig()
        s.drain.CopyFrom(event.config)
        continue_drain(s, now)
    s.checkpoint_agent()


def continue_drain(s: AgentState, now: Now) -> None:
    """Kill all tasks if the agent is draining. Repeated calls never extend a grace period."""
    if s.drain is None:
        return
    for executor in list(s.containers.values()):
        for task in list(executor.tasks.values()):
            if executor.custom:
                executors.kill(s, task, _policy(s, task), now)
            else:
                command_tasks.kill(s, task, _policy(s, task), now)
        if not executor.custom:
            continue
        timer = ("drain", executor.container_id)
        if s.drain.HasField("max_grace_period") and s.timers.at_s(timer) is None:
            # Executors handle kills themselves, so enforce the limit with a timer.
            s.timers.set(timer, now.monotonic_s + _max_grace_s(s.drain))
        _shut_down_if_idle(s, executor, now)


def check_idle(s: AgentState, key: ExecutorKey, now: Now) -> None:
    """Shut down the executor if the agent is draining and its last task has ended."""
    executor = s.executors.get(key)
    if s.drain is not None and executor is not None:
        _shut_down_if_idle(s, executor, now)


def on_timeout(s: AgentState, executor: Executor, now: Now) -> None:
    """Shut down an executor that is still running after the drain's maximum grace period."""
    executors.shut_down(s, executor, now)


def _shut_down_if_idle(s: AgentState, executor: Executor, now: Now) -> None:
    """Shut down an idle executor, which would otherwise wait for tasks forever."""
    if s.drain is None or executor.info is None or executor.tasks or executor.terminating:
        return
    executors.shut_down(s, executor, now)
    if s.drain.HasField("max_grace_period"):
        grace_s = min(shutdown_grace_s(s, executor.info), _max_grace_s(s.drain))
        s.terminate(executor, grace_s, now, send_term=False)


def _policy(s: AgentState, task: Task) -> pb.KillPolicy | None:
    """Return the task's kill policy capped by the drain's maximum, or None if there is no cap."""
    assert s.drain is not None
    if not s.drain.HasField("max_grace_period"):
        return None
    policy = pb.KillPolicy()
    policy.grace_period.nanoseconds = max(0, s.drain.max_grace_period.nanoseconds)
    own = task.info.kill_policy
    if own.HasField("grace_period"):
        shorter = min(policy.grace_period.nanoseconds, own.grace_period.nanoseconds)
        policy.grace_period.nanoseconds = shorter
    return policy


def _max_grace_s(config: pb.DrainConfig) -> float:
    return max(0.0, config.max_grace_period.nanoseconds / 1e9)
