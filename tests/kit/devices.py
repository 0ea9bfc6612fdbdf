"""Fake GPUs: character nodes without a driver, and a CDI file that describes them. Needs root.

Opening a node fails with ENXIO if access is allowed, and with EPERM if a cgroup denies it.

    gpus = FakeDevices(tmp_path / "gpus", 2)
    # Start an agent with `*gpus.flags`, and run `gpus.probe` in a task.
    assert parse_probe(stdout).usable == (0,)
"""

from __future__ import annotations

import json
import os
import re
import stat
from pathlib import Path
from typing import Any, NamedTuple

CONTROL_MINOR = 255


def unused_major() -> int:
    """Return a major number that is reserved for local use and has no driver."""
    used = set(re.findall(r"^ *(\d+) ", Path("/proc/devices").read_text(), re.MULTILINE))
    return next(major for major in (*range(120, 128), *range(60, 64)) if str(major) not in used)


class FakeDevices:
    """Devices named as by `nvidia-ctk cdi generate`: by index, by UUID and together as `all`.

    In an image, device N is /dev/fake-RESOURCEN, and /opt/fake-RESOURCE/libfake.so is mounted.
    """

    def __init__(
        self, directory: Path, count: int, resource: str = "gpus", kind: str = "nvidia.com/gpu"
    ) -> None:
        self.directory, self.count, self.resource, self.kind = directory, count, resource, kind
        self.major = unused_major()
        self.spec_dir = directory / "cdi"
        self.spec_dir.mkdir(parents=True)
        self.spec_file = self.spec_dir / f"{resource}.json"
        self.library = directory / "libfake.so"
        self.library.write_text("fake driver\n")
        self.uuids = [f"GPU-{index:08x}-0000-4000-8000-000000000000" for index in range(count)]
        # The names that listings show.
        self.names = [f"{kind}={uuid}" for uuid in self.uuids]
        self.flags = ("--devices", f"{resource}={kind}", "--cdi-spec-dirs", str(self.spec_dir))
        for minor in (*range(count), CONTROL_MINOR):
            self.plug(minor)
        self.write(self.spec())

    def node(self, index: int) -> Path:
        return self.directory / f"node{index}"

    def plug(self, index: int) -> None:
        os.mknod(self.node(index), stat.S_IFCHR, os.makedev(self.major, index))
        self.node(index).chmod(0o666)

    def unplug(self, index: int) -> None:
        self.node(index).unlink()

    def spec(self) -> dict[str, Any]:
        """Return a new copy of the CDI document, which a test may change and `write`."""

        def nodes(*indices: int) -> dict[str, Any]:
            return {
                "deviceNodes": [
                    {"path": f"/dev/fake-{self.resource}{each}", "hostPath": str(self.node(each))}
                    for each in indices
                ]
            }

        devices = [
            {"name": name, "containerEdits": nodes(index)}
            for index, uuid in enumerate(self.uuids)
            for name in (str(index), uuid)
        ]
        library = {
            "hostPath": str(self.library),
            "containerPath": f"/opt/fake-{self.resource}/libfake.so",
            "options": ["ro", "nosuid", "nodev", "bind"],
        }
        return {
            "cdiVersion": "0.5.0",
            "kind": self.kind,
            "devices": [*devices, {"name": "all", "containerEdits": nodes(*range(self.count))}],
            "containerEdits": {
                **nodes(CONTROL_MINOR),
                "env": ["NVIDIA_VISIBLE_DEVICES=void", "FAKE_DRIVER=1"],
                "mounts": [library],
            },
        }

    def write(self, spec: dict[str, Any]) -> None:
        partial = self.spec_file.with_suffix(".tmp")
        partial.write_text(json.dumps(spec))
        partial.replace(self.spec_file)

    @property
    def probe(self) -> str:
        """A shell command, for the host or a busybox image, whose output `parse_probe` reads."""
        indices = " ".join(map(str, range(self.count)))
        return (
            f"usable=; for i in {indices}; do "
            f'case "$(cat /dev/fake-{self.resource}$i {self.directory}/node$i 2>&1)" in '
            '*"No such device"*) usable="$usable $i";; esac; done; '
            'echo "usable=[$usable] cuda=[${CUDA_VISIBLE_DEVICES-unset}]'
            ' nvidia=[${NVIDIA_VISIBLE_DEVICES-unset}] names=[$MESOS_PY_DEVICES]"'
        )


class Probe(NamedTuple):
    """The devices that a task could open, and its device variables."""

    usable: tuple[int, ...]
    cuda: str
    nvidia: str
    names: str


def parse_probes(output: str) -> list[Probe]:
    found = re.findall(
        r"usable=\[([\d ]*)\] cuda=\[(.*?)\] nvidia=\[(.*?)\] names=\[(.*?)\]", output
    )
    return [Probe(tuple(map(int, usable.split())), *rest) for usable, *rest in found]


def parse_probe(output: str) -> Probe:
    found = parse_probes(output)
    assert len(found) == 1, output
    return found[0]
