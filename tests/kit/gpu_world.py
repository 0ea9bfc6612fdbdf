"""A job world whose agents assign and measure GPUs, in virtual time.

A command with `gpu=80` keeps its GPUs 80% busy, and any other command leaves them idle.
"""

import re
from dataclasses import replace

from agent.core.state.device_pool import DevicePool, DeviceSettings
from agent.core.state.gpu_state import Reading
from master.core.queue import work
from master.core.queue.gpus import GpuListing
from master.core.queue.listing import Listing
from master.jobs.size_bounds import size_bounds
from mesos_py.security.caller import UNRESTRICTED
from tests.kit.job_world.hosts import Host
from tests.kit.job_world.submissions import SubmissionWorld

INTERVAL_S = 10


def gpus_of(process):
    return [int(each) for each in process.env["CUDA_VISIBLE_DEVICES"].split(",") if each]


class GpuHost(Host):
    """A host with GPUs.

    Attributes:
        dead: The GPUs on which every program fails at once, without an error from the driver.
        overrides: Fields of `Reading`, by GPU.
    """

    def _boot(self):
        super()._boot()
        state = self._core.state
        state.devices = DevicePool(DeviceSettings({"gpus": ""}), state.total)
        self.dead, self.overrides, self.is_hung = set(), {}, False
        self._sample()

    def _input(self, method, *arguments):
        def settled(now):
            method(*arguments, now)
            self._core.settle_devices(now)

        super()._input(settled)

    def _start(self, process):
        self.broken = bool(self.dead.intersection(gpus_of(process)))
        super()._start(process)

    def _sample(self):
        busy = {
            gpu: int(match[1])
            for process in self._processes.values()
            for gpu in set(gpus_of(process)) - self.dead
            if (match := re.search(r"gpu=(\d+)", process.command))
        }
        readings = [
            Reading(str(n), utilization=busy.get(n, 0), memory_used=busy.get(n, 0) << 20)
            for n in range(0 if self.is_hung else self._core.state.devices.counts["gpus"])
        ]
        readings = [replace(each, **self.overrides.get(n, {})) for n, each in enumerate(readings)]
        self._input(self._core.on_gpu_readings, readings)
        self.cluster.after(INTERVAL_S, self._sample)


class GpuWorld(SubmissionWorld):
    def __init__(self, **options):
        super().__init__(0, **options)

    def add_gpu_host(self, gpus, resources="cpus:16;mem:65536", **attributes):
        name = f"h{len(self.hosts)}"
        resources += f";gpus:{gpus};ports:[31000-31099]"
        host = self.hosts[name] = GpuHost(self, name, resources, attributes)
        host.register()
        self.run_for(1)
        self.shell.core.state.size_bounds = size_bounds(self.core.cluster)
        return host

    def add_mixed_host(self, *models):
        """Add a host whose GPUs have these models."""
        host = self.add_gpu_host(len(models), gpu_model="+".join(sorted(set(models))))
        host.overrides = {n: {"model": each} for n, each in enumerate(models)}
        self.run_for(INTERVAL_S)
        return host

    def gpus(self, caller=UNRESTRICTED):
        """Return `Queue.gpus`."""
        c = self.core.cluster
        listing = GpuListing(c, Listing(c, caller, self.now()), work.launched(c, [], self.now()))
        return [gpu for agent in listing.agents for gpu in listing.of(agent)]

    def gpu_states(self):
        return [each.device.cause or each.state for each in self.gpus()]
