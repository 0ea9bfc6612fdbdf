"""The `mesos-py forward` command, which makes a task's ports local."""

from __future__ import annotations

import contextlib
import re
from typing import TYPE_CHECKING, Final

import click

from mesos_py.cli import completers
from mesos_py.cli.options import with_master
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.errors import InvalidValue
from mesos_py.host.open_files import raise_open_file_limit

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient

any_user_option: Final = click.option(
    "--any-user", is_flag=True, help="Also accept connections from this machine's other users."
)


@click.command(short_help=SUMMARIES["forward"])
@click.argument("work", metavar="NAME", shell_complete=completers.live_tasks)
@click.argument("ports", metavar="[LOCAL:]PORT...", nargs=-1, required=True)
@click.option(
    "--index", type=click.IntRange(0), metavar="N", help="Instance of a job that has several."
)
@any_user_option
@with_master
def command(
    client: OperatorClient, *, work: str, ports: tuple[str, ...], index: int | None, any_user: bool
) -> None:
    """Make TCP ports of a shell, job or task available on 127.0.0.1, until Ctrl-C.

    \b
    Examples:
      mesos-py forward dev 8888 6006  # JupyterLab and TensorBoard
      mesos-py forward 41_3 9000:80   # port 80 of one index, as local port 9000

    The task may listen on loopback only, or in a network of its own. Without LOCAL, the local port
    has the same number if that is free. LOCAL 0 picks any free port.
    """
    import asyncio

    from mesos_py.cli.access.agent_link import Place, place_of
    from mesos_py.cli.access.forwarding import Forwarder
    from mesos_py.cli.access.local_ports import listen
    from mesos_py.cli.instances import task_or_instance
    from mesos_py.streams.relay import Relay

    def locate() -> Place:
        return place_of(client, task_or_instance(client, work, None, index))

    raise_open_file_limit()
    with contextlib.ExitStack() as stack:
        listeners = []
        for local, port in list(map(parse_ports, ports)):
            listening = listen(port, or_any=True) if local is None else listen(local)
            listeners.append((stack.enter_context(listening), port))
        asyncio.run(Forwarder(Relay(client), locate, any_user=any_user).run(listeners))


def parse_ports(text: str) -> tuple[int | None, int]:
    """Parse [LOCAL:]PORT. Raises InvalidValue."""
    match = re.fullmatch(r"(?:([0-9]{1,5}):)?([0-9]{1,5})", text)
    if not match or int(match[1] or 0) > 65535 or not 0 < int(match[2]) <= 65535:
        raise InvalidValue("PORT", text, "must be PORT or LOCAL:PORT, with ports from 1 to 65535")
    return None if match[1] is None else int(match[1]), int(match[2])
