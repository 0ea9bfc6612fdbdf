"""Read NVIDIA's driver periodically, and run its tools to create missing nodes and CDI files."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import shutil
from asyncio.subprocess import DEVNULL, PIPE
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

from agent.core.state.device_pool import Inventory
from agent.core.state.gpu_state import GpuProcess, Reading
from agent.devices.driver import Driver, gpus_in
from mesos_py.errors import Unavailable, shortened
from mesos_py.host.gpu_readings import NO_LIBRARY, NOT_LOADED, UPGRADED, NvmlChild
from mesos_py.telemetry import logs

log = logs.get("agent.devices")

# After a failure, the reader is started again after this many intervals.
_RETRY_INTERVALS: Final = 6
_FIELDS: Final = frozenset(each.name for each in dataclasses.fields(Reading))
# The first CUDA program creates these nodes, but no program gets a GPU while a node is missing.
_MODPROBE_OPTIONS: Final = {"/nvidia-uvm": ("-u", "-c=0"), "/nvidia-modeset": ("-m",)}
_CTK: Final = "nvidia-ctk system create-device-nodes --control-devices --load-kernel-modules"


class GpuMonitor:
    """The source of GPU readings. An interval of 0 turns the monitor off.

    Attributes:
        readings: The latest readings, which are empty while the driver cannot be read.
        error: Why the driver cannot be read, or "".
        driver: The GPUs of the last successful reading.
    """

    def __init__(self, interval_s: float, timeout_s: float) -> None:
        self.readings: Sequence[Reading] = ()
        self.driver = Driver()
        self.child = NvmlChild(interval_s, timeout_s)
        self._interval_s = interval_s
        self.error = ""

    async def update(self) -> None:
        """Wait for the next readings."""
        if not self._interval_s:
            return
        try:
            self.readings, error = list(map(_parse, (await self.child.read())["gpus"])), ""
        except Unavailable as failure:
            self.readings, error = (), failure.message
        if not error:
            self.driver = Driver(gpus_in(self.readings))
        elif error in (NOT_LOADED, UPGRADED) or not (self.driver.gpus or error == NO_LIBRARY):
            # Until the driver has answered, nothing tells whether a CDI file has the right nodes.
            self.driver = self.driver._replace(problem=error)
        if error and error != self.error:
            log.warning("cannot read NVML, so the use of GPUs is unknown", error=error)
        elif self.error and not error:
            log.info("NVML can be read again")
        self.error = error

    async def run(self, report: Callable[[Sequence[Reading]], None]) -> None:
        """Report each reading, starting with the latest one, until cancelled."""
        while self._interval_s:
            report(self.readings)
            if self.error:
                await asyncio.sleep(_RETRY_INTERVALS * self._interval_s)
            await self.update()


def _parse(gpu: dict[str, Any]) -> Reading:
    fields = {name: value for name, value in gpu.items() if name in _FIELDS and value is not None}
    fields["processes"] = tuple(
        GpuProcess(**each | {"lineage": tuple(each.get("lineage", ()))})
        for each in gpu.get("processes", ())
        # A task may have exited since the reading, and must not count as an outsider.
        if "lineage" not in each or Path(f"/proc/{each['pid']}").exists()
    )
    return Reading(**fields)


async def create_nodes(inventory: Inventory, timeout_s: float) -> None:
    """Run NVIDIA's tool for each control node whose absence makes a GPU unusable."""
    for node, options in _MODPROBE_OPTIONS.items():
        if any(node in each.problem for each in inventory.devices):
            argv = (
                ["nvidia-modprobe", *options] if shutil.which("nvidia-modprobe") else _CTK.split()
            )
            # A failure needs no report, because the GPU's problem still names the node.
            await _run(argv, timeout_s)


async def generate_cdi(path: Path, timeout_s: float) -> None:
    """Have the Container Toolkit describe the host's GPUs and driver as they are now."""
    argv = ["nvidia-ctk", "cdi", "generate", "--device-name-strategy=uuid", f"--output={path}"]
    if failure := await _run(argv, timeout_s):
        log.warning("cannot generate a CDI file", command=" ".join(argv), error=failure)
    else:
        log.info("generated a CDI file", path=str(path))


async def _run(argv: Sequence[str], timeout_s: float) -> str:
    """Run a tool, and return why it failed, or ""."""
    try:
        tool = await asyncio.create_subprocess_exec(*argv, stdout=DEVNULL, stderr=PIPE)
    except OSError as error:
        return str(error)
    try:
        async with asyncio.timeout(timeout_s):
            lines = (await tool.communicate())[1].decode(errors="replace").splitlines()
    except TimeoutError:
        return f"no answer within {timeout_s:g} s"
    finally:
        with contextlib.suppress(ProcessLookupError):
            tool.kill()
    last = lines[-1] if lines else f"exit code {tool.returncode}"
    return shortened(last, 300) if tool.returncode else ""
