"""The `mesos-py console` command, which opens the web console with the user's identity."""

from __future__ import annotations

import os
import sys
import threading
from typing import TYPE_CHECKING

import click

from mesos_py.cli.commands.access.forward import any_user_option
from mesos_py.cli.options import with_master
from mesos_py.cli.summaries import SUMMARIES

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient


@click.command(short_help=SUMMARIES["console"])
@click.option(
    "--port",
    type=click.IntRange(0, 65535),
    default=0,
    metavar="PORT",
    help="Local port.  [default: any free one]",
)
@click.option("--no-browser", is_flag=True, help="Only print the address.")
@any_user_option
@with_master
def command(client: OperatorClient, *, port: int, no_browser: bool, any_user: bool) -> None:
    """Open the web console in a browser, already logged in, and serve it until Ctrl-C.

    \b
    Examples:
      mesos-py console               # open the default browser
      mesos-py console --no-browser  # print the address

    The address contains a secret and works only on this machine. The browser needs no certificate,
    and no route to the master's HTTP port.
    """
    import asyncio
    import webbrowser

    from mesos_py.cli.access.console_proxy import ConsoleProxy
    from mesos_py.cli.access.local_ports import listen
    from mesos_py.streams.relay import Relay

    def show(url: str) -> None:
        click.echo(url)
        if not no_browser and _has_browser():
            # Some browsers do not return until they are closed.
            threading.Thread(target=webbrowser.open, args=[url], daemon=True).start()

    with listen(port) as listening:
        asyncio.run(ConsoleProxy(Relay(client), any_user=any_user).run(listening, show))


def _has_browser() -> bool:
    # Without a display, Python would start a text browser, which cannot run the console.
    variables = "DISPLAY", "WAYLAND_DISPLAY", "BROWSER"
    return sys.platform != "linux" or any(map(os.environ.get, variables))
