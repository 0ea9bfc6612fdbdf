"""Best-effort relay of scheduler and executor messages, and executor shutdown."""

from __future__ import annotations

from master.core.state.cluster import Cluster
from master.core.state.records import Agent, Framework
from mesos_py.base.clock import Now
from mesos_py.errors import Forbidden, InvalidValue, NotFound
from mesos_py.model import image_lookups, successors
from mesos_py.security.authorization.actions import Action
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb


def to_executor(c: Cluster, framework: Framework, call: sched.Call.Message, now: Now) -> None:
    """Forward a MESSAGE call to an executor, or reject it if the agent is not connected."""
    agent = c.agents.get(call.agent_id.value)
    if agent is None or not agent.connected:
        why = "unknown" if agent is None else "not connected"
        error = NotFound("agent", call.agent_id.value, f"{why}; the message is lost")
        c.refuse_call(framework, sched.Call.MESSAGE, error, now)
        return
    executor = framework.executors.get((agent.agent_id, call.executor_id.value))
    try:
        if call.executor_id.value == image_lookups.EXECUTOR_ID:
            _authorize_lookup(c, framework, agent, call.data, now)
        elif executor is not None:
            # Require RUN_TASKS, because a message could make the executor run any code as its Unix
            # user.
            framework.caller.require(Action.RUN_TASKS, framework.user_of(executor))
        elif call.executor_id.value == successors.EXECUTOR_ID:
            # These messages download files as a task's user, and rewrite the task's templates.
            own = (framework.find(t) for f, t in agent.tasks if f == framework.framework_id)
            for user in {framework.user_of(task) for task in own if task}:
                framework.caller.require(Action.RUN_TASKS, user)
        elif c.lingers(agent.agent_id, framework.framework_id, "executor", call.executor_id.value):
            # The executor belongs to a removed framework that had this ID.
            raise NotFound("executor", call.executor_id.value, f"not on agent {agent.agent_id!r}")
    except (Forbidden, InvalidValue, NotFound) as refusal:
        c.refuse_call(framework, sched.Call.MESSAGE, refusal, now)
        return
    command = agent_pb2.Event.ExecutorMessage(
        framework_id=pb.FrameworkID(value=framework.framework_id),
        executor_id=call.executor_id,
        data=call.data,
    )
    event = agent_pb2.Event(type=agent_pb2.Event.EXECUTOR_MESSAGE, executor_message=command)
    c.to_agent(agent, event)


def _authorize_lookup(
    c: Cluster, framework: Framework, agent: Agent, data: bytes, now: Now
) -> None:
    """Require what a pull would, because a lookup uses the agent's network and credentials."""
    framework.caller.require(Action.RUN_TASKS, image_lookups.decode_lookup(data).user)
    if not agent.why_inactive and c.ledger.has(agent.agent_id):
        for role in framework.allowed_roles:
            gate = c.allocator.claim_gate(framework.framework_id, role, c.ledger, now.monotonic_s)
            if gate is not None and gate.excludes(agent.agent_id) is None:
                return
    raise InvalidValue("agent_id", agent.agent_id, "takes no tasks of this framework")


def from_executor(c: Cluster, agent: Agent, call: agent_pb2.Call.ExecutorMessage) -> None:
    framework = c.frameworks.get(call.framework_id.value)
    if framework is not None and c.lingers(
        agent.agent_id, framework.framework_id, "executor", call.executor_id.value
    ):
        c.drop("message-of-earlier-owner", framework=framework.framework_id)
        return
    message = sched.Event.Message(
        agent_id=pb.AgentID(value=agent.agent_id),
        executor_id=call.executor_id,
        data=call.data,
    )
    event = sched.Event(type=sched.Event.MESSAGE, message=message)
    if framework is None or not c.to_framework(framework, event):
        c.drop("message-framework-away", framework=call.framework_id.value)


def shutdown_executor(
    c: Cluster, framework: Framework, call: sched.Call.Shutdown, now: Now
) -> None:
    """Handle SHUTDOWN by asking the agent to terminate one executor."""
    key = (call.agent_id.value, call.executor_id.value)
    agent = c.agents.get(call.agent_id.value)
    if agent is None or not agent.connected or key not in framework.executors:
        error = NotFound("executor", call.executor_id.value, f"not on agent {key[0]!r}")
        c.refuse_call(framework, sched.Call.SHUTDOWN, error, now)
        return
    command = agent_pb2.Event.ShutdownExecutor(
        framework_id=pb.FrameworkID(value=framework.framework_id),
        executor_id=call.executor_id,
    )
    event = agent_pb2.Event(type=agent_pb2.Event.SHUTDOWN_EXECUTOR, shutdown_executor=command)
    c.to_agent(agent, event)
