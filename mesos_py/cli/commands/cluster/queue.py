"""The `mesos-py queue` command, which lists running and waiting work."""

from __future__ import annotations

import contextlib
import json
import time
from collections import Counter
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

import click

from mesos_py.base.exit_codes import Exit
from mesos_py.cli import gpu_text, output, queue_text
from mesos_py.cli.options import DURATION, with_json_client
from mesos_py.cli.output import Column, Row
from mesos_py.cli.queue_text import local_time, resources
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.errors import InvalidValue, Unavailable
from mesos_py.security.logins.names import PREFIX

if TYPE_CHECKING:
    from mesos_py.json_client import JsonClient

_ROWS_PER_USER: Final = 20
_INTERVAL_S: Final = 5.0
_MAX_NAME: Final = 40
_MAX_SHARES: Final = 8


@click.command(short_help=SUMMARIES["queue"])
@click.option("--user", help="List only this user's work.")
@click.option(
    "--all",
    "show_all",
    is_flag=True,
    help=f"List all shares, and more than {_ROWS_PER_USER} jobs of a user in each state.",
)
@click.option(
    "--gpus", is_flag=True, help="List every GPU with its holder and use, instead of jobs."
)
@click.option("-w", "--watch", is_flag=True, help="Repeat until Ctrl-C.")
@click.option(
    "--interval",
    "interval_s",
    type=DURATION,
    help="With --watch, the time between listings.  [default: 5s]",
)
@click.option(
    "--json",
    "as_json",
    is_flag=True,
    help="Print all work as a JSON object, one per line with --watch.",
)
@with_json_client
def command(
    client: JsonClient,
    *,
    user: str | None,
    show_all: bool,
    gpus: bool,
    watch: bool,
    interval_s: float | None,
    as_json: bool,
) -> int:
    """List running and waiting work, and what is free.

    \b
    Examples:
      mesos-py queue
      mesos-py queue --gpus
      mesos-py queue --user ann --watch

    Waiting work is listed in the order in which it is served now. The order changes with the users'
    shares. A share is the largest fraction of any cluster resource that the user holds.

    Exits with code 5 if the master could not list all work.
    """
    if interval_s is not None and not (watch and interval_s >= 1):
        raise InvalidValue("--interval", interval_s, "requires --watch, and must be at least 1s")

    def show() -> int:
        queue = queue_text.fetch(client)
        if user is not None:
            names = user, PREFIX + user
            for part in (queue, *queue["outages"]):
                part["entries"] = [each for each in part["entries"] if each["user"] in names]
            queue["gpus"] = [g for g in queue["gpus"] if (g["holder"] or {}).get("user") in names]
        if gpus and queue["unlisted_gpus"]:
            queue["gaps"].append(
                f"{queue['unlisted_gpus']} more GPUs; see `mesos-py agents --json`"
            )
        if as_json:
            click.echo(json.dumps(queue, indent=None if watch else 2))
        else:
            lines = _gpu_lines(queue) if gpus else _lines(queue, show_all)
            _print(list(map(output.printable, lines)), watch)
        for gap in queue["gaps"]:
            click.echo(f"mesos-py queue: incomplete: {gap}", err=True)
        return Exit.INCOMPLETE if queue["gaps"] else Exit.OK

    code = show()
    with contextlib.suppress(KeyboardInterrupt):
        while watch:
            time.sleep(interval_s or _INTERVAL_S)
            try:
                code = show()
            except Unavailable as error:
                code = Exit.INCOMPLETE
                click.echo(f"mesos-py queue: {error.message}; trying again", err=True)
    return code


def _print(lines: list[str], watch: bool) -> None:
    if watch and output.on_terminal():
        import shutil

        width, height = shutil.get_terminal_size()
        if len(lines) > (room := max(3, height - 2)):
            lines[room - 1 :] = [f"and {len(lines) - room + 1} more lines"]
        lines = [each[:width] for each in lines]
        click.clear()
    click.echo("\n".join(lines) + "\n" * watch)


def _gpu_lines(queue: Row) -> Iterator[str]:
    # The table lacks the GPUs of a server that has not reported to this master.
    yield from queue_text.outages(queue)
    yield from gpu_text.table(queue)


def _lines(queue: Row, show_all: bool) -> Iterator[str]:
    capacity = f"{resources(queue['free'])} (of {resources(queue['total'])})"
    yield f"Free: {capacity if queue['total'] else 'nothing'}"
    yield from gpu_text.summary(queue)
    yield from queue_text.outages(queue)
    if shares := sorted(queue["shares"].items(), key=lambda each: -each[1]):
        parts = [f"{user} {share:.1%}" for user, share in shares]
        if len(parts) > _MAX_SHARES and not show_all:
            parts[_MAX_SHARES:] = [f"and {len(parts) - _MAX_SHARES} more (--all lists them)"]
        yield f"Shares: {', '.join(parts)}"
    yield from map(_period, queue["calendar"])
    yield from (f"Booked: {each}" for each in queue_text.idle_bookings(queue))
    yield ""
    counts, shown = Counter[tuple[str, str]](), []
    for entry in queue["entries"]:
        counts[key := (entry["run_state"], entry["user"])] += 1
        if show_all or counts[key] <= _ROWS_PER_USER:
            shown.append(entry)
    yield from output.aligned(shown, _columns(queue["time"])) if shown else ["No work to list."]
    for (state, user), count in counts.items():
        if count > _ROWS_PER_USER and not show_all:
            yield f"{user} has {count - _ROWS_PER_USER} more {state}; --all lists them."
    if queue["restricted"]:
        yield "The cluster's policy hides the work of other users."


def _period(period: Row) -> str:
    what = f"Reservation {period['name']} for {period['role']}" if period["name"] else "Maintenance"
    booked = resources(period["resources"]) or ", ".join(period["hosts"])
    end = "" if period["end_time"] is None else f" to {local_time(period['end_time'])}"
    return f"{what}: {booked}, from {local_time(period['start_time'])}{end}"


def _columns(now_s: float) -> list[Column]:
    def name(row: Row) -> str:
        text: str = row["name"]
        return text if len(text) <= _MAX_NAME else f"{text[: _MAX_NAME - 3]}..."

    return [
        Column("NUMBER", lambda row: output.amount(row["number"]), right=True),
        Column("USER", lambda row: row["user"]),
        Column("NAME", name),
        Column("STATE", lambda row: row["run_state"]),
        Column("TASKS", lambda row: output.amount(row["tasks"] or None), right=True),
        Column("RESOURCES", lambda row: resources(row["resources"])),
        Column("TIME-LEFT", lambda row: queue_text.time_left(row, now_s)),
        Column("DETAIL", lambda row: queue_text.outlook(row, now_s) or gpu_text.use(row)),
    ]
