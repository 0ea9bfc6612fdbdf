"""Turn `--devices` into resources, and keep the agent's list of devices up to date."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path

from agent.core.recovery import Record, agent_record
from agent.core.resources import gpu_readings
from agent.core.state.device_pool import (
    MAX_DEVICES,
    NVIDIA,
    Device,
    DevicePool,
    DeviceSettings,
    Inventory,
    id_of,
    is_uuid,
)
from agent.core.state.journal import Kind
from agent.devices import driver, memo, migrate, nvidia
from agent.devices.discovery import Discovery
from agent.devices.flags import DeviceFlags, parse_kinds
from agent.devices.repairs import Repairs
from mesos_py.errors import HostNotReady, InvalidValue
from mesos_py.resources import Resources
from mesos_py.resources.gpus import (
    UNKNOWN_SLICES,
    device_model,
    has_model,
    model_name,
    slice_resource,
)
from mesos_py.resources.vector import MILLI
from mesos_py.telemetry import logs

log = logs.get("agent.devices")


def _is_nvidia(device: Device) -> bool:
    return device.name.startswith(f"{NVIDIA}=")


class DeviceManager:
    """The agent's devices. Call `open`, `detect` and `check` once, then `scan` for updates."""

    def __init__(self, flags: DeviceFlags, *, enforced: bool, runs_images: bool = True) -> None:
        """Parse the device flags.

        `enforced` is whether cgroups restrict device access for tasks that run without an image.
        """
        self.settings = DeviceSettings(parse_kinds(flags.devices or ()), enforced)
        self._cdi = {name: kind for name, kind in self.settings.kinds.items() if kind}
        self._directories = flags.cdi_spec_dirs if self._cdi else ()
        self._discovery = Discovery(self._cdi, self._directories)
        self._runs_images, self._excluded = runs_images, flags.exclude_gpus
        self._has_nvidia = NVIDIA in self._cdi.values()
        if self._excluded and not self._has_nvidia:
            reason = f"needs --devices gpus={NVIDIA}"
            raise InvalidValue("exclude-gpus", ",".join(self._excluded), reason)
        self._repairs = Repairs(Path(), 0.0, runs_images=False)
        self._counts: Counter[str] = Counter()
        self._problems: set[str] = set()
        self._interval_s = flags.gpu_sample_interval_s if self.settings.measured else 0.0
        self._work_dir, self._memo, self._inventory = Path(), memo.Memo(), Inventory()
        self._splits_slices = False
        self.monitor = nvidia.GpuMonitor(0.0, 0.0)

    async def open(self, work_dir: Path, timeout_s: float) -> None:
        """Load `devices.json`, and take the first reading of the GPUs. Raises InvalidValue."""
        migrate.migrate(work_dir)
        self._work_dir, self._memo = work_dir, memo.read(work_dir)
        self.monitor = nvidia.GpuMonitor(self._interval_s, timeout_s)
        await self.monitor.update()
        if self._has_nvidia:
            self._repairs = Repairs(work_dir, timeout_s, runs_images=self._runs_images)
            self._repairs.discard_cdi_file()
            directories = [*self._directories, str(self._repairs.cdi_file.parent)]
            self._discovery = Discovery(self._cdi, directories)
            await self._repair()

    def detect(
        self, read_checkpoint: Callable[[], list[Record]], declared_gpus: float = 0
    ) -> dict[str, int]:
        """Return the number of devices of each resource that has a CDI kind.

        `declared_gpus` is the count in `--resources`.
        """
        records = read_checkpoint() if self._cdi else []
        has_tasks = any(each.kind is Kind.CONTAINER for each in records)
        if self._has_nvidia:
            self._remember_models()
        if self._cdi.get("gpus") == NVIDIA:
            self._classify_slices(declared_gpus, has_tasks=has_tasks)
        self._counts = Counter(each.resource for each in self.scan().devices)
        if has_tasks and (own := agent_record(records)):
            # Keep at least the previous device counts, so that a lost device or CDI file does not
            # prevent the agent from recovering its tasks.
            before = Resources.from_proto("resources", own.info.resources).plain.scalars
            names = [*self._cdi, *self._memo.slices.values()]
            previous = Counter({name: before.get(name, 0) // MILLI for name in names})
            excluded = Counter(d.resource for d in self._find().devices if self._is_excluded(d))
            self._counts |= previous - excluded
        return dict(self._counts)

    def _remember_models(self) -> None:
        """Store the present GPUs for a start at which the driver is late, and check exclusions."""
        gpus = list(filter(_is_nvidia, self._find().devices))
        models = self._models(gpus)
        if not self.monitor.driver.gpus:
            return
        # Keep an excluded GPU that is gone, so that the agent still accepts its exclusion.
        gone = (each for each in self._remembered() if self._is_excluded(each))
        gpus += [each for each in gone if each.name not in {gpu.name for gpu in gpus}]
        kept = {each.name: models[each.name] for each in gpus if each.name in models}
        self._save(replace(self._memo, models=kept))
        for item in self._excluded:
            if not any(self._is_named(each, item) for each in gpus):
                found = ", ".join(f"{id_of(name)} ({model})" for name, model in kept.items())
                raise InvalidValue("exclude-gpus", item, f"matches none of the GPUs: {found}")

    def _remembered(self) -> list[Device]:
        """Return the GPUs that the driver listed at the agent's previous start."""
        resource = next(name for name, kind in self._cdi.items() if kind == NVIDIA)
        return [Device(resource, name, (id_of(name),)) for name in self._memo.models]

    def _is_named(self, gpu: Device, item: str) -> bool:
        model = self._memo.models.get(gpu.name, "")
        return item in gpu.ids or bool(model and has_model(model_name([model]), item))

    def _is_excluded(self, device: Device) -> bool:
        return any(self._is_named(device, each) for each in self._excluded)

    def _find(self) -> Inventory:
        """Return all devices, including the excluded GPUs."""
        gpus, problem = self.monitor.driver
        found = self._discovery.scan(gpus)
        if not (problem and self._has_nvidia):
            return found
        own = list(filter(_is_nvidia, found.devices))
        others = [each for each in found.devices if each not in own]
        waiting = (replace(each, problem=problem) for each in self._remembered() or own)
        # A task that starts now must not be able to open the GPUs once the driver is up.
        return Inventory((*waiting, *others), found.numbers | driver.ALL_NUMBERS)

    def _offered(self) -> Inventory:
        found = self._find()
        return found._replace(devices=tuple(d for d in found.devices if not self._is_excluded(d)))

    def _classify_slices(self, declared_gpus: float, *, has_tasks: bool) -> None:
        """Give the MIG slices of each profile a resource of their own."""
        gpus = [each for each in self._offered().devices if each.resource == "gpus"]
        models, slices = self._models(gpus), [each.name for each in gpus if each.is_slice]
        resources = {each: slice_resource(models.get(each, "")) for each in slices}
        if has_tasks:
            known = self._memo.slices
            resources = {d.name: known[name] for d in gpus for name in d.aliases if name in known}
            resources = known | resources
        elif declared_gpus > len(gpus) - len(slices):
            resources = {}
        self._splits_slices = bool(resources) or not slices
        if not self._splits_slices:
            why = "running tasks were placed that way" if has_tasks else "--resources counts them"
            log.warning("MIG slices are offered as whole GPUs", because=why)
        self._save(replace(self._memo, slices=resources))
        kinds = {**self.settings.kinds, **dict.fromkeys(resources.values(), NVIDIA)}
        self.settings = replace(self.settings, kinds=kinds)

    def _models(self, gpus: Sequence[Device]) -> dict[str, str]:
        """Return the product names by device name, and remember them."""
        readings = gpu_readings.match(gpus, self.monitor.readings)
        found = {name: each.model for name, each in readings.items() if each.model}
        self._save(replace(self._memo, models=self._memo.models | found))
        return self._memo.models

    def model(self, resources: Resources) -> str:
        """Return the value of the attribute `gpu_model`, or "" if no model is known."""
        if "gpus" not in self.settings.measured:
            return ""
        pool = DevicePool(self.settings, resources)
        pool.inventory = self._inventory
        gpus = [each for each, _ in pool.slots("gpus")]
        models = self._models(gpus)
        names = (device_model(models.get(d.name, ""), is_slice=d.is_slice) for d in gpus)
        return model_name(filter(None, names))

    def hold(self, name: str, reason: str | None) -> None:
        """Deactivate a device, or reactivate it if `reason` is None. The next scan shows that."""
        known = (d.aliases for d in self._inventory.devices if d.name == name)
        aliases = next(known, [name])
        # An index can pass to another GPU at a reboot.
        lasting = next((each for each in aliases if is_uuid(id_of(each))), name)
        holds = {key: text for key, text in self._memo.holds.items() if key not in aliases}
        changed = replace(self._memo, holds=holds if reason is None else holds | {lasting: reason})
        if reason is None:
            changed = replace(changed, xids={k: v for k, v in changed.xids.items() if k != name})
        # Write first, so that the agent confirms only a change that survives a restart.
        memo.write(self._work_dir, changed)
        self._memo = changed

    def restore_xids(self, pool: DevicePool, boot_id: str) -> None:
        """Withhold the GPUs that have had a fatal Xid error since the host booted."""
        for name, text in self._memo.xids.items():
            boot, _, xid = text.partition(" ")
            if boot == boot_id:
                pool.conditions[name].xid = xid

    def store_xids(self, pool: DevicePool, boot_id: str) -> None:
        """Store the current Xid errors, because the driver reports each only once."""
        # If the driver also reports a lasting error, the end of that error will show a reset.
        held = ((n, each.xid) for n, each in pool.conditions.items() if each.xid and not each.error)
        self._save(replace(self._memo, xids={name: f"{boot_id} {xid}" for name, xid in held}))

    def _save(self, changed: memo.Memo) -> None:
        before, self._memo = self._memo, changed
        try:
            if changed != before:
                memo.write(self._work_dir, changed)
        except OSError as error:
            log.warning("cannot store the state of the GPUs", error=error)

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
            if kind and not (found or (name == "gpus" and self._memo.slices)):
                raise HostNotReady("devices", f"{name}={kind}", self._shortage(kind, found))
            if kind and count > found:
                raise HostNotReady("resources", f"{name}:{count:g}", self._shortage(kind, found))
        if unprotected := [n for n, kind in kinds.items() if not (kind and self.settings.enforced)]:
            log.warning(
                "host processes can open each other's devices; enforcement needs a CDI kind in "
                "--devices, and --isolation cgroups",
                resources=",".join(unprotected),
            )

    def _shortage(self, kind: str, found: int) -> str:
        where = ", ".join(self._directories)
        text = f"the CDI files (*.json, *.yaml) in {where} describe {found} of kind {kind}"
        if kind == NVIDIA and self.monitor.driver.gpus:
            text = f"NVIDIA's driver lists {found}" + " besides --exclude-gpus" * bool(
                self._excluded
            )
        elif kind == NVIDIA and self.monitor.error:
            text = f"{self.monitor.error}, and {text}"
        return "; ".join([text, *self._discovery.errors[:3]])

    def scan(self) -> Inventory:
        """Return the devices as they are now. Log each new or resolved problem."""
        found = self._offered()
        devices = tuple(map(self._with_resource, found.devices))
        if self._repairs.curable(self._confirmed(found)):
            # Otherwise every waiting task with an image would fail until the file is there.
            why = "its CDI file is being generated"
            devices = tuple(replace(d, problem=why) if d.image_problem else d for d in devices)
        inventory = self._inventory = Inventory(devices, found.numbers, self._memo.holds)
        missing = (f"{each.name}: {each.problem}" for each in inventory.devices if each.problem)
        problems = {*self._discovery.errors, *self._discovery.notes, *missing}
        if self._runs_images:
            lacks = (each.image_problem for each in devices if each.image_problem)
            problems |= {f"tasks with an image cannot use a device: {each}" for each in lacks}
        for problem in sorted(problems - self._problems):
            log.warning("device problem", problem=problem)
        for problem in sorted(self._problems - problems):
            log.info("device problem resolved", problem=problem)
        self._problems = problems
        return inventory

    def _with_resource(self, device: Device) -> Device:
        if not (self._splits_slices and device.resource == "gpus" and device.is_slice):
            return device
        return replace(device, resource=self._memo.slices.get(device.name, UNKNOWN_SLICES))

    async def _repair(self) -> None:
        await self._repairs.create_nodes(list(filter(_is_nvidia, self._find().devices)))
        await self._repairs.generate_cdi_file(self._confirmed(self._find()))

    def _confirmed(self, inventory: Inventory) -> list[Device]:
        """Return NVIDIA's GPUs if the driver has listed them and works, and otherwise none."""
        gpus, problem = self.monitor.driver
        return list(filter(_is_nvidia, inventory.devices)) if gpus and not problem else []

    async def watch(self, interval_s: float, refresh: Callable[[], None]) -> None:
        """Periodically repair what the devices lack, and then call `refresh`."""
        while self._cdi:
            await asyncio.sleep(interval_s)
            if self._has_nvidia:
                await self._repair()
            refresh()
