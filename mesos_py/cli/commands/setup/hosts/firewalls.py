"""Name the firewall rules that the hosts need, when a daemon could not be set up.

`doctor` finds the exact rules, but only after the agents have joined, which a firewall can prevent.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Iterator, Mapping
from typing import Final, NamedTuple

import click

from mesos_py.cli.commands.setup.hosts.inventory import Inventory
from mesos_py.cli.commands.setup.hosts.ssh import Connection
from mesos_py.cli.commands.setup.hosts.survey import Plan
from mesos_py.cli.output import printable
from mesos_py.errors import Unavailable
from mesos_py.host import firewall
from mesos_py.resources import ranges
from mesos_py.security.directory.configs import is_loopback
from mesos_py.v1.connectivity_pb2 import Firewall

_MASTER: Final = (5050, 5060)
_ZOOKEEPER: Final = (2281, 2888, 3888)
_AGENT_GRPC, _AGENT_HTTP = 5061, 5051
_TASKS: Final = (31000, 32000)
_EPHEMERAL: Final = "echo ephemeral $(cat /proc/sys/net/ipv4/ip_local_port_range)"


class Daemons(NamedTuple):
    """The daemons that a host runs."""

    master: bool
    agent: bool


def needed_ports(source: Daemons, target: Daemons, ephemeral: tuple[int, int]) -> ranges.Ranges:
    """Return the default ports of one host to which another host connects."""
    ports: list[int] = []
    spans: list[tuple[int, int]] = []
    if target.master:
        ports += (*_MASTER, *(_ZOOKEEPER if source.master else ()))
    if target.agent:
        ports += (_AGENT_GRPC, _AGENT_HTTP) if source.master else (_AGENT_GRPC,)
        spans += (_TASKS, ephemeral) if source.agent else (_TASKS,)
    return ranges.normalised((*((each, each) for each in ports), *spans))


@contextlib.contextmanager
def advising(
    plan: Plan, inventory: Inventory, connect: Callable[[str], Connection]
) -> Iterator[None]:
    """If the block raises Unavailable, print the rules for each host that runs a firewall."""
    try:
        yield
    except Unavailable:
        daemons = {
            name: Daemons(name in plan.master_ids, entry.is_agent)
            for name, entry in inventory.hosts.items()
        }
        # Other agents have joined before, so `doctor` can name their rules later.
        runners = {n: connect(inventory.hosts[n].ssh).run for n in plan.master_ids if n in daemons}
        runners |= {t.name: t.ssh.run_as_root for t in plan.targets if t.name in daemons}
        for name, run in runners.items():
            # The failure that is being reported may be that this host is down.
            with contextlib.suppress(Unavailable):
                if text := _advice(name, run, connect(inventory.hosts[name].ssh), daemons):
                    click.echo(printable(text), err=True)
        raise


def _advice(
    name: str, run: Callable[..., str], ssh: Connection, daemons: Mapping[str, Daemons]
) -> str:
    output = run("sh", "-c", f"{_EPHEMERAL}; {firewall.SCRIPT}")
    found, numbers = firewall.parse(output), re.search(r"ephemeral (\d+) (\d+)", output)
    if found.kind == Firewall.OTHER or numbers is None:
        return ""
    ephemeral, own = (int(numbers[1]), int(numbers[2])), min(ssh.resolve(name), default="")
    needed = {
        firewall.Route(address, own): needed_ports(daemons[peer], daemons[name], ephemeral)
        for peer in daemons.keys() - {name}
        for address in ssh.resolve(peer)
        if not is_loopback(address)
    }
    steps = [firewall.advice(name, found, needed)] if needed else []
    if daemons[name].master:
        steps.append("This machine and the users' machines need its TCP port 5060.")
    kind = Firewall.Kind.Name(found.kind).lower()
    return f"{name} runs {kind}, which may block other hosts. {' '.join(steps)}" if steps else ""
