"""Parse the options of `mesos-py run` that set the size of an instance."""

from __future__ import annotations

import contextlib
import math
from collections.abc import Mapping
from typing import Any, Final

import click
from click.core import ParameterSource

from frameworks.jobs.protocol import Json
from mesos_py.cli.bare_numbers import MAX_DOUBTFUL_MB
from mesos_py.cli.options import naming_the_default, open_master
from mesos_py.config.types import resource_size
from mesos_py.errors import InvalidValue

_STANDARD: Final = ("cpus", "mem", "disk", "gpus", "ports")
_TIMEOUT_S: Final = 30.0


def fields_of(options: Mapping[str, Any]) -> Json:
    """Return the job's fields for the resources of one instance. Raises InvalidValue.

    Without `mem`, the job scheduler chooses an amount that follows the cluster.
    """
    if not 0 <= options["cpus"] < math.inf:
        raise InvalidValue("--cpus", options["cpus"], "must be a finite number, and not negative")
    fields: Json = {"cpus": options["cpus"]}
    if options["mem"] is not None:
        fields["mem"] = _megabytes("--mem", options["mem"])
    if disk := _megabytes("--disk", options["disk"]):
        fields["disk"] = disk
    if _wants_gpus(options):
        gpus = str(options["gpus"])
        fields["gpus"] = int(gpus) if gpus.isascii() and gpus.isdecimal() else gpus
    for text in options["resources"]:
        name, amount = _resource(text)
        if name in fields.setdefault("resources", {}):
            raise InvalidValue("--resource", text, "names a resource twice")
        fields["resources"][name] = amount
    return fields


def _megabytes(option: str, typed: object) -> float | str:
    """Return a size in MB. A small one gets its unit, or the master would repeat `run`'s note."""
    size = resource_size.read_field(option, typed)
    return f"{size:g}MB" if 1 <= size <= MAX_DOUBTFUL_MB else size


def _resource(text: str) -> tuple[str, float]:
    name, _, amount = text.partition("=")
    if name in _STANDARD:
        raise InvalidValue("--resource", text, f"use --{name}")
    with contextlib.suppress(ValueError):
        if name and 0 < float(amount) < math.inf:
            return name, float(amount)
    raise InvalidValue("--resource", text, "must be NAME=N with a positive number")


def _wants_gpus(options: Mapping[str, Any]) -> bool:
    if str(options["gpus"]) == "0":
        return False  # Most runs need not load the parser, which imports protobuf.
    from mesos_py.resources.gpus import parse_gpus

    return bool(parse_gpus("--gpus", options["gpus"]).number)


def gpu_defaults(master: str | None, options: Mapping[str, Any]) -> dict[str, int]:
    """Return `size_defaults` if the options ask for GPUs."""
    return size_defaults(master, options) if _wants_gpus(options) else {}


def size_defaults(
    master: str | None, options: Mapping[str, Any], least_mb: int | None = None
) -> dict[str, int]:
    """Check --gpus against the cluster, and return its defaults for an omitted --cpus and --mem."""
    from mesos_py.resources.default_size import LEAST_MEM_MB
    from mesos_py.resources.gpus import GpuRequest, parse_gpus
    from mesos_py.scheduler.default_sizes import checked_size

    fields_of(options)  # report an invalid amount before any connection error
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
