"""The `mesos-py maintenance` commands, which manage planned machine downtime."""

from __future__ import annotations

import math
import time
from collections.abc import Iterable
from typing import IO, TYPE_CHECKING

import click

from mesos_py.base.human_units import counted
from mesos_py.cli import output
from mesos_py.cli.commands.maintenance import evacuation
from mesos_py.cli.options import DURATION, json_option, with_master
from mesos_py.cli.output import Column, Row
from mesos_py.cli.reservation_notes import noting_short
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.config import textfiles
from mesos_py.errors import Conflict, Forbidden, InvalidValue, MesosPyError

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient
    from mesos_py.v1.maintenance_pb2 import Window
    from mesos_py.v1.operator_pb2 import Response
    from mesos_py.v1.types_pb2 import MachineID


@click.group(short_help=SUMMARIES["maintenance"])
def command() -> None:
    """Schedule, start and stop machine maintenance.

    A MACHINE is a host name, an IP address, or both as HOST,IP.
    """


@command.command(short_help="Update or print the maintenance schedule.")
@click.argument("file", type=click.File("rb"), required=False)
@click.option(
    "--machine",
    "machines",
    multiple=True,
    metavar="MACHINE",
    help="Machine to schedule. Repeatable.",
)
@click.option(
    "--start",
    metavar="WHEN",
    help=(
        "Start of the window: +DURATION from now, or a local time such as 2026-03-01T22:00.  "
        "[default: now]"
    ),
)
@click.option(
    "--duration", "duration_s", type=DURATION, help="Length of the window.  [default: unknown]"
)
@with_master
def schedule(
    client: OperatorClient,
    *,
    file: IO[bytes] | None,
    machines: tuple[str, ...],
    start: str | None,
    duration_s: float | None,
) -> None:
    """Schedule maintenance so that frameworks can move their tasks in time.

    With --machine, set the window of those machines and keep the rest of the schedule. With FILE
    ("-" for stdin), replace the whole schedule with one in Mesos JSON format. With neither, print
    the schedule in that format.
    """
    from mesos_py.cli.commands.maintenance import windows

    if file is not None and machines:
        raise InvalidValue("machine", machines[0], "cannot be given together with a file")
    if (start or duration_s is not None) and not machines:
        raise InvalidValue("machine", "", "must be given with --start and --duration")
    if file is not None:
        wanted = windows.from_json(
            file.read(textfiles.MAX_BYTES + 1),
            lambda text: click.echo(f"mesos-py: warning: {text}", err=True),
        )
        with noting_short(client):
            client.update_maintenance_schedule(wanted)
        click.echo(f"scheduled {sum(len(each.machine_ids) for each in wanted.windows)} machines")
        _note_mistakes(client, wanted.windows)
        return
    now = client.maintenance_schedule()
    if not machines:
        click.echo(windows.to_json(now))
        return
    named = [windows.machine_of(text) for text in machines]
    window = windows.window_of(named, windows.when(start, time.time()), duration_s)
    with noting_short(client):
        client.update_maintenance_schedule(windows.with_window(now, window))
    click.echo(f"scheduled {', '.join(machines)}")
    _note_mistakes(client, [window])


def _note_mistakes(
    client: OperatorClient, scheduled: Iterable[Window], down: Iterable[MachineID] = ()
) -> None:
    """Print notes about maintenance windows that have ended and host names that no agent has."""
    from mesos_py.cli.commands.maintenance import windows

    try:
        hostnames = [each.agent_info.hostname for each in client.agents()]
    except MesosPyError:
        hostnames = None  # The caller may lack the right to list agents.
    for text in windows.likely_mistakes(scheduled, down, hostnames, time.time()):
        click.echo(output.printable(f"note: {text}"), err=True)


@command.command(short_help="Remove machines from the schedule.")
@click.argument("machines", nargs=-1, required=True, metavar="MACHINE...")
@with_master
def cancel(client: OperatorClient, *, machines: tuple[str, ...]) -> None:
    """Remove machines from the schedule before their maintenance has started."""
    from mesos_py.cli.commands.maintenance import windows

    now = client.maintenance_schedule()
    named = [windows.entry_of(now, text) for text in machines]
    client.update_maintenance_schedule(windows.without(now, named))
    click.echo(f"cancelled {', '.join(machines)}")


@command.command(short_help="Mark scheduled machines as down.")
@click.argument("machines", nargs=-1, required=True, metavar="MACHINE...")
@evacuation.deadline_option
@click.option("--force", is_flag=True, help="Shut down now, and report all tasks as lost.")
@with_master
def start(
    client: OperatorClient,
    *,
    machines: tuple[str, ...],
    deadline_s: float | None = None,
    force: bool = False,
) -> None:
    """Mark scheduled machines as down and shut down their agents.

    If tasks still run, the agents are first drained, as by `mesos-py drain`: services move, and the
    command waits for batch work, until the deadline if you set one. Agents on these machines cannot
    register until `mesos-py maintenance stop`.
    """
    from mesos_py.cli.commands.maintenance import windows

    within_s = evacuation.seconds_allowed(deadline_s, force=force)
    now = client.maintenance_schedule()
    named = [windows.entry_of(now, text) for text in machines]
    if within_s:
        try:
            _empty_agents(client, named, within_s)
        except Forbidden as error:
            # The permission to take machines down does not include the permission to drain agents.
            error.message += "; tasks still run there, so let them end, or kill them with --force"
            raise
    client.start_maintenance(named)
    click.echo(f"down: {', '.join(machines)}")


