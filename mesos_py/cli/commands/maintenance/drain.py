"""The `mesos-py drain` command."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Final

import click

from mesos_py.cli import completers
from mesos_py.cli.options import DURATION, with_master
from mesos_py.cli.reservation_notes import noting_short
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.errors import Conflict, MasterUnreachable, NotFound, NotLeader, Unavailable

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient
    from mesos_py.v1.operator_pb2 import Response

_POLL_INTERVAL_S: Final = 0.5
# How long to tolerate an unreachable master. A drain survives leader failover.
_MASTER_TIMEOUT_S: Final = 60.0


@click.command(short_help=SUMMARIES["drain"])
@click.argument("agent", shell_complete=completers.agents)
@click.option(
    "--grace",
    "grace_s",
    type=DURATION,
    help="Maximum time between SIGTERM and SIGKILL.  [default: each task's grace period]",
)
@click.option("--mark-gone", is_flag=True, help="Permanently remove the agent once it is drained.")
@click.option("--wait", is_flag=True, help="Wait until the agent is drained.")
@with_master
def command(
    client: OperatorClient, *, agent: str, grace_s: float | None, mark_gone: bool, wait: bool
) -> None:
    """Kill all tasks on AGENT (a host name, id or id prefix) and stop its offers.

    A disconnected agent is drained when it reconnects. Use `mesos-py reactivate` to return a
    drained agent to service.
    """
    from mesos_py.cli import find

    found = find.agent_entry(client, agent)
    agent_id, host = found.agent_info.id.value, found.agent_info.hostname
    with noting_short(client):
        client.drain_agent(agent_id, max_grace_s=grace_s, mark_gone=mark_gone)
    click.echo(f"draining agent {agent_id} ({host})")
    if wait:
        _wait(client, agent_id)
        click.echo(f"drained agent {agent_id} ({host})")


def _wait(client: OperatorClient, agent_id: str) -> None:
    last_blocker = ""
    unreachable_since_s: float | None = None
    while True:
        try:
            remaining = _poll_drain(client, agent_id)
            unreachable_since_s = None
        except (MasterUnreachable, NotLeader, Unavailable):
            now_s = time.monotonic()
            unreachable_since_s = now_s if unreachable_since_s is None else unreachable_since_s
            if now_s - unreachable_since_s > _MASTER_TIMEOUT_S:
                raise
            remaining = "no master is reachable"
        if not remaining:
            return
        if remaining != last_blocker:
            click.echo(f"mesos-py drain: waiting: {remaining}", err=True)
            last_blocker = remaining
        time.sleep(_POLL_INTERVAL_S)


def _poll_drain(client: OperatorClient, agent_id: str) -> str:
    """Describe what blocks the agent's drain, or return "" if the drain is complete."""
    for each in client.agents():
        if each.agent_info.id.value == agent_id:
            return _drain_blocker(each)
    raise NotFound("agent", agent_id, "left the cluster before it was drained")


def _drain_blocker(agent: Response.GetAgents.Agent) -> str:
    from mesos_py.v1.types_pb2 import DRAINED

    if agent.drain_info.state == DRAINED:
        return ""
    if agent.state == "gone":
        return ""
    if not agent.HasField("drain_info"):
        raise Conflict(f"agent {agent.agent_info.id.value} was reactivated while waiting")
    if agent.state != "connected":
        return f"the agent is {agent.state}; it will be drained when it reconnects"
    if agent.running_tasks:
        return f"{agent.running_tasks} task{'s' if agent.running_tasks != 1 else ''} left"
    return "executors are still running or terminal status updates are unacknowledged"
