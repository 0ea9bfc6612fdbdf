"""Tell the job scheduler which agents are out of contact.

Mesos reports a task as unreachable only after the agent's timeout. Listings should not call the
task running during that time, so the job scheduler also learns of each disconnection at once.
"""

from __future__ import annotations

from master.core.state.cluster import Cluster
from mesos_py.v1.jobs_pb2 import Input


def fill(c: Cluster, message: Input) -> None:
    """Add the changes since the last input, or all absent agents to a scheduler's first input."""
    is_first = message.HasField("start")
    for agent_id in (*c.agents, *c.expected) if is_first else sorted(c.contact.agent_ids):
        agent = c.agents.get(agent_id)
        if agent_id in c.expected or (agent is not None and not agent.connected):
            message.absent_agents.append(agent_id)
        elif not is_first:
            message.no_longer_absent.append(agent_id)
    c.contact.agent_ids.clear()