def _empty_agents(client: OperatorClient, named: list[MachineID], within_s: float) -> None:
    """If tasks run on the named machines, drain their agents and wait until the tasks exit."""
    from mesos_py.cli import drain_text
    from mesos_py.cli.commands.maintenance import drain, windows
    from mesos_py.model.drains import deadline_of
    from mesos_py.v1.types_pb2 import DRAINING

    def agents() -> list[Response.GetAgents.Agent]:
        return [a for a in client.agents() if any(windows.is_on(m, a.agent_info) for m in named)]

    def unregistered(listed: list[Response.GetAgents.Agent]) -> str:
        # After a failover, an agent is in the state "expected" until it has reported its tasks to
        # the new leader.
        return "the agents to register" if any(a.state == "expected" for a in listed) else ""

    def blocker() -> str:
        left = [a for a in agents() if a.agent_info.id.value in drained and a.state != "gone"]
        if any(not each.HasField("drain_info") for each in left):
            raise Conflict("an agent was reactivated while waiting; no machine was marked as down")
        connected = [a for a in left if a.state == "connected"]
        if waiting := [a for a in connected if drain_text.is_waiting(a)]:
            return " ".join(map(progress.describe, waiting))
        if count := sum(a.running_tasks for a in connected):
            return f"{counted(count)} to exit"
        # An agent that restarts or loses its connection during a long wait keeps its tasks.
        for each in left:
            is_away = each.state != "connected" and each.agent_info.id.value in busy
            if (
                is_away
                and each.drain_info.state == DRAINING
                and time.time() < deadline_of(each.drain_info)
            ):
                return f"an agent is {each.state} and may still run tasks; --force does not wait"
        return unregistered(left)

    drain.wait_until_clear("maintenance start", lambda: unregistered(agents()))
    found, progress = [a for a in agents() if a.state != "gone"], drain_text.Progress(client)
    busy = {a.agent_info.id.value for a in found if a.service_instances or a.running_tasks}
    if not busy:
        return
    # Drain the idle agents too, or they would take new work during the wait.
    drained = {each.agent_info.id.value for each in found}
    for each in found:
        # A drain that is under way keeps its options, unless the operator gives a new deadline.
        if within_s < math.inf or not each.HasField("drain_info"):
            client.drain_agent(each.agent_info.id.value, deadline_s=within_s)
    drain.wait_until_clear("maintenance start", blocker)


@command.command(short_help="Return machines to service.")
@click.argument("machines", nargs=-1, required=True, metavar="MACHINE...")
@with_master
def stop(client: OperatorClient, *, machines: tuple[str, ...]) -> None:
    """Return down machines to service and remove them from the schedule."""
    from mesos_py.cli.commands.maintenance import windows

    now = client.maintenance_schedule()
    client.stop_maintenance(windows.entry_of(now, text) for text in machines)
    click.echo(f"up: {', '.join(machines)}")


@command.command(short_help="List scheduled machines and framework responses.")
@json_option
@with_master
def status(client: OperatorClient, *, as_json: bool) -> None:
    """List scheduled machines and how frameworks responded to their inverse offers."""
    from mesos_py.cli.commands.maintenance import windows

    now, responses = client.maintenance_schedule(), client.maintenance_status()
    listed = windows.rows(now, responses)
    output.show(listed, columns(time.time()), as_json=as_json, empty="nothing is scheduled")
    if listed and not as_json:
        _note_mistakes(client, now.windows, responses.down_machines)


def columns(now: float) -> list[Column]:
    """Return the columns of the machine table, with times relative to `now`."""
    return [
        Column("MACHINE", lambda row: row["machine"]),
        Column("STATE", lambda row: row["state"]),
        Column("START", lambda row: _format_timestamp(row["start"])),
        Column("IN", lambda row: _format_countdown(row["start"], now), right=True),
        Column("FOR", lambda row: _format_duration(row["duration"]), right=True),
        Column("RESPONSES", _format_responses),
    ]


def _format_timestamp(seconds: float) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.localtime(seconds))


def _format_countdown(start: float, now: float) -> str:
    return output.age(now, start) if start > now else ""


def _format_duration(seconds: float | None) -> str:
    return "" if seconds is None else output.age(0, seconds)


def _format_responses(row: Row) -> str:
    return ", ".join(f"{each['framework_id']} {each['answer']}" for each in row["answers"])
