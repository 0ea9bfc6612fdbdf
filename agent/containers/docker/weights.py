"""CPU weight of the cgroups above an agent's Docker containers.

They compete with the cgroups isolator's root, so both are weighted by the CPUs allocated below.
"""

from __future__ import annotations

import asyncio
import subprocess
from collections.abc import Iterable
from typing import Final

from agent.containers.docker.records import Container
from agent.containers.docker.settings import cgroup_parent
from agent.isolation.cgroups import cpu
from agent.isolation.cgroups.files import MOUNTINFO, CgroupError, Group
from agent.isolation.cgroups.parents import children_total, write_chain
from mesos_py.host.cgroup_mounts import choose_mounts, mounts_of
from mesos_py.telemetry import logs

log = logs.get("agent.docker")

SYSTEMCTL_TIMEOUT_S: Final = 10.0


class ParentWeights:
    """Keeps the weights in step with `containers`, a live view. Use from one event loop."""

    def __init__(self, root: str, containers: Iterable[Container]) -> None:
        self._root = root
        self._containers = containers
        self._changed = asyncio.Event()
        # Agent id -> the milli-CPUs that its parent is weighted for.
        self._applied: dict[str, int] = {}

    def changed(self) -> None:
        self._changed.set()

    async def follow(self, driver: str) -> None:
        """Apply changes until cancelled. A burst of them is applied once."""
        while True:
            await self._changed.wait()
            self._changed.clear()
            totals = dict.fromkeys(self._applied, 0)
            for each in self._containers:
                milli = each.resources.scalars.get("cpus", 0)
                totals[each.agent_id] = totals.get(each.agent_id, 0) + milli
            await self._apply(driver, totals)

    async def reset(self, driver: str) -> None:
        """Restore the default weight, because systemd keeps an empty slice."""
        await self._apply(driver, dict.fromkeys(self._applied, 0))

    async def _apply(self, driver: str, totals: dict[str, int]) -> None:
        for agent_id, milli in totals.items():
            if self._applied.get(agent_id) != milli:
                arguments = (MOUNTINFO.read_text(), self._root, agent_id, driver, milli)
                if await asyncio.to_thread(set_parent_weight, *arguments):
                    self._applied[agent_id] = milli


def set_parent_weight(mountinfo: str, root: str, agent_id: str, driver: str, milli: int) -> bool:
    """Weight the parent cgroups for `milli` CPUs, and return whether that is done. Blocks."""
    mounts = choose_mounts(mounts_of(mountinfo), {})
    mount = mounts.get("cpu") or mounts.get("")
    parent = cgroup_parent(root, agent_id, driver)
    if mount is None or parent is None:
        return True
    top = Group(mount.point)
    name, convert, limit = cpu.parent_setting(mount.version)
    try:
        if driver == "systemd":
            # Escaping leaves only the dash that separates the root from the agent.
            root_slice = f"{parent.partition('-')[0]}.slice"
            own = cpu.parent_weight(milli)
            _set_slice_weight(parent, own)
            total = children_total(top.child(root_slice), name)
            if mount.version == 1:
                total = total * cpu.WEIGHT_PER_CORE // cpu.SHARES_PER_CORE
            _set_slice_weight(root_slice, min(max(total, own), cpu.MAX_WEIGHT))
        else:
            parts = [part for part in parent.split("/") if part]
            chain = [top.child(*parts[: length + 1]) for length in range(len(parts))]
            write_chain(chain, name, convert(milli), limit)
    except (CgroupError, OSError, subprocess.TimeoutExpired) as error:
        # runc creates the parent with the first container.
        if not (isinstance(error, CgroupError) and error.gone):
            log.warning("cannot set the CPU weight of Docker tasks", cgroup=parent, error=error)
        return False
    return True


def _set_slice_weight(name: str, weight: int) -> None:
    """Set the weight through systemd, which would overwrite a direct write on its next reload."""
    command = ["systemctl", "--no-ask-password", "set-property", "--runtime", "--", name]
    done = subprocess.run(
        [*command, f"CPUWeight={weight}"],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=SYSTEMCTL_TIMEOUT_S,
        check=False,
    )
    if done.returncode:
        raise OSError(f"systemctl set-property: {done.stderr.strip()}")
