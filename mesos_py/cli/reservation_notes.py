"""Notes on stderr about advance reservations that will not work as booked.

The notes are only advice. They are silently omitted if the master does not support reservations, or
if the caller may not list reservations or agents.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterator, Sequence
from typing import TYPE_CHECKING, Final

import click

from mesos_py.base.local_hosts import agent_names
from mesos_py.cli import output
from mesos_py.errors import MesosPyError

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient
    from mesos_py.v1.calendar_pb2 import Status

_MAX_NAMED: Final = 3


@contextlib.contextmanager
def noting_short(client: OperatorClient) -> Iterator[None]:
    """Print a note for each advance reservation that loses resources during the `with` block."""
    before = {each.reservation.name: each.missing for each in _listed(client)}
    yield
    for status in _listed(client) if before else ():
        booked = status.reservation
        if status.missing > before.get(booked.name, status.missing):
            text = f"is now short by {status.missing} of {booked.count or len(booked.hosts)}"
            text += f": {'; '.join(status.problems[:_MAX_NAMED])}"
            if booked.resources:
                text += "; bundles move if other agents have room (see `mesos-py calendar list`)"
            _note(f"advance reservation {booked.name!r} {text}")


def note_gpu_hosts(client: OperatorClient, name: str, hosts: Collection[str]) -> None:
    """Print a note if an advance reservation of whole hosts includes hosts with GPUs."""
    with_gpus: set[str] = set()
    with contextlib.suppress(MesosPyError):
        for agent in client.agents():
            if any(each.name == "gpus" and each.scalar.value for each in agent.total_resources):
                with_gpus.update(agent_names(agent.agent_info.hostname))
    if found := sorted(with_gpus.intersection(hosts)):
        more = f" and {len(found) - _MAX_NAMED} more" if len(found) > _MAX_NAMED else ""
        _note(
            f"{name}: on the hosts with GPUs ({', '.join(found[:_MAX_NAMED])}{more}), tasks "
            "without GPUs can use only what the free GPUs do not keep, unless the master runs with "
            "--no-filter-gpu-resources"
        )


def _listed(client: OperatorClient) -> Sequence[Status]:
    try:
        return client.advance_reservations()
    except MesosPyError:
        return ()


def _note(text: str) -> None:
    click.echo(output.printable(f"note: {text}"), err=True)
