"""Parse the options of `mesos-py run` that set the size of an instance."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

from mesos_py.config.types import resource_size
from mesos_py.errors import InvalidValue

if TYPE_CHECKING:
    from mesos_py.resources import Resources

_STANDARD: Final = ("cpus", "mem", "disk", "gpus")


def size_of(options: Mapping[str, Any]) -> Resources:
    """Return the scalar resources of one instance. Raises InvalidValue naming the option."""
    from mesos_py.resources import Resources

    amounts = {key: options[key] for key in _STANDARD}
    for key in ("mem", "disk"):
        amounts[key] = resource_size.read_field(f"--{key}", options[key])
    try:
        size = Resources.of(**{key: value for key, value in amounts.items() if value != 0})
    except InvalidValue as error:
        raise InvalidValue(f"--{error.field}", error.value, error.reason) from None
    for text in options.get("resources", ()):
        name, _, amount = text.partition("=")
        if name in (*_STANDARD, "ports"):
            raise InvalidValue("--resource", text, f"use --{name}")
        if name in size.scalars:
            raise InvalidValue("--resource", text, "names a resource twice")
        try:
            extra = Resources.parse(f"{name}:{amount}")
        except InvalidValue:
            extra = Resources()
        if ";" in text or name not in extra.scalars:
            raise InvalidValue("--resource", text, "must be NAME=N with a positive number")
        size += extra
    if not size:
        reason = "at least one of --cpus, --mem, --disk and --gpus must be positive"
        raise InvalidValue("--cpus", 0, reason)
    return size
