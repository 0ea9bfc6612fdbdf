"""The options of `mesos-py run` that make its instances one unit."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Final, TypeVar

import click

from mesos_py.errors import InvalidValue

if TYPE_CHECKING:
    from mesos_py.cli.running.job import Together
    from mesos_py.cli.running.topology import Topology

F = TypeVar("F", bound=Callable[..., Any])

TOGETHER_OPTIONS: Final = ("together", "torch", "per_agent", "until_leader_exits")
TOPOLOGY_OPTIONS: Final = ("same", "prefer_same")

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
_TOPOLOGY: Final = (
    click.option(
        "--same",
        metavar="ATTRIBUTE",
        help="Run a gang on agents that have one value of this attribute, such as rack.",
    ),
    click.option(
        "--prefer-same",
        metavar="ATTRIBUTE",
        help="Like --same, but use any agents if no single value has room now.",
    ),
)


def topology_options(command: F) -> F:
    """Add --same and --prefer-same to a command."""
    for option in reversed(_TOPOLOGY):
        command = option(command)
    return command


def gang_options(command: F) -> F:
    """Add the gang options to a command."""
    command = topology_options(command)
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


def gang_flag(options: Mapping[str, Any]) -> str:
    """Return a given option that makes the run a gang, or "" if there is none."""
    given = (name for name in ("gang", *TOGETHER_OPTIONS) if options.get(name))
    return next((f"--{name.replace('_', '-')}" for name in given), "")


def topology_of(options: Mapping[str, Any]) -> Topology | None:
    """Return the attribute of --same or --prefer-same, if any. Raises InvalidValue."""
    from mesos_py.cli.running.topology import Topology
    from mesos_py.config import fields

    same, preferred = map(options.get, TOPOLOGY_OPTIONS)
    if same is None and preferred is None:
        return None
    if same is not None and preferred is not None:
        raise InvalidValue("--prefer-same", preferred, "cannot be combined with --same")
    option, given = ("--prefer-same", preferred) if same is None else ("--same", same)
    if not gang_flag(options):
        raise InvalidValue(option, given, "applies only to a gang; add --gang or --together")
    return Topology(fields.name(option, given), is_preferred=same is None)


def together_of(options: Mapping[str, Any]) -> Together | None:
    """Return the gang's settings, or None if instances fail separately. Raises InvalidValue."""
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
