"""Count the NVIDIA GPUs that the host has, so that `doctor` can find those that are not offered."""

from __future__ import annotations

import asyncio
import contextlib
from pathlib import Path
from typing import Final

from agent.core.state.device_pool import NVIDIA, DevicePool
from agent.devices.flags import DeviceFlags
from mesos_py.errors import Unavailable
from mesos_py.host.gpu_readings import NvmlChild
from mesos_py.resources import agent_flag
from mesos_py.v1.inspection_pb2 import Gpus

PCI_DEVICES: Final = Path("/sys/bus/pci/devices")
_VENDOR: Final = "0x10de"
# VGA and 3D controllers. A card's audio and USB functions, and NVSwitches, have other classes.
_CLASSES: Final = ("0x0300", "0x0302")
# These drivers hold a card for a virtual machine.
_PASSED_THROUGH: Final = ("vfio", "pci-stub", "pciback")
_DRIVER_TIMEOUT_S: Final = 20.0


class Census:
    """Counts the GPUs on request. `resources` is the agent's `--resources`."""

    def __init__(self, flags: DeviceFlags, resources: str) -> None:
        self._devices = flags.devices
        absent, declared = agent_flag.parse(resources)
        self._has_count = "gpus" in absent or bool(declared.plain.scalar("gpus"))
        # The agent's own monitor does not run without --devices.
        self._child = NvmlChild(0, _DRIVER_TIMEOUT_S)
        self._lock = asyncio.Lock()

    async def take(self, pool: DevicePool) -> Gpus:
        """Compare the PCI bus and the driver with the agent's devices."""
        if self._devices == () or self._has_count or pool.kinds.get("gpus", NVIDIA) != NVIDIA:
            return Gpus(is_chosen=True)
        resources = [name for name, kind in pool.kinds.items() if kind == NVIDIA]
        working = sum(not each.problem for name in resources for each in pool.known(name))
        found = Gpus(
            devices=self._devices,
            is_configured=bool(resources),
            late=max(0, working - sum(pool.counts[name] for name in resources)),
            on_bus=await asyncio.to_thread(count_on_bus, PCI_DEVICES),
        )
        async with self._lock:
            try:
                readings = (await self._child.read())["gpus"]
            except Unavailable as error:
                readings, found.driver_error = [], error.message
            finally:
                await self._child.close()
        # The index of a slice is GPU:SLOT.
        whole = [each for each in readings if ":" not in each["index"]]
        sliced = {each["index"].partition(":")[0] for each in readings if ":" in each["index"]}
        found.in_driver = len(whole)
        found.without_slices = sum(
            bool(each.get("is_sliced")) and each["index"] not in sliced for each in whole
        )
        return found


def count_on_bus(directory: Path) -> int:
    """Return the number of NVIDIA's GPUs in sysfs that this host could compute on."""
    cards = {
        each: (each / "driver").resolve().name
        for each in directory.glob("*")
        if _read(each / "vendor") == _VENDOR
        and _read(each / "class").startswith(_CLASSES)
        # A virtual function is a part of another card.
        and not (each / "physfn").exists()
    }
    count = 0
    for card, driver in cards.items():
        # Servers often show their console on an old card that the driver of the others rejects.
        is_console = _read(card / "boot_vga") == "1"
        is_display_only = is_console and driver != "nvidia" and "nvidia" in cards.values()
        if not (is_display_only or any(each in driver for each in _PASSED_THROUGH)):
            count += 1
    return count


def _read(path: Path) -> str:
    with contextlib.suppress(OSError):
        return path.read_text().strip()
    return ""
