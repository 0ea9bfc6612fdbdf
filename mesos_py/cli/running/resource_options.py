"""Parse the options of `mesos-py run` that set the size of an instance."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

import click
from click.core import ParameterSource

from mesos_py.cli.options import naming_the_default, open_master
from mesos_py.config.types import resource_size
from mesos_py.errors import InvalidValue

if TYPE_CHECKING:
    from mesos_py.resources import Resources

_STANDARD: Final = ("cpus", "mem", "disk", "gpus")
_TIMEOUT_S: Final = 30.0


def size_of(options: Mapping[str, Any]) -> Resources:
    """Return the scalar resources of one instance. Raises InvalidValue naming the option."""
    from mesos_py.resources import Resources
    from mesos_py.resources.default_size import LEAST_MEM_MB
    from mesos_py.resources.gpus import parse_gpus

    amounts, gpus = {"cpus": options["cpus"]}, parse_gpus("--gpus", options["gpus"])
    # The default memory follows the cluster, so it replaces this amount once the master answers.
    mem = LEAST_MEM_MB if options["mem"] is None else options["mem"]
    amounts["mem"] = resource_size.read_field("--mem", mem)
    amounts["disk"] = resource_size.read_field("--disk", options["disk"])
    try:
        size = Resources.of(**{key: value for key, value in amounts.items() if value != 0})
    except InvalidValue as error:
        raise InvalidValue(f"--{error.field}", error.value, error.reason) from None
    if gpus.number:
        size += Resources({gpus.resource: 1000 * gpus.number})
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


def gpu_defaults(master: str | None, options: Mapping[str, Any]) -> dict[str, int]:
    """Return `size_defaults` if the options ask for GPUs."""
    from mesos_py.resources.gpus import parse_gpus

    return size_defaults(master, options) if parse_gpus("--gpus", options["gpus"]).number else {}


def size_defaults(
    master: str | None, options: Mapping[str, Any], least_mb: int | None = None
) -> dict[str, int]:
    """Check --gpus against the cluster, and return its defaults for an omitted --cpus and --mem."""
    from mesos_py.resources.default_size import LEAST_MEM_MB
    from mesos_py.resources.gpus import GpuRequest, parse_gpus
    from mesos_py.scheduler.default_sizes import checked_size

    size_of(options)  # report an invalid amount before any connection error
    request, ctx = parse_gpus("--gpus", options["gpus"]), click.get_current_context()
    omitted = ["mem"] if options["mem"] is None else []
    if request.number and ctx.get_parameter_source("cpus") is ParameterSource.DEFAULT:
        omitted.append("cpus")
    if request == GpuRequest(request.number) and not omitted:
        return {}
    timeout_s = min(_TIMEOUT_S, options.get("timeout_s") or _TIMEOUT_S)
    with naming_the_default(master), open_master(master, timeout_s) as client:
        size = checked_size(
            client,
            options["role"],
            None if "cpus" in omitted else options["cpus"],
            options["gpus"],
            field="--gpus",
            least_mb=least_mb or LEAST_MEM_MB,
        )
    return {name: size[name] for name in omitted}
