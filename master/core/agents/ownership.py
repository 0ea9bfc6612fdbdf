"""Keep a principal that reuses a framework ID from inheriting the previous owner's containers.

After a removed framework's owner record expires, another principal can take its ID. An agent may
then return with the old framework's containers. These *foreign* containers are shut down, and the
new owner never sees them.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from master.core.agents.report import Key, Report, container_of
from master.core.frameworks.framework_lifecycle import send_shutdown
from master.core.state.cluster import Cluster
from master.core.state.ledger import Holder
from master.core.state.records import Agent
from mesos_py.security.authorization.actions import Action
from mesos_py.security.authorization.launches import effective_user
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb

_NO_INFO: Final = pb.FrameworkInfo()


def remove_foreign(
    c: Cluster, agent: Agent, report: Report, held: Mapping[tuple[str, str, str], Holder]
) -> None:
    """Shut down the containers of a framework ID's previous owner, and drop them from `report`.

    Their resources stay allocated until the containers exit.
    """
    agent.reused_ids = frozenset()
    if not c.options.authenticate_frameworks:
        return
    foreign = _find_foreign(c, agent, report)
    if not foreign:
        return
    agent.reused_ids = frozenset(framework_id for framework_id, _ in foreign)
    for key, (task, _) in list(report.tasks.items()):
        if container_of(task) in foreign:
            del report.tasks[key]
            if (holder := held.get((key[0], "task", key[1]))) is not None:
                c.linger(agent.agent_id, holder)
    for key in sorted(foreign):
        c.drop("container-of-earlier-owner", agent=agent.agent_id, framework=key[0])
        if report.executors.pop(key, None) is not None:
            holder = held.get((key[0], "executor", key[1]))
            c.linger(agent.agent_id, holder or Holder(key[0], "*", "executor", key[1]))
        if key in report.owners or not key[1]:
            _shut_down(c, agent, report, key)


def _find_foreign(c: Cluster, agent: Agent, report: Report) -> set[Key]:
    """Return the containers launched by a principal that no longer owns their framework ID.

    Each is a (framework ID, executor ID) pair. An empty executor ID stands for the whole framework.
    """
    assert agent.link is not None
    authorizer = c.caller(agent.link).policy.authorizer
    # An empty user name means the framework's default user.
    users: list[tuple[Key, str]] = [((framework_id, ""), "") for framework_id in report.frameworks]
    users += [(container_of(task), task.user) for task, _ in report.tasks.values()]
    users += [(key, info.command.user) for key, (info, _) in report.executors.items()]
    present = {each: _principal_of(c, each) for each in {key[0] for key, _ in users}}
    foreign: set[Key] = set()
    for key, user in users:
        principal, earlier = present[key[0]], report.owner_of(key)
        if not principal or earlier is None or earlier.principal == principal:
            continue
        if not earlier.principal:
            # The container has no principal, so it was launched before authentication was enabled.
            # Any principal that may run tasks as the container's user can adopt it.
            adopted = report.frameworks.get(key[0], _NO_INFO).principal == principal
            name = effective_user(user, earlier.user)
            if adopted or authorizer.decide(principal, Action.RUN_TASKS, name).allowed:
                continue
        foreign.add(key if key in report.owners else (key[0], ""))
    return foreign | {
        key for key, _ in users if (key[0], "") in foreign and key not in report.owners
    }


def _principal_of(c: Cluster, framework_id: str) -> str:
    if (record := c.owners.get(framework_id)) is not None:
        return record.principal
    known = c.frameworks.get(framework_id)
    return "" if known is None else known.info.principal


def _shut_down(c: Cluster, agent: Agent, report: Report, key: Key) -> None:
    framework_id, executor_id = key
    if executor_id:
        event = agent_pb2.Event(type=agent_pb2.Event.SHUTDOWN_EXECUTOR)
        event.shutdown_executor.framework_id.value = framework_id
        event.shutdown_executor.executor_id.value = executor_id
        c.to_agent(agent, event)
        return
    del report.frameworks[framework_id]
    report.operations = [op for op in report.operations if op.framework_id.value != framework_id]
    send_shutdown(c, agent, framework_id)
