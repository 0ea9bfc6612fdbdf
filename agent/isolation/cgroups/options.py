"""Validated settings of the cgroups isolator."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from mesos_py.errors import InvalidValue

DEFAULT_ROOT: Final = "mesos_py"


@dataclass(frozen=True)
class Options:
    """Settings from the `--cgroups-*` flags.

    `root` is relative to each hierarchy's root. On v2, it is relative to the agent's delegated
    cgroup unless it starts with a slash.
    """

    root: str = DEFAULT_ROOT
    # Whether to set a CFS quota in addition to shares.
    quota: bool = False
    # No swap beyond the memory limit.
    limit_swap: bool = False
    # Per container, including threads; 0 is unlimited.
    pids_limit: int = 0
    # Per-container I/O limits, in `io.max` syntax.
    io_max: str = ""
    # The device "*" in I/O limits is this directory's disk.
    work_dir: str = "/"
    # The value of --devices.
    devices: tuple[str, ...] = ()
    # The agent's affinity mask, or empty for all CPUs.
    affinity: frozenset[int] = frozenset()

    @classmethod
    def of(cls, flags: Mapping[str, object], work_dir: str) -> Options:
        """Build the options from flags keyed by field name, using defaults for missing ones."""
        values = {
            field: flags[flag]
            for field, flag in (
                ("root", "cgroups_root"),
                ("quota", "cgroups_enable_cfs"),
                ("limit_swap", "cgroups_limit_swap"),
                ("pids_limit", "cgroups_pids_limit"),
                ("io_max", "cgroups_io_max"),
                ("devices", "devices"),
            )
            if flags.get(flag) is not None
        }
        options = cls(**values, work_dir=work_dir)  # type: ignore[arg-type]
        for part in options.parts:
            check_name("cgroups-root", part, options.root)
        return options

    @property
    def parts(self) -> list[str]:
        return self.root.strip("/").split("/")


def check_name(field: str, name: str, whole: str | None = None) -> str:
    """Return `name` if it is a valid cgroup name; otherwise raise InvalidValue."""
    if not name or name in (".", "..") or set(name) & set("/\0\n") or len(name.encode()) > 255:
        raise InvalidValue(
            field, whole if whole is not None else name, "is not a valid cgroup name"
        )
    return name
