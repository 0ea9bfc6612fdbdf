"""Turn `--devices` into resources, and keep the agent's list of devices up to date."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable

from agent.core.recovery import Record, agent_record
from agent.core.state.device_pool import MAX_DEVICES, DeviceSettings, Inventory
from agent.core.state.journal import Kind
from agent.devices.discovery import Discovery
from agent.devices.flags import DeviceFlags, parse_kinds
from mesos_py.errors import HostNotReady, InvalidValue
from mesos_py.resources import Resources
from mesos_py.resources.vector import MILLI
from mesos_py.telemetry import logs

log = logs.get("agent.devices")


class DeviceManager:
    """The agent's devices. Call `detect` and `check` once, then `scan` for each update."""

    def __init__(self, flags: DeviceFlags, *, enforced: bool, runs_images: bool = True) -> None:
        """Parse the device flags.

        `enforced` is whether cgroups restrict device access for tasks that run without an image.
        """
        self.settings = DeviceSettings(parse_kinds(flags.devices), enforced)
        self._cdi = {name: kind for name, kind in self.settings.kinds.items() if kind}
        self._directories = flags.cdi_spec_dirs if self._cdi else ()
        self._discovery = Discovery(self._cdi, self._directories, mounts=runs_images)
        self._counts: Counter[str] = Counter()
        self._problems: set[str] = set()

    def detect(self, read_checkpoint: Callable[[], list[Record]]) -> dict[str, int]:
        """Return the number of devices of each resource that has a CDI kind."""
        self._counts = Counter(each.resource for each in self.scan().devices)
        records = read_checkpoint() if self._cdi else []
        if any(each.kind is Kind.CONTAINER for each in records) and (own := agent_record(records)):
            # Keep at least the previous device counts, so that a lost device or CDI file does not
            # prevent the agent from recovering its tasks.
            before = Resources.from_proto("resources", own.info.resources).plain.scalars
            self._counts |= Counter({name: before.get(name, 0) // MILLI for name in self._cdi})
        return dict(self._counts)

    def check(self, resources: Resources) -> None:
        """Raise InvalidValue if `resources` lists more devices than the agent has.

        Logs a warning if tasks can open devices that are not assigned to them.
        """
        kinds, plain = self.settings.kinds, resources.plain
        for name, kind in kinds.items():
            count, found = plain.scalars.get(name, 0) / MILLI, self._counts[name]
            if count % 1 or count > MAX_DEVICES or name in plain.ranges or name in plain.sets:
                reason = f"must be a whole number of devices, up to {MAX_DEVICES}"
                raise InvalidValue("resources", str(plain.only(name.__eq__)), reason)
            if not kind and not count:
                reason = f"needs a CDI kind, or a count such as --resources {name}:2"
                raise InvalidValue("devices", name, reason)
            if kind and not found:
                raise HostNotReady("devices", f"{name}={kind}", self._shortage(kind, found))
            if kind and count > found:
                raise HostNotReady("resources", f"{name}:{count:g}", self._shortage(kind, found))
        if "gpus" in plain.scalars and "gpus" not in kinds:
            log.warning(
                "gpus is declared without --devices, so tasks that ignore MESOS_PY_DEVICES_GPUS "
                "all use GPU 0; add --devices gpus=nvidia.com/gpu, or without CDI, --devices gpus"
            )
        if unprotected := [n for n, kind in kinds.items() if not (kind and self.settings.enforced)]:
            log.warning(
                "host processes can open each other's devices; enforcement needs a CDI kind in "
                "--devices, and --isolation cgroups",
                resources=",".join(unprotected),
            )

    def _shortage(self, kind: str, found: int) -> str:
        where = ", ".join(self._directories)
        text = f"the CDI files (*.json, *.yaml) in {where} describe {found} of kind {kind}"
        return "; ".join([text, *self._discovery.errors[:3]])

    def scan(self) -> Inventory:
        """Read the CDI files and return the devices. Log each new or resolved problem."""
        inventory = self._discovery.scan()
        missing = (f"{each.name}: {each.problem}" for each in inventory.devices if each.problem)
        problems = {*self._discovery.errors, *missing}
        problems |= {f"{each}: missing, so not mounted" for each in self._discovery.skipped_mounts}
        for problem in sorted(problems - self._problems):
            log.warning("device problem", problem=problem)
        for problem in sorted(self._problems - problems):
            log.info("device problem resolved", problem=problem)
        self._problems = problems
        return inventory

    async def watch(self, interval_s: float, refresh: Callable[[], None]) -> None:
        """Call `refresh` periodically, if there are CDI files to watch."""
        while self._cdi:
            await asyncio.sleep(interval_s)
            refresh()
