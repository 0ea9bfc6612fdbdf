"""The `--same` and `--prefer-same` options of commands that start gangs."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

import click

from mesos_py.errors import InvalidValue

TOPOLOGY_OPTIONS: Final = ("same", "prefer_same")

_SAME: Final = click.option(
    "--same",
    metavar="ATTRIBUTE",
    help="Run a gang on agents that have one value of this attribute, such as rack.",
)
_PREFER_SAME: Final = click.option(
    "--prefer-same",
    metavar="ATTRIBUTE",
    help="Like --same, but use any agents if no single value has room now.",
)


def topology_options[F: Callable[..., Any]](command: F) -> F:
    """Add --same and --prefer-same to a command."""
    return _SAME(_PREFER_SAME(command))


def same_of(options: Mapping[str, Any], *, is_gang: bool = True) -> tuple[str, bool]:
    """Return the attribute of --same or --prefer-same, and whether --prefer-same was used.

    The attribute is "" without either option. Raises InvalidValue.
    """
    from mesos_py.config import fields

    same, preferred = map(options.get, TOPOLOGY_OPTIONS)
    if same is None and preferred is None:
        return "", False
    if same is not None and preferred is not None:
        raise InvalidValue("--prefer-same", preferred, "cannot be combined with --same")
    option, given = ("--prefer-same", preferred) if same is None else ("--same", same)
    if not is_gang:
        raise InvalidValue(option, given, "applies only to a gang; add --gang or --together")
    return fields.name(option, given), same is None
