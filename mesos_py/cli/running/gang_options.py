"""The options of `mesos-py run` that start its instances together, as a gang."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Final

import click

from mesos_py.cli.topology_option import same_of, topology_options
from mesos_py.errors import InvalidValue

if TYPE_CHECKING:
    from mesos_py.cli.running.job import Together
    from mesos_py.cli.running.topology import Topology


TOGETHER_OPTIONS: Final = ("together", "torch", "per_agent", "until_leader_exits")

_OPTIONS: Final = (
    click.option("--gang", is_flag=True, help="Start all instances at once or none."),
    click.option(
        "--together",
        is_flag=True,
        help="Like --gang, but the instances also fail, are preempted and are retried as one unit.",
    ),
    click.option(
        "--torch",
        is_flag=True,
        help="Set MASTER_ADDR, MASTER_PORT, RANK, WORLD_SIZE and LOCAL_RANK for PyTorch. "
        "Implies --together.",
    ),
    click.option(
        "--per-agent",
        type=click.IntRange(1, 10_000),
        metavar="N",
        help="Place at most N instances on one agent. Implies --together.",
    ),
    click.option(
        "--until-leader-exits",
        is_flag=True,
        help="When instance 0 succeeds, kill the others and exit with 0. Implies --together.",
    ),
)


def gang_options[F: Callable[..., Any]](command: F) -> F:
    """Add the gang options to a command."""
    command = topology_options(command)
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


def gang_flag(options: Mapping[str, Any]) -> str:
    """Return the name of an option that is set and makes the run a gang, or "" if there is none."""
    given = (name for name in ("gang", *TOGETHER_OPTIONS) if options.get(name))
    return next((f"--{name.replace('_', '-')}" for name in given), "")


def topology_of(options: Mapping[str, Any]) -> Topology | None:
    """Return the attribute of --same or --prefer-same, if any. Raises InvalidValue."""
    from mesos_py.cli.running.topology import Topology

    attribute, is_preferred = same_of(options, is_gang=bool(gang_flag(options)))
    return Topology(attribute, is_preferred) if attribute else None


def together_of(options: Mapping[str, Any]) -> Together | None:
    """Return the settings of a --together gang, or None for any other run. Raises InvalidValue."""
    from mesos_py.cli.running.job import Together

    if not any(map(options.get, TOGETHER_OPTIONS)):
        return None
    if options["torch"]:
        reason = "--torch requires the host network, because PyTorch listens on random ports"
        if options["own_network"]:
            raise InvalidValue("--own-network", True, reason)
        if options["network"] not in (None, "host"):
            raise InvalidValue("--network", options["network"], reason)
    return Together(options["per_agent"] or 0, options["torch"], options["until_leader_exits"])
