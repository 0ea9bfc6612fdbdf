"""Flags for GPUs and other devices."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from mesos_py.config import flags
from mesos_py.config.flags import flag
from mesos_py.errors import InvalidValue

KIND: Final = re.compile(r"[A-Za-z0-9][\w.-]{0,252}/[A-Za-z0-9][\w.-]{0,62}", re.ASCII)
_RESOURCE: Final = re.compile(r"[a-z][a-z0-9_]{0,62}")


def _check_interval(seconds: float) -> None:
    if seconds != 0 and not 0.1 <= seconds <= 60:
        raise ValueError("must be 0 or from 100ms to 1m")


def _check_exclusions(items: Sequence[str]) -> None:
    if any(each.isdecimal() and len(each) < 3 for each in items):
        raise ValueError("an index can change at a reboot; give a UUID from `nvidia-smi -L`")


@dataclass(frozen=True, kw_only=True)
class DeviceFlags:
    """Device flags, inherited by `AgentFlags`."""

    devices: tuple[str, ...] | None = flag(
        None,
        kind=flags.text_list,
        group="Resources",
        help="Comma-separated resources to assign as devices, each with its CDI kind, as "
        "gpus=nvidia.com/gpu. Without a kind, the units in --resources are numbered from 0, which "
        "is the default for gpus. An empty list tells `doctor` that GPUs are left out on purpose",
    )
    exclude_gpus: tuple[str, ...] = flag(
        (),
        kind=flags.text_list,
        check=_check_exclusions,
        group="Resources",
        help="Comma-separated UUIDs or models of NVIDIA GPUs that no task gets, such as a display "
        "adapter",
    )
    cdi_spec_dirs: tuple[str, ...] = flag(
        ("/etc/cdi", "/var/run/cdi"),
        kind=flags.text_list,
        group="Resources",
        help="Comma-separated directories with CDI files; later ones take precedence",
    )
    gpu_sample_interval_s: float = flag(
        5.0,
        kind=flags.duration_s,
        check=_check_interval,
        group="Resources",
        help="Interval between readings of NVIDIA's driver. 0 turns them off, and leaves only the "
        "CDI files to describe the GPUs",
    )


def parse_kinds(items: Sequence[str]) -> dict[str, str]:
    """Parse `--devices` into a map from resource to CDI kind ("" if none). Raises InvalidValue."""
    kinds: dict[str, str] = {}
    for item in items:
        resource, equals, kind = (part.strip() for part in item.partition("="))
        if not _RESOURCE.fullmatch(resource) or (equals and not KIND.fullmatch(kind)):
            reason = "must be a lowercase resource and a CDI kind, such as gpus=nvidia.com/gpu"
            raise InvalidValue("devices", item, reason)
        if resource in ("cpus", "mem", "disk", "ports"):
            raise InvalidValue("devices", item, f"{resource} is not a device resource")
        if resource in kinds or (kind and kind in kinds.values()):
            raise InvalidValue("devices", item, "repeats a resource or a kind")
        kinds[resource] = kind
    return kinds
