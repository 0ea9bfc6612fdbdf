"""The master's flags that a replay accepts through --master-flag."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from master.flags import ENV_PREFIX, MasterFlags
from mesos_py.config import flags as config
from mesos_py.errors import InvalidValue

_OPTION: Final = "--master-flag"
# The groups of master flags that affect a replay. The other groups concern networks, storage,
# failures and offers, none of which replayed jobs use.
_GROUPS: Final = ("Allocation", "Revocation", "Shared-state scheduling")
_OWN_OPTIONS: Final = {
    "allocator": "--allocator",
    "allocator-seed": "--seed",
    "weights": "--weight",
}


def parse_master_flags(items: Sequence[str]) -> MasterFlags:
    """Parse NAME=VALUE items, ignoring the environment. Raises InvalidValue."""
    known = {each.name: each for each in config.flags_of(MasterFlags)}
    values: dict[str, str] = {}
    for item in items:
        name, equals, value = item.partition("=")
        name = name.removeprefix("--").replace("_", "-")
        if not equals:
            raise InvalidValue(_OPTION, item, "must be NAME=VALUE, such as fair-share-wait=1h")
        if name in values:
            raise InvalidValue(_OPTION, item, "names a flag twice")
        if (flag := known.get(name)) is not None:
            if flag.name in _OWN_OPTIONS:
                raise InvalidValue(_OPTION, item, f"use {_OWN_OPTIONS[flag.name]} instead")
            if flag.group not in _GROUPS:
                raise InvalidValue(_OPTION, name, "has no effect in a replay")
        values[name] = value
    return config.load(MasterFlags, ENV_PREFIX, command_line=values)
