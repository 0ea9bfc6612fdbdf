"""The cpuset controller: exclusive cores for tasks labelled `mesos_py.whole_cores`.

Other containers share the remaining cores, in one common cgroup on v1 and in their own on v2.
"""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Mapping
from typing import Final

from agent.isolation.base import Container
from agent.isolation.cgroups.controller import Controller
from agent.isolation.cgroups.files import CgroupError, Group
from agent.isolation.cgroups.layout import SHARED, Hierarchy
from agent.isolation.cgroups.options import Options
from agent.isolation.cgroups.stat_parsing import cpu_list, cpu_text
from mesos_py.errors import InsufficientResources, InvalidValue
from mesos_py.model.whole_cores import WHOLE_CORES_LABEL, YES
from mesos_py.resources import Resources
from mesos_py.resources.vector import MILLI, milli_text
from mesos_py.telemetry import logs

log = logs.get("agent.isolation.cgroups")

LABEL: Final = WHOLE_CORES_LABEL
_NO: Final = frozenset({"false", "0", "no", ""})


def requested_cores(labels: Mapping[str, str], resources: Resources) -> int:
    """Return the number of exclusive cores that a task requests. Raises InvalidValue."""
    value = labels.get(LABEL, "").strip().lower()
    if value in _NO:
        return 0
    if value not in YES:
        raise InvalidValue(f"labels.{LABEL}", labels[LABEL], "must be true or false")
    milli = resources.scalars.get("cpus", 0)
    if not milli or milli % MILLI:
        text = f"whole cores need an integer number of cpus, not {milli_text(milli)}"
        raise InvalidValue(f"labels.{LABEL}", labels[LABEL], text)
    return milli // MILLI


class Cpuset(Controller):
    name = "cpuset"

    def __init__(self, hierarchy: Hierarchy, options: Options) -> None:
        super().__init__(hierarchy, options)
        self._lock = threading.Lock()
        # Exclusive cores by container, and (on v2) the containers that have none.
        self._exclusive: dict[str, frozenset[int]] = {}
        self._sharing: set[str] = set()
        if self.v1:
            self._set_up(hierarchy)
        self.all = cpu_list(
            hierarchy.agent.read("cpuset.cpus" if self.v1 else "cpuset.cpus.effective")
        )
        # Limit the cpusets to the agent's CPU affinity mask, because joining a cpuset can widen a
        # process's affinity.
        allowed = self.all & options.affinity or self.all
        self._is_masked, self.all = allowed != self.all, allowed
        if self.v1:
            self._update_shared()

    def _set_up(self, hierarchy: Hierarchy) -> None:
        """Initialize the v1 cpusets, which accept no processes until they have CPUs and memory."""
        above = hierarchy.top
        for group in (*hierarchy.chain, hierarchy.agent.child(SHARED)):
            group.make()
            for name in ("cpuset.cpus", "cpuset.mems"):
                if not group.read(name).strip():
                    group.write(name, above.read(name).strip())
            above = group

    def group(self, container_id: str) -> Group:
        if self.v1 and container_id not in self._exclusive:
            return self.hierarchy.agent.child(SHARED)
        return super().group(container_id)

    def prepare(self, container: Container) -> Group:
        container_id = container.container_id
        count = requested_cores(container.labels, container.resources)
        with self._lock:
            if not count:
                return self._join(container_id)
            free = sorted(self.all.difference(*self._exclusive.values()))
            if count >= len(free):
                raise InsufficientResources(
                    f"labels.{LABEL}: {count} whole cores requested, {len(free) - 1} available "
                    "(one is always shared)",
                    wanted=count,
                    available=len(free) - 1,
                )
            # Take the highest cores, because the kernel tends to use the first.
            self._exclusive[container_id] = frozenset(free[-count:])
            self._sharing.discard(container_id)
            self._update_shared()
            group = self.group(container_id)
            group.make()
            if self.v1:
                group.write("cpuset.mems", self.hierarchy.agent.read("cpuset.mems").strip())
            group.write("cpuset.cpus", cpu_text(self._exclusive[container_id]))
            return group

    def recover(self, container_id: str, resources: Resources) -> None:
        """Recover a container's exclusive cores from its `cpuset.cpus`."""
        text = super().group(container_id).read_or_none("cpuset.cpus")
        with self._lock:
            cpus = cpu_list(text)
            milli = resources.scalars.get("cpus", 0)
            if cpus and cpus != self.all and len(cpus) * MILLI == milli:
                self._exclusive[container_id] = cpus
                if self.v1:
                    self._update_shared()
            elif not self.v1:
                self._sharing.add(container_id)

    def forget(self, container_id: str) -> None:
        with self._lock:
            self._sharing.discard(container_id)
            if self._exclusive.pop(container_id, None) is not None:
                self._update_shared()

    def _join(self, container_id: str) -> Group:
        group = self.group(container_id)
        if not self.v1:
            group.make()
            self._sharing.add(container_id)
            if self._exclusive or self._is_masked:
                group.write("cpuset.cpus", self._shared_cpus())
        return group

    def _shared_cpus(self) -> str:
        return cpu_text(self.all.difference(*self._exclusive.values()) or self.all)

    def _update_shared(self) -> None:
        """Restrict the containers without exclusive cores to the remaining cores."""
        rest = self._shared_cpus()
        if self.v1:
            self.hierarchy.agent.child(SHARED).write("cpuset.cpus", rest)
            return
        for container_id in self._sharing:
            # The container may be exiting.
            with contextlib.suppress(CgroupError):
                super().group(container_id).write("cpuset.cpus", rest)
