"""The `mesos-py calendar` commands, which manage advance reservations."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any, Final

import click

from mesos_py.cli import completers, output
from mesos_py.cli.options import DURATION, json_option, with_master
from mesos_py.cli.output import Column, Row
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.errors import InvalidValue

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient

_MAX_HOSTS_SHOWN: Final = 4


@click.group(short_help=SUMMARIES["calendar"])
def command() -> None:
    """Book hosts or resources for a role in advance, from a start to an end.

    \b
    Examples:
      mesos-py calendar create demo --role ml --hosts gpu1,gpu2 --start +2h --duration 1h
      mesos-py calendar list
      mesos-py calendar delete demo

    Other roles' tasks may use them until then if their time limit ends before the start. To set
    resources aside for good, use `mesos-py reserve` or `mesos-py roles set --agents` instead.
    """


@command.command(short_help="Create an advance reservation.")
@click.argument("name")
@click.option(
    "--role",
    required=True,
    shell_complete=completers.roles,
    help="Role that may use what is booked, with its descendants.",
)
@click.option(
    "--hosts",
    metavar="HOST[,HOST...]",
    multiple=True,
    help="Hosts to book whole or, with --resources, to choose from.",
)
@click.option(
    "--resources",
    metavar="AMOUNTS",
    help='One bundle, such as "cpus:8;mem:16384". It must fit on one agent.',
)
@click.option(
    "--count", type=click.IntRange(1, 2**31), metavar="N", help="Number of bundles.  [default: 1]"
)
@click.option(
    "--attribute",
    "attributes",
    metavar="NAME:VALUE",
    multiple=True,
    help="Attribute that the agents of the bundles must have. Repeatable.",
)
@click.option(
    "--start",
    metavar="WHEN",
    help="+DURATION from now, or a local time such as 2026-03-01T22:00.  [default: now]",
)
@click.option(
    "--duration",
    "duration_s",
    type=DURATION,
    help="Length of the reservation.  [default: until it is deleted]",
)
@click.option("--end", metavar="WHEN", help="End of the reservation, instead of --duration.")
@click.option(
    "--lead",
    "lead_s",
    type=DURATION,
    default="7d",
    show_default=True,
    help="For this long before the start, keep other roles' tasks without a time limit away.",
)
@click.option(
    "--force",
    is_flag=True,
    help="Accept running tasks that may be preempted at the start, and unknown hosts.",
)
@json_option
@with_master
def create(client: OperatorClient, /, *, force: bool, as_json: bool, **options: Any) -> None:
    """Create the advance reservation NAME.

    \b
    Book two whole hosts for an hour:
      mesos-py calendar create demo --role ml --hosts gpu1,gpu2 --start +2h --duration 1h
    Give a role the first right to a host, which other roles' preemptible work may still use:
      mesos-py calendar create owner --role lab/bob --hosts gpu3
    Book four bundles on any agents of a rack:
      mesos-py calendar create course --role teaching --resources "cpus:8;mem:16384" --count 4 \\
          --attribute rack:r2 --start 2026-03-02T09:00 --end 2026-03-02T12:00
    """
    from mesos_py.cli import reservation_notes
    from mesos_py.cli.commands.maintenance import advance_reservations as convert

    reservation = convert.from_options(options, time.time())
    try:
        row = convert.row(client.create_advance_reservation(reservation, force=force))
    except InvalidValue as error:
        if error.field not in convert.OPTIONS:
            raise
        raise InvalidValue(convert.OPTIONS[error.field], error.value, error.reason) from None
    if as_json:
        output.show_json([row])
        return
    what = f"{_what(row)} on {_hosts(row)}" if row["resources"] else _hosts(row)
    end = "until it is deleted" if row["end"] is None else f"to {_format_time(row['end'])}"
    period = f"from {_format_time(row['start'])} {end}"
    click.echo(output.printable(f"booked {what} for role {row['role']} {period}"))
    _print_notes(row)
    if not row["resources"]:
        reservation_notes.note_gpu_hosts(client, row["name"], row["hosts"])


@command.command("list", short_help="List advance reservations.")
@json_option
@with_master
def list_(client: OperatorClient, *, as_json: bool) -> None:
    """List advance reservations, what they lack, and the tasks that are in their way."""
    from mesos_py.cli.commands.maintenance import advance_reservations as convert

    listed = [convert.row(each) for each in client.advance_reservations()]
    output.show(listed, columns(time.time()), as_json=as_json, empty="no advance reservations")
    for row in () if as_json else listed:
        _print_notes(row)


@command.command(short_help="Delete an advance reservation.")
@click.argument("name")
@with_master
def delete(client: OperatorClient, *, name: str) -> None:
    """Delete the advance reservation NAME. Tasks that run within it keep running."""
    client.delete_advance_reservation(name)
    click.echo(f"deleted {name}")


def columns(now: float) -> list[Column]:
    """Return the columns of the reservation table, with times relative to `now`."""
    return [
        Column("NAME", lambda row: row["name"]),
        Column("ROLE", lambda row: row["role"]),
        Column("STATE", lambda row: row["state"] + (",short" if row["missing"] else "")),
        Column("START", lambda row: _format_time(row["start"])),
        Column("IN", lambda row: output.age(now, row["start"]) * (row["start"] > now), right=True),
        Column("FOR", _length, right=True),
        Column("BOOKED", _what),
        Column("IN-THE-WAY", lambda row: str(row["obstacle_count"]), right=True),
        Column("HOSTS", lambda row: ",".join(row["hosts"]), _hosts),
    ]


def _length(row: Row) -> str:
    return "no end" if row["end"] is None else output.age(row["start"], row["end"])


def _what(row: Row) -> str:
    if row["resources"]:
        return f"{row['count']} x {output.amounts(row['resources'])}"
    return "1 host" if row["count"] == 1 else f"{row['count']} hosts"


def _hosts(row: Row) -> str:
    more = len(row["hosts"]) - _MAX_HOSTS_SHOWN
    return ",".join(row["hosts"][:_MAX_HOSTS_SHOWN]) + (f" and {more} more" if more > 0 else "")


def _format_time(seconds: float) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.localtime(seconds))


def _print_notes(row: Row) -> None:
    notes = []
    if row["missing"]:
        notes.append(
            f"is short by {row['missing']} of {row['count']}: {'; '.join(row['problems'])}"
        )
    for each in row["obstacles"]:
        until = each["until"]
        limit = "no time limit" if until is None else f"time limit at {_format_time(until)}"
        notes.append(f"{each['kind']} {each['id']} on {each['hostname']} is in the way ({limit})")
    if (rest := row["obstacle_count"] - len(row["obstacles"])) > 0:
        notes.append(f"{rest} of the tasks in the way are not listed")
    for text in notes:
        click.echo(output.printable(f"note: {row['name']}: {text}"), err=True)
