"""Helpers for volume operations on an agent core with disk."""

from __future__ import annotations

from collections.abc import Sequence

from agent.core.state.volume_mounts import VolumeKey, VolumeStorage
from mesos_py.errors import Unavailable
from mesos_py.resources import Resources
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import FRAMEWORK, AgentWorld
from tests.kit.master.reserving import amount, by, reserve, volume

Event = agent_pb2.Event
ADS = by("ads", "alice")
DISK = amount(ADS, disk=100)


def agent_with_disk() -> pb.AgentInfo:
    return pb.AgentInfo(hostname="host", resources=amount(cpus=8, mem=1024, disk=500).to_proto())


class VolumeWorld(AgentWorld):
    """An agent with reserved disk. Tests must replace `agent_info` with `agent_with_disk`."""

    def __init__(self, directories: VolumeStorage) -> None:
        super().__init__(directories=directories)
        self._numbers = iter(range(1, 1000))
        self.apply(reserve(DISK))

    def apply(self, *infos: pb.Offer.Operation) -> list[pb.OperationStatus]:
        """Apply operations in one step and return the statuses sent to the master."""
        self.order(*infos)
        return [
            effect.call.update_operation.operation.latest_status
            for effect in self.collect()
            if hasattr(effect, "call") and effect.call.HasField("update_operation")
        ]

    def order(self, *infos: pb.Offer.Operation) -> None:
        """Deliver operations to the core without checkpointing them."""
        for info in infos:
            number = next(self._numbers)
            operation = pb.Operation(info=info, uuid=pb.UUID(value=number.to_bytes(16, "big")))
            operation.framework_id.value = FRAMEWORK
            payload = Event.ApplyOperation(operation=operation)
            event = Event(type=Event.APPLY_OPERATION, apply_operation=payload)
            self.core.on_master_event(event, self.clock.now())


def ads_volume(volume_id: str = "v1", disk_mb: float = 10):
    return volume(ADS, disk_mb, volume_id)


class RecordingStorage:
    """A VolumeStorage that only records its calls."""

    def __init__(self) -> None:
        self.done: list[str] = []
        self.full = False

    def create(self, volumes: Sequence[VolumeKey]) -> None:
        self._do("create", volumes)

    def destroy(self, volumes: Sequence[VolumeKey], generation: int) -> None:
        self._do("destroy", volumes)

    def _do(self, what: str, volumes: Sequence[VolumeKey]) -> None:
        if self.full:
            raise Unavailable("no space left")
        self.done += [f"{what} {each.role} {each.volume_id}" for each in volumes]


def using[H: (pb.TaskInfo, pb.ExecutorInfo)](holder: H, resources: Resources) -> H:
    """Add resources to a task or executor and return it."""
    holder.resources.extend(resources.to_proto())
    return holder
