"""Read NVIDIA's driver periodically."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

from agent.core.state.gpu_state import GpuProcess, Reading
from agent.devices.driver import Driver, gpus_in
from mesos_py.errors import Unavailable
from mesos_py.host.gpu_readings import NO_LIBRARY, NOT_LOADED, UPGRADED, NvmlChild
from mesos_py.telemetry import logs

log = logs.get("agent.devices")

# After a failure, the reader is started again after this many intervals.
_RETRY_INTERVALS: Final = 6
_FIELDS: Final = frozenset(each.name for each in dataclasses.fields(Reading))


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
    fields["loads"] = tuple(map(tuple, gpu.get("loads", ())))
    return Reading(**fields)
