"""Lookup of plug-ins by name: built-ins first, then entry points.

Built-ins are given as "module:attribute" strings, so that unused ones are never imported.
"""

from __future__ import annotations

import importlib
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

from mesos_py.errors import InvalidValue

if TYPE_CHECKING:
    from importlib.metadata import EntryPoint

Factory = Callable[..., Any]


def entry_points(group: str) -> list[EntryPoint]:
    """Return the entry points in `group`. This reads a file from every installed distribution."""
    # Import lazily, because the import is slow and built-in plug-ins do not need it.
    from importlib import metadata

    return list(metadata.entry_points(group=group))


def names(group: str, builtins: Mapping[str, str]) -> list[str]:
    """Return the sorted names of all built-in and installed plug-ins in `group`."""
    return sorted({*builtins, *(entry.name for entry in entry_points(group=group))})


def resolve(
    group: str, builtins: Mapping[str, str], name: str, field: str | None = None
) -> Factory:
    """Import and return the class or factory function of the plug-in `name`.

    Built-ins take precedence over entry points. Raises InvalidValue if the name is unknown, is
    provided by several distributions, or fails to load. The error for an unknown name refers to
    `field`, which defaults to `group`.
    """
    if name in builtins:
        return _load(group, name, builtins[name], "mesos-py")
    matches = _distinct(entry for entry in entry_points(group=group) if entry.name == name)
    if not matches:
        known = ", ".join(names(group, builtins)) or "none"
        raise InvalidValue(field or group, name, f"is unknown; available: {known}")
    if len(matches) > 1:
        owners = " and ".join(sorted(_distribution_name(entry) for entry in matches))
        raise InvalidValue(group, name, f"is provided by more than one distribution: {owners}")
    return _load(group, name, matches[0].value, _distribution_name(matches[0]))


def _distinct(entries: Any) -> list[EntryPoint]:
    # The same distribution can appear twice on sys.path.
    return list({(_distribution_name(entry), entry.value): entry for entry in entries}.values())


def _distribution_name(entry: EntryPoint) -> str:
    return entry.dist.name if entry.dist is not None else "an unknown distribution"


def _load(group: str, name: str, value: str, owner: str) -> Factory:
    module, _, attribute = value.partition(":")
    try:
        target: object = importlib.import_module(module.strip())
        # "extras" in square brackets are allowed by the entry point format.
        for part in attribute.partition("[")[0].strip().split("."):
            target = getattr(target, part)
    except Exception as error:
        # Third-party code can raise anything on import.
        reason = f"{value} of {owner} cannot be loaded: {type(error).__name__}: {error}"
        raise InvalidValue(group, name, reason) from error
    if not callable(target):
        raise InvalidValue(group, name, f"{value} of {owner} is not a class or function")
    return target
