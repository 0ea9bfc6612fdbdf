"""Freezing of a container with the cgroup v1 or v2 freezer."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from agent.containers.pausing.freezer import FREEZE_TIMEOUT_S
from agent.isolation.cgroups.files import MOUNTINFO, Group
from agent.isolation.cgroups.teardown import CgroupKiller
from mesos_py.errors import Unavailable
from mesos_py.host.cgroup_mounts import choose_mounts, mounts_of, own_groups

# Maps the cgroup version to (controller name, freezer file, value to write in order to thaw).
_CONTROLS: Final = {1: ("freezer", "freezer.state", "THAWED"), 2: ("", "cgroup.freeze", "0")}
_RETRY_S: Final = 0.01


class CgroupFreezer:
    """Freezes and thaws a container's cgroup, including all nested cgroups."""

    def __init__(self, version: int, group: Group, timeout_s: float = FREEZE_TIMEOUT_S) -> None:
        self._version = version
        self._group = group
        self._timeout_s = timeout_s
        self._killer = CgroupKiller(version)

    async def lease(self) -> list[Any]:
        _, name, value = _CONTROLS[self._version]
        return ["cgroup", self._group.file(name), value]

    async def freeze(self, is_wanted: Callable[[], bool]) -> None:
        until_s = time.monotonic() + self._timeout_s
        while is_wanted() and not await asyncio.to_thread(self._killer.freeze, self._group):
            if time.monotonic() >= until_s:
                raise Unavailable(f"its cgroup did not freeze within {self._timeout_s:g} s")
            if self._version == 1:
                # A fork or exec can leave the cgroup in FREEZING until it is briefly thawed.
                await self.thaw()
            await asyncio.sleep(_RETRY_S)

    async def thaw(self) -> None:
        await asyncio.to_thread(self._killer.thaw, self._group)


def find_freezer(pid: int, name: str) -> CgroupFreezer | None:
    """Return a freezer for the cgroup that contains `pid` and whose name includes `name`.

    The cgroup is read from /proc, because the agent's flags may have changed since the launch.
    Returns None if there is no such cgroup, or if the agent cannot write its freezer file. Blocks.
    """
    try:
        groups = own_groups(Path(f"/proc/{pid}/cgroup").read_text())
    except (FileNotFoundError, ProcessLookupError):
        return None
    mounts = choose_mounts(mounts_of(MOUNTINFO.read_text()), groups)
    for version, (key, control, _) in _CONTROLS.items():
        path = mounts[key].group_of(groups.get(key)) if key in mounts else None
        parts = (path or "").split("/")
        # The process may have moved to a cgroup below that of its container.
        depth = next((index + 1 for index, part in enumerate(parts) if name in part), 0)
        if depth:
            group = Group(mounts[key].point).child(*parts[:depth])
            if os.access(group.file(control), os.W_OK):
                return CgroupFreezer(version, group)
    return None
