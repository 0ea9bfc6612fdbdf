"""The agent's devices and the containers that hold them."""

from __future__ import annotations

import re
from collections import defaultdict, deque
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import Final, NamedTuple

from agent.core.state.device_edits import NO_EDITS, DeviceNumber, Edits
from agent.core.state.effects import ContainerSpec
from agent.core.state.gpu_state import Condition, Suspect
from agent.core.state.records import Executor, Task
from mesos_py.resources import Resources
from mesos_py.resources.vector import MILLI
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.history_pb2 import OutsideUse

# The maximum number of devices of one resource, such as `gpus`.
MAX_DEVICES: Final = 256
UNLISTED: Final = "neither its driver nor a CDI file lists it"
NVIDIA: Final = "nvidia.com/gpu"
# nvidia-ctk names GPUs 0 or gpu0, and slices 0:1 or mig0:1.
_INDEX: Final = re.compile(r"(?:gpu|mig)?(\d+(:\d+)?)")


@dataclass(frozen=True)
class DeviceSettings:
    """The agent's device configuration.

    Attributes:
        kinds: The CDI kind of each resource in `--devices`, or "" if the resource has none.
        enforced: Whether cgroups keep tasks from opening unassigned devices.
    """

    kinds: Mapping[str, str] = field(default_factory=dict)
    enforced: bool = False

    @property
    def measured(self) -> list[str]:
        """The resources whose devices NVIDIA's driver may know."""
        return [n for n, kind in self.kinds.items() if kind == NVIDIA or (n, kind) == ("gpus", "")]


@dataclass(frozen=True)
class Device:
    """One assignable device, such as a GPU. `name` is KIND=ID, or RESOURCE=INDEX without CDI."""

    resource: str
    name: str
    # All IDs of the device, such as a UUID and an index.
    ids: tuple[str, ...] = ()
    # Why the device cannot be assigned, or "".
    problem: str = ""
    # The CDI `containerEdits`. `shared` applies to every device in the CDI file, and `own` only to
    # this device.
    shared: Edits = NO_EDITS
    own: Edits = NO_EDITS
    # Why only tasks without an image can use the device, or "".
    image_problem: str = ""

    @property
    def aliases(self) -> list[str]:
        """The names that the device may have had with another CDI file, or without one."""
        prefixes = self.name.partition("=")[0], self.resource
        return [self.name, *(f"{prefix}={each}" for prefix in prefixes for each in self.ids)]

    @property
    def index(self) -> str:
        """The device's index on the host, if one of its IDs tells the index."""
        return index_in(self.ids)

    @property
    def is_slice(self) -> bool:
        """Whether the device is a Multi-Instance GPU (MIG) slice."""
        return ":" in self.index or any(each.startswith("MIG-") for each in self.ids)


class Inventory(NamedTuple):
    """The discovered devices, and the major and minor numbers of their device nodes."""

    devices: tuple[Device, ...] = ()
    numbers: frozenset[DeviceNumber] = frozenset()
    # The reasons why an operator has deactivated devices, by device name.
    holds: Mapping[str, str] = MappingProxyType({})


def id_of(name: str) -> str:
    return name.partition("=")[2]


def index_in(ids: Iterable[str]) -> str:
    """Return the index on the host that one of a device's IDs tells, or ""."""
    return next((match[1] for match in map(_INDEX.fullmatch, ids) if match), "")


def is_uuid(device_id: str) -> bool:
    return device_id.startswith(("GPU-", "MIG-"))


