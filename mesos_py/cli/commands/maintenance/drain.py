"""The `mesos-py drain` command."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

import click

from mesos_py.base.local_hosts import agent_name
from mesos_py.cli import completers, output
from mesos_py.cli.commands.maintenance import evacuation
from mesos_py.cli.options import DURATION, with_master
from mesos_py.cli.reservation_notes import noting_short
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.errors import Conflict, MasterUnreachable, NotFound, NotLeader, Refused, Unavailable

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient
    from mesos_py.v1.operator_pb2 import Response

_POLL_INTERVAL_S: Final = 0.5
# How long to tolerate an unreachable master. A drain survives leader failover.
_MASTER_TIMEOUT_S: Final = 60.0


@click.command(short_help=SUMMARIES["drain"])
@click.argument("agent", shell_complete=completers.agents)
@evacuation.deadline_option
@click.option("--force", is_flag=True, help="Kill all tasks now, without waiting for any.")
@click.option(
    "--grace",
    "grace_s",
    type=DURATION,
    help="Maximum time between SIGTERM and SIGKILL.  [default: each task's grace period]",
)
@click.option("--mark-gone", is_flag=True, help="Permanently remove the agent once it is drained.")
@click.option("--wait", is_flag=True, help="Wait until the agent is drained.")
@click.option("--dry-run", is_flag=True, help="Say what the drain would stop, and change nothing.")
@with_master
def command(
    client: OperatorClient,
    *,
    agent: str,
    grace_s: float | None,
    mark_gone: bool,
    wait: bool,
    deadline_s: float | None = None,
    force: bool = False,
    dry_run: bool = False,
) -> None:
    """Move services off AGENT (a host name, id or id prefix), then kill its other tasks.

    \b
    Examples:
      mesos-py drain a1 --dry-run
      mesos-py drain a1 --wait
      mesos-py drain a1 --deadline 30m

    The agent gets no new tasks. Services move within their update policy, and instances that are
    left at the deadline are stopped. A batch task may finish if its time limit ends before the
    deadline. A shell gets a warning, and may stay until the deadline. A disconnected agent is
    drained when it reconnects. Use `mesos-py reactivate` to return a drained agent to service, or
    to cancel a drain that is still waiting.
    """
    from mesos_py.cli import find

    within_s = evacuation.seconds_allowed(deadline_s, force=force)
    found = find.agent_entry(client, agent)
    if within_s:
        evacuation.require_supported_master(client)
    agent_id, host = found.agent_info.id.value, agent_name(found.agent_info.hostname)
    lines = _preview(client, found, within_s)
    if dry_run:
        for line in lines or ["the drain stops nothing"]:
            click.echo(output.printable(line))
        return
    for line in lines:
        click.echo(output.printable(f"note: {line}"), err=True)
    with noting_short(client):
        client.drain_agent(agent_id, max_grace_s=grace_s, mark_gone=mark_gone, deadline_s=within_s)
    click.echo(f"draining agent {agent_id} ({host})")
    services = evacuation.Services(client)
    is_killing = found.HasField("drain_info") and not found.evacuating
    if within_s and found.service_instances and not is_killing:
        click.echo(output.printable(services.announcement([found], within_s)), err=True)
    if wait:
        wait_until_clear("drain", lambda: _poll_drain(client, agent_id, services))
        click.echo(f"drained agent {agent_id} ({host})")


def _preview(client: OperatorClient, agent: Response.GetAgents.Agent, within_s: float) -> list[str]:
    from mesos_py.cli import queue_text
    from mesos_py.cli.commands.maintenance.drain_preview import preview

    if not agent.running_tasks:
        return []
    try:
        tasks = client.tasks(max_completed=0)
        entries = queue_text.fetch(client)["entries"]
    except Refused:  # The caller may lack the right to list tasks.
        tasks, entries = [], []
    return list(preview(agent, client.agents(), tasks, within_s, time.time(), entries))


def wait_until_clear(name: str, blocker: Callable[[], str]) -> None:
    """Poll until `blocker` returns "", and print each new reason for waiting.

    `name` is the command name that prefixes the messages.
    """
    last_blocker = ""
    unreachable_since_s: float | None = None
    while True:
        try:
            remaining = blocker()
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
            click.echo(output.printable(f"mesos-py {name}: waiting: {remaining}"), err=True)
            last_blocker = remaining
        time.sleep(_POLL_INTERVAL_S)


def _poll_drain(client: OperatorClient, agent_id: str, services: evacuation.Services) -> str:
    """Describe what blocks the agent's drain, or return "" if the drain is complete."""
    for each in client.agents():
        if each.agent_info.id.value == agent_id:
            return _drain_blocker(each, services)
    raise NotFound("agent", agent_id, "left the cluster before it was drained")


def _drain_blocker(agent: Response.GetAgents.Agent, services: evacuation.Services) -> str:
    from mesos_py.v1.types_pb2 import DRAINED

    if agent.drain_info.state == DRAINED:
        return ""
    if agent.state == "gone":
        return ""
    if not agent.HasField("drain_info"):
        raise Conflict(f"agent {agent.agent_info.id.value} was reactivated while waiting")
    if agent.state != "connected":
        return f"the agent is {agent.state}; it will be drained when it reconnects"
    if agent.evacuating and agent.service_instances:
        return services.progress([agent])
    if agent.evacuating and agent.running_tasks:
        return "shells, or tasks whose time limits end before the deadline; --force stops them now"
    if agent.running_tasks:
        return f"{agent.running_tasks} task{'s' if agent.running_tasks != 1 else ''} left"
    return "executors are still running or terminal status updates are unacknowledged"
