"""The `mesos-py drain` command."""

from __future__ import annotations

import math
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
from mesos_py.errors import (
    Conflict,
    InvalidValue,
    MasterUnreachable,
    NotFound,
    NotLeader,
    Unavailable,
    UnsupportedProtocol,
)

if TYPE_CHECKING:
    from mesos_py.cli.drain_text import Progress
    from mesos_py.operator import OperatorClient
    from mesos_py.v1.operator_pb2 import Response

_POLL_INTERVAL_S: Final = 0.5
# How long to tolerate an unreachable master. A drain survives leader failover.
_MASTER_TIMEOUT_S: Final = 60.0


@click.command(short_help=SUMMARIES["drain"])
@click.argument("agent", shell_complete=completers.agents)
@evacuation.deadline_option
@click.option(
    "--no-deadline", is_flag=True, help="Remove the deadline of a drain that is under way."
)
@click.option("--force", is_flag=True, help="Kill all tasks now, without waiting for any.")
@click.option(
    "--grace",
    "grace_s",
    type=DURATION,
    help="Maximum time between SIGTERM and SIGKILL.  [default: each task's grace period]",
)
@click.option("--mark-gone", is_flag=True, help="Permanently remove the agent once it is drained.")
@click.option("--wait", is_flag=True, help="Wait until the agent is drained.")
@click.option("--dry-run", is_flag=True, help="Say what the drain would do, and change nothing.")
@with_master
def command(
    client: OperatorClient,
    *,
    agent: str,
    grace_s: float | None,
    mark_gone: bool,
    wait: bool,
    deadline_s: float | None = None,
    no_deadline: bool = False,
    force: bool = False,
    dry_run: bool = False,
) -> None:
    """Move services off AGENT (a host name, id or id prefix), and wait for its batch work.

    \b
    Examples:
      mesos-py drain a1 --dry-run      # what runs there, and who owns it
      mesos-py drain a1 --wait         # until all work has ended or moved
      mesos-py drain a1 --deadline 3d  # stop what still runs in three days
      mesos-py drain a1 --force        # stop everything now

    The agent gets no new tasks. Services move within their update policy. Batch work and shells run
    on, and so does a service that cannot move, until the deadline if you set one. Repeating the
    command changes only the options that you give. Use `mesos-py reactivate` to return a drained
    agent to service, or to cancel a drain that is still waiting.
    """
    from mesos_py.cli import drain_text, find
    from mesos_py.model.drains import DrainOptions
    from mesos_py.v1.types_pb2 import DRAINING

    within_s = evacuation.seconds_allowed(deadline_s, force=force)
    if no_deadline and within_s < math.inf:
        raise InvalidValue("--no-deadline", True, "cannot be combined with --deadline or --force")
    found = find.agent_entry(client, agent)
    agent_id, host = found.agent_info.id.value, agent_name(found.agent_info.hostname)
    options = DrainOptions(
        within_s if within_s < math.inf or no_deadline else None, grace_s, mark_gone
    )
    try:
        lines = client.check_drain(agent_id, deadline_s=options.within_s, mark_gone=mark_gone)
    except UnsupportedProtocol:
        # That error recommends --force.
        if dry_run or not force:
            raise
        lines = []
    if dry_run:
        for line in lines:
            click.echo(output.printable(line))
        return
    within_s, grace_s, mark_gone = options.over(found.drain_info, time.time())
    is_killing = found.drain_info.state == DRAINING and not found.evacuating
    if options.changes(found.drain_info):
        with noting_short(client):
            client.drain_agent(
                agent_id, max_grace_s=grace_s, mark_gone=mark_gone, deadline_s=within_s
            )
    is_idle = found.state == "connected" and not found.running_tasks
    for line in () if is_idle else lines:
        click.echo(output.printable(f"note: {line}"), err=True)
    click.echo(f"draining agent {agent_id} ({host})")
    if wait:
        progress = drain_text.Progress(client)
        wait_until_clear("drain", lambda: _poll_drain(client, agent_id, progress))
        click.echo(f"drained agent {agent_id} ({host})")
    elif within_s and found.running_tasks and not is_killing:
        hint = f"`mesos-py agents` shows what is left, and `mesos-py drain {host} --force` stops it"
        click.echo(output.printable(f"note: {hint}"), err=True)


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
        except MasterUnreachable, NotLeader, Unavailable:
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


def _poll_drain(client: OperatorClient, agent_id: str, progress: Progress) -> str:
    """Describe what blocks the agent's drain, or return "" if the drain is complete."""
    for each in client.agents():
        if each.agent_info.id.value == agent_id:
            return _drain_blocker(each, progress)
    raise NotFound("agent", agent_id, "left the cluster before it was drained")


def _drain_blocker(agent: Response.GetAgents.Agent, progress: Progress) -> str:
    from mesos_py.cli.drain_text import is_waiting
    from mesos_py.v1.types_pb2 import DRAINED

    if agent.drain_info.state == DRAINED:
        return ""
    if agent.state == "gone":
        return ""
    if not agent.HasField("drain_info"):
        raise Conflict(f"agent {agent.agent_info.id.value} was reactivated while waiting")
    if agent.state != "connected":
        return f"the agent is {agent.state}; it will be drained when it reconnects"
    if is_waiting(agent):
        return progress.describe(agent)
    if agent.running_tasks:
        return f"{agent.running_tasks} task{'s' if agent.running_tasks != 1 else ''} left"
    return "executors are still running or terminal status updates are unacknowledged"
