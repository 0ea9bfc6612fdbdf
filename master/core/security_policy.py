"""Store the cluster's security policy, and send it to the agents that do not have it.

This module treats a policy revision as opaque. `master.api.operator.security_policy` validates the
revision and enforces it on this master.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from master.core.state.cluster import Cluster
from master.core.state.records import Agent, PolicyStatus
from master.core.state.registry import SECURITY_POLICY
from mesos_py.base.clock import Now
from mesos_py.errors import shortened
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import security_pb2 as sec

# Distribution is rate-limited, because sending a policy to all agents at once could take gigabytes.
_INTERVAL_S: Final = 0.1
_BYTES_PER_INTERVAL: Final = 4 * 1024 * 1024
_AGENTS_PER_INTERVAL: Final = 500


def stored(c: Cluster) -> sec.Revision:
    """Return the security policy stored in the registry. Version 0 means that there is none."""
    return c.registry.read(SECURITY_POLICY, sec.Revision()) or sec.Revision()


def store(c: Cluster, revision: sec.Revision, done: Callable[[], None], now: Now) -> None:
    """Store a policy revision. Once it is durable, send it to the agents and call `done`."""

    def on_durable(now: Now) -> None:
        distribute(c, revision, now)
        done()

    c.registry.write({SECURITY_POLICY: revision}, on_durable, now)


def distribute(c: Cluster, revision: sec.Revision, now: Now) -> None:
    """Make `revision` the one that all agents should enforce."""
    c.security.revision, c.security.paused = revision, False
    for agent in c.agents.values():
        _queue_if_behind(c, agent, now)


def on_registered(c: Cluster, agent: Agent, call: agent_pb2.Call.Register, now: Now) -> None:
    """Record a registered agent's policy, and queue an update if the policy is outdated."""
    agent.policy = None
    if call.HasField("security_policy"):
        on_status(agent, call.security_policy)
        _queue_if_behind(c, agent, now)


def on_status(agent: Agent, status: sec.Status) -> None:
    """Handle UPDATE_SECURITY_POLICY."""
    agent.policy = PolicyStatus(status.version, status.digest[:64], shortened(status.problem))


def is_current(c: Cluster, agent: Agent) -> bool | None:
    """Return whether an agent enforces the leader's policy, or None if that does not apply."""
    state, status = c.security, agent.policy
    if not state.revision.version and (not state.files_digest or status is None):
        return None
    expected = (state.revision.version, state.revision.digest or state.files_digest)
    return status is not None and (status.version, status.digest) == expected


def send_queued(c: Cluster, _: str, now: Now) -> None:
    """Send the current security policy to the next batch of queued agents."""
    state = c.security
    event = agent_pb2.Event(type=agent_pb2.Event.SECURITY_POLICY, security_policy=state.revision)
    count = min(_AGENTS_PER_INTERVAL, _BYTES_PER_INTERVAL // (len(state.revision.packed) + 1))
    for _number in range(min(count, len(state.queue))):
        agent = c.agents.get(state.queue.popitem(last=False)[0])
        if agent is not None and agent.policy is not None:
            c.to_agent(agent, event)
    state.not_before_s = now.monotonic_s + _INTERVAL_S
    if state.queue:
        c.timers.set(("security-policy", ""), state.not_before_s)


def _queue_if_behind(c: Cluster, agent: Agent, now: Now) -> None:
    state, status = c.security, agent.policy
    if status is None or not status.digest or not agent.connected:
        # Nothing to send: the agent's release does not support policy updates, the agent has no
        # ACLs, or it will get the policy when it reconnects.
        return
    if not state.paused and (status.version or state.revision.version) and not is_current(c, agent):
        if not state.queue:
            c.timers.set(("security-policy", ""), max(now.monotonic_s, state.not_before_s))
        state.queue[agent.agent_id] = None
