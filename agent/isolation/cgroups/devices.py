"""The devices controller, which keeps a container from opening devices that it does not hold."""

from __future__ import annotations

import os

from agent.isolation.base import Container
from agent.isolation.cgroups import device_filter
from agent.isolation.cgroups.controller import Controller
from agent.isolation.cgroups.files import CgroupError, Group
from agent.isolation.cgroups.layout import Hierarchy
from agent.isolation.cgroups.options import Options
from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources


class Devices(Controller):
    name = "devices"

    def __init__(self, hierarchy: Hierarchy, options: Options) -> None:
        super().__init__(hierarchy, options)
        if not self.v1:
            try:
                os.close(device_filter.load(()))
            except OSError as error:
                reason = f"--devices needs root and BPF device filters: {error.strerror}"
                raise InvalidValue("isolation", "cgroups", reason) from None

    def prepare(self, container: Container) -> Group:
        group = super().prepare(container)
        if self.v1:
            for kind, major, minor in container.denied_devices:
                # Deny reads and writes, but not mknod. Container runtimes allow mknod for all
                # devices in their child cgroups, and would fail if this cgroup denied it. A task
                # can therefore create the device node, but cannot open it.
                group.write("devices.deny", f"{kind} {major}:{minor} rw")
        elif container.denied_devices:
            try:
                device_filter.attach(group.path, container.denied_devices)
            except OSError as error:
                raise CgroupError("filter the devices of", group.path, error.errno or 0) from None
        return group

    def recover(self, container_id: str, resources: Resources) -> None:
        # Create the cgroup if the container started before --devices was set. The container's
        # command checks must be able to join it.
        self.group(container_id).make()