class DevicePool:
    """Tracks which container holds each device."""

    def __init__(self, settings: DeviceSettings, total: Resources) -> None:
        self.kinds, self.enforced = settings.kinds, settings.enforced
        scalars = total.plain.scalars
        self.counts = {name: scalars.get(name, 0) // MILLI for name in self.kinds}
        self.inventory, self.measured = Inventory(), settings.measured
        # While logins are denied the GPUs, the ID of the group that lets tasks open them.
        self.gpu_group: int | None = None
        # By device name.
        self.conditions: defaultdict[str, Condition] = defaultdict(Condition)
        # When each GPU that is withheld after failed tasks returns.
        self.suspended: dict[str, float] = {}
        # The GPUs whose tests the shell has yet to start.
        self.suspects: list[Suspect] = []
        # When the GPUs were last read, or None if the last attempt failed.
        self.read_s: float | None = None
        # Each account's latest record of use outside the cluster, and the records to report next.
        self.outside: dict[str, OutsideUse] = {}
        self.unreported: list[OutsideUse] = []
        # The latest tasks whose GPUs worked, with their end times.
        self.successes: deque[tuple[Task, float]] = deque(maxlen=16)
        # The containers that hold devices, and the launches that wait for devices, by container id.
        self.holders: dict[str, Executor] = {}
        self.waiting: dict[str, ContainerSpec] = {}
        # The devices last reported to the master.
        self.reported: list[pb.AgentDevice] = []
        self._numbered = {
            name: [Device(name, f"{name}={index}", (str(index),)) for index in range(count)]
            for name, count in self.counts.items()
            if not self.kinds.get(name)
        }

    def known(self, resource: str) -> list[Device]:
        """Return all known devices of a resource, even if the agent offers fewer."""
        discovered = [each for each in self.inventory.devices if each.resource == resource]
        return self._numbered.get(resource, discovered)

    def slots(self, resource: str) -> list[tuple[Device, Executor | None]]:
        """Return a resource's devices, each with the executor that holds it, or None if free."""
        known, count = self.known(resource), self.counts[resource]
        # Match by ID rather than by name, so that a device assigned before CDI was enabled is still
        # recognized.
        by_id = {each: device for device in known for each in device.ids}
        held: dict[str, tuple[Device, Executor]] = {}
        for executor in self.holders.values():
            for name in executor.devices.get(resource, ()):
                device = by_id.get(id_of(name)) or Device(resource, name, problem=UNLISTED)
                held[device.name] = device, executor
        # The GPU of a gang member that has exited stays held while a peer can still open it.
        for executor in self.holders.values() if resource == "gpus" else ():
            for name in executor.peer_gpus:
                device = by_id.get(id_of(name)) or Device(resource, name, problem=UNLISTED)
                held.setdefault(device.name, (device, executor))
        spare = max(0, count - len(held))
        others = [each for each in known if each.name not in held][:spare]
        others += [Device(resource, f"{resource}=?", problem=UNLISTED)] * (spare - len(others))
        order = {each.name: index for index, each in enumerate(known)}
        found = [*held.values(), *((each, None) for each in others)]
        return sorted(found, key=lambda slot: order.get(slot[0].name, len(order)))

    def free(self, resource: str) -> list[Device]:
        """Return the assignable devices, with those on which tasks have failed last."""
        slots = self.slots(resource)
        free = [each for each, holder in slots if holder is None and not self.problem(each)[1]]
        return sorted(free, key=lambda each: len(self.conditions[each.name].failures))

    def problem(self, device: Device) -> tuple[str, str]:
        """Return the `cause` and the `problem` of a device's `AgentDevice`."""
        holds, condition = self.inventory.holds, self.conditions[device.name]
        for reason in (holds[each] for each in device.aliases if each in holds):
            return "operator", "deactivated by an operator" + f": {reason}" * bool(reason)
        if device.problem:
            return "", device.problem
        if error := condition.error or condition.xid:
            return "hardware", f"hardware error: {error}"
        if condition.reading.unready:
            return "driver", condition.reading.unready
        for process in condition.strangers[:1]:
            user = f" of {process.user}" * bool(process.user)
            return "outside", f"used outside the cluster by process {process.pid}{user}"
        return ("failures", text) if (text := condition.test or condition.suspension) else ("", "")
