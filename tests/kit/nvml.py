"""A stub of NVIDIA's management library, whose answers a test sets. Needs gcc.

    nvml = StubNvml(tmp_path / "nvml", 2)
    # Start an agent with `nvml.env`, and with `--devices gpus` or the flags of `FakeDevices`.
    nvml.set(0, utilization=80, used_mb=2048, compute={pid: 2048})

`nvml_stub.c` has the other names. The UUIDs are those of `FakeDevices`.
"""

import subprocess
from pathlib import Path

from tests.kit.devices import CONTROL_MINOR

A100 = "NVIDIA A100-SXM4-80GB"
NO_PERMISSION, DRIVER_NOT_LOADED, GPU_IS_LOST, VERSION_MISMATCH, UNKNOWN = 4, 9, 15, 18, 999


class StubNvml:
    def __init__(self, directory, count, model=A100, total_mb=81920, options=()):
        self.directory = directory
        directory.mkdir(parents=True)
        self._build("nvml_stub.c", "libnvidia-ml.so.1", *options)
        self.env = {"LD_LIBRARY_PATH": str(directory), "NVML_STUB_DIR": str(directory)}
        self.set("all", count=count, driver="570.86.15")
        for gpu in range(count):
            self.set(gpu, uuid=f"GPU-{gpu:08x}-0000-4000-8000-000000000000", model=model, minor=gpu)
            self.set(gpu, utilization=0, total_mb=total_mb, used_mb=0, compute={}, graphics={})

    def _build(self, source, library, *options):
        paths = self.directory / library, Path(__file__).with_name(source)
        subprocess.run(["gcc", "-shared", "-fPIC", *options, "-o", *paths], check=True)

    def add_cuda(self, gpus):
        """Build a stub of libcuda.so.1 for the nodes of a `FakeDevices`, in the same directory."""
        self._build("cuda_stub.c", "libcuda.so.1", f'-DNODES="{gpus.directory}/node%d"')

    def install_on(self, lab, host):
        """Make this the driver of a host in a `Lab`. The stub must be in the host's /nvml.

        As NVIDIA's driver does, the host then creates /dev/nvidiaN at each boot, here from the
        nodes of a `FakeDevices` in its /gpus.
        """
        count = int((self.directory / "all.count").read_text())
        nodes = {str(n): n for n in range(count)} | {"ctl": CONTROL_MINOR, "-uvm": CONTROL_MINOR}
        lines = ["[Service]", "Environment=NVML_STUB_DIR=/nvml LD_LIBRARY_PATH=/nvml"]
        lines += (f"ExecStartPre=ln -sf /gpus/node{n} /dev/nvidia{k}" for k, n in nodes.items())
        lab.write(host, "etc/systemd/system/mesos-py-agent.service.d/stub.conf", "\n".join(lines))
        model = (self.directory / "0.model").read_text()
        lab.write(host, "local/bin/nvidia-smi", "#!/bin/sh\n" + f"echo {model}\n" * count, 0o755)

    def set(self, gpu, **values):
        """Change the values of a GPU, or of "all". None makes a value unsupported."""
        for name, value in values.items():
            path, partial = self.directory / f"{gpu}.{name}", self.directory / "partial"
            if value is None:
                path.unlink(missing_ok=True)
                continue
            pairs = value.items() if isinstance(value, dict) else [(value,)]
            partial.write_text(" ".join(str(each) for pair in pairs for each in pair))
            partial.replace(path)

    def slice(self, gpu, *profiles):
        """Divide a GPU into MIG slices, whose UUIDs are MIG-GPU-SLOT."""
        self.set(gpu, mig=1, utilization=None)
        for slot, profile in enumerate(profiles):
            names = {"uuid": f"MIG-{gpu}-{slot}", "model": f"{A100} MIG {profile}"}
            self.set(100 * (gpu + 1) + slot, **names, total_mb=10240, used_mb=12, compute={})
