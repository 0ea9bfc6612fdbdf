"""The `mesos-py job test-channel` command."""

from __future__ import annotations

from pathlib import Path

import click

from frameworks.jobs.cli import display
from mesos_py.errors import InvalidValue, Unavailable


@click.command("test-channel")
@click.argument("file", type=click.Path(readable=False, path_type=Path))
@click.argument("channel", default="")
@click.option("--to", default="", metavar="USER", help="Recipient of a mail.  [default: you]")
def command(file: Path, channel: str, to: str) -> None:
    """Send a test notification from this machine.

    \b
    Examples:
      mesos-py job test-channel notifications.toml mail --to ann

    FILE is the file for `mesos-py master --notifications`. No master needs to run.
    """
    from frameworks.jobs.cli import job_file
    from mesos_py.notifications import channels, sending

    known = channels.parse_channels(sending.read_checked(file), str(file))
    try:
        chosen, address = channels.route(known, channel, to, job_file.defaults()["user"])
    except InvalidValue as error:
        option = "CHANNEL" if error.field == "notify.via" else "--to"
        raise InvalidValue(option, error.value, error.reason) from None
    if not sending.send(chosen, address, "Test from mesos-py", "This channel works.", display.say):
        advice = "check the host, port, TLS mode and login in its URL"
        raise Unavailable(f"channel {chosen.name!r} did not deliver the message; {advice}")
    click.echo(f"sent through {chosen.name}" + (f" to {address}" if address else ""))
