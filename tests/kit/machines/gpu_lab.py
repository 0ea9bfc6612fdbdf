"""A lab whose servers have two stub GPUs each, Python, JupyterLab and shared home directories.

The laptop shares no files with the servers. It reaches only their SSH ports, and port 5060 of the
first server. To try such a lab by hand, as described in `lab.py`, run:

    python -m tests.kit.machines.gpu_lab DIRECTORY ARCHIVE gpu1 gpu2 gpu3
"""

import json
import sys

from tests.kit.devices import FakeDevices
from tests.kit.lab import JUPYTER
from tests.kit.machines import lab
from tests.kit.nvml import StubNvml

NEEDS = (*lab.NEEDS, "gcc", "nft", "rsync", "curl")
GPUS = 2
TOOLS = (JUPYTER, JUPYTER.with_name("tensorboard"))
_FIREWALL = """table ip lab {{ chain out {{
    type filter hook output priority 0; policy drop
    oif lo accept; tcp dport 22 accept; ip daddr {master} tcp dport 5060 accept
}}; }}
"""


class GpuLab(lab.Lab):
    """`nvml` has each server's driver, and `probe` is a command for `parse_probe`."""

    def __init__(self, directory, archive, *servers):
        super().__init__(directory, archive, *servers)
        self.homes, self.nvml = directory / "homes", {}
        self.homes.mkdir(parents=True)
        for name in servers:
            self.mounts[name] = {"home": self.homes} | {e.name: e for e in TOOLS if e.exists()}

    def __enter__(self):
        super().__enter__()
        with self._cleanup:
            for name in self._servers:
                self._equip(name)
            rules = _FIREWALL.format(master=self._addresses[self._servers[0]])
            self["laptop"].sh("nft -f -", input=rules)
            self._cleanup = self._cleanup.pop_all()
        return self

    def _equip(self, name):
        root = self[name].root
        gpus, self.nvml[name] = FakeDevices(root / "gpus", GPUS), StubNvml(root / "nvml", GPUS)
        self.probe = gpus.probe.replace(str(root), "")
        self.nvml[name].install_on(self, name)
        # Only the first server has NVIDIA's Container Toolkit.
        if name == self._servers[0]:
            self.write(name, "etc/cdi/nvidia.json", json.dumps(gpus.spec()).replace(str(root), ""))
        for program, script in {
            "jupyter": 'shift; exec /jupyter/bin/python -m jupyterlab "$@" '
            "--LabApp.news_url=None --LabApp.extension_manager=readonly",
            "tensorboard": 'exec /tensorboard/bin/python -m tensorboard.main "$@"',
        }.items():
            self.write(name, f"local/bin/{program}", f"#!/bin/sh\n{script}\n", 0o755)
        self[name].sh("umount $(realpath /usr/bin/python3)")


if __name__ == "__main__":
    lab.serve(GpuLab, *sys.argv[1:])
