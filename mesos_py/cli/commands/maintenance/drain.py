"""The `mesos-py drain` command."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Final

import click

from mesos_py.cli import completers
from mesos_py.cli.options import DURATION, with_master
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.errors import Conflict, MasterUnreachable, NotFound, NotLeader, Unavailable

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient
    from mesos_py.v1.operator_pb2 import Response

_LOOK_S: Final = 0.5
# How long to tolerate an unreachable master. A drain survives leader failover.
_PATIENCE_S: Final = 60.0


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
    client.drain_agent(agent_id, max_grace_s=grace_s, mark_gone=mark_gone)
    click.echo(f"draining agent {agent_id} ({host})")
    if wait:
        _wait(client, agent_id)
        click.echo(f"drained agent {agent_id} ({host})")


def _wait(client: OperatorClient, agent_id: str) -> None:
    told = ""
    silent_since_s: float | None = None
    while True:
        try:
            left = _what_is_left(client, agent_id)
            silent_since_s = None
        except (MasterUnreachable, NotLeader, Unavailable):
            now_s = time.monotonic()
            silent_since_s = now_s if silent_since_s is None else silent_since_s
            if now_s - silent_since_s > _PATIENCE_S:
                raise
            left = "no master is reachable"
        if not left:
            return
        if left != told:
            click.echo(f"mesos-py drain: waiting: {left}", err=True)
            told = left
        time.sleep(_LOOK_S)


def _what_is_left(client: OperatorClient, agent_id: str) -> str:
    """Describe what blocks the agent's drain, or return "" if the drain is complete."""
    for each in client.agents():
        if each.agent_info.id.value == agent_id:
            return _left_on(each)
    raise NotFound("agent", agent_id, "left the cluster before it was drained")


def _left_on(agent: Response.GetAgents.Agent) -> str:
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
