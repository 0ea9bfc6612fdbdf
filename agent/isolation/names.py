"""Translate the isolator names of Apache Mesos."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from mesos_py.config.mesos_compat import NOT_ENFORCED
from mesos_py.errors import InvalidValue

EQUIVALENT: Final = {
    **dict.fromkeys(("posix/cpu", "posix/mem", "filesystem/posix", "process"), "posix"),
    **{f"cgroups/{name}": "cgroups" for name in ("cpu", "mem", "blkio", "cpuset", "pids")},
    "posix/rlimits": "rlimits",
    "posix/disk": "disk",
    "disk/du": "disk",
}
# Accepted with a warning: the nearest isolator, and what differs.
APPROXIMATE: Final = {
    **{
        f"cgroups/{name}": ("cgroups", "only cpu, memory, pids, cpuset and io are controlled")
        for name in ("all", "hugetlb", "net_cls", "net_prio", "perf_event")
    },
    **dict.fromkeys(
        ("docker/runtime", "docker/volume", "appc/runtime", "volume/image", "volume/host_path"),
        ("posix", "ignored; images and mounts depend on --image-providers and --containerizers"),
    ),
    **dict.fromkeys(
        ("environment_secret", "volume/secret", "volume/sandbox_path", "volume/csi"),
        ("posix", "ignored; a task that asks for an unsupported secret or volume fails"),
    ),
}
REFUSED: Final = (
    *("cgroups/devices", "disk/xfs", "filesystem/linux", "filesystem/shared", "gpu/nvidia"),
    *("linux/capabilities", "linux/devices", "linux/nnp", "linux/seccomp"),
    *("namespaces/ipc", "namespaces/pid", "network/cni", "network/port_mapping", "network/ports"),
)


def translate(names: str) -> str:
    """Replace the names in a comma-separated list that have an exact equivalent."""
    given = [name.strip() for name in names.split(",")]
    return ",".join(_merge(given, [EQUIVALENT.get(name, name) for name in given]))


def select(names: Sequence[str], warn: Callable[[str], None]) -> tuple[str, ...]:
    """Return the isolators to load. Raises InvalidValue for isolation that is not enforced."""
    selected = []
    for name in names:
        if name in REFUSED:
            raise InvalidValue("isolation", name, NOT_ENFORCED)
        native, difference = APPROXIMATE.get(name, (EQUIVALENT.get(name, name), ""))
        if difference:
            warn(f"--isolation {name}: {difference}")
        selected.append(native)
    return _merge(names, selected)


def _merge(given: Sequence[str], native: Sequence[str]) -> tuple[str, ...]:
    # A name that the user repeated stays, so that `resolve` reports it.
    return tuple(dict.fromkeys(native) if len(set(given)) == len(given) else native)
