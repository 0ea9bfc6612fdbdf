"""The agent's GPUs when the driver and the CDI files disagree. Links to /dev/null act as nodes."""

import json

import pytest

from agent.devices import driver
from agent.devices.flags import DeviceFlags
from agent.devices.manager import DeviceManager
from mesos_py.errors import HostNotReady, InvalidValue
from mesos_py.resources import Resources
from tests.kit import nvml as stub

pytestmark = pytest.mark.needs("gcc")
UUIDS = [f"GPU-{n:08x}-0000-4000-8000-000000000000" for n in range(3)]
TIMEOUT_S = 60


class Host:
    """A host with two GPUs, whose /dev is `directory`."""

    def __init__(self, directory):
        self.directory, self.nvml = directory, stub.StubNvml(directory / "nvml", 2)
        for name, target in {"0": "null", "1": "zero", "ctl": "full"}.items():
            (directory / f"nvidia{name}").symlink_to(f"/dev/{target}")

    def node(self, name):
        return {"path": f"/dev/nvidia{name}", "hostPath": f"{self.directory}/nvidia{name}"}

    def spec(self, minors, *more_nodes, **shared):
        devices = [
            {"name": name, "containerEdits": {"deviceNodes": [*more_nodes, self.node(minor)]}}
            for name, minor in minors.items()
        ]
        spec = {"cdiVersion": "0.5.0", "kind": "nvidia.com/gpu", "devices": devices}
        return json.dumps(spec | {"containerEdits": shared})

    def write_cdi(self, *arguments, folder="etc", **shared):
        (self.directory / folder).mkdir(exist_ok=True)
        (self.directory / folder / "nvidia.json").write_text(self.spec(*arguments, **shared))

    async def start(self, *excluded):
        flags = DeviceFlags(
            devices=("gpus=nvidia.com/gpu",),
            exclude_gpus=excluded,
            cdi_spec_dirs=(f"{self.directory}/etc", f"{self.directory}/run"),
        )
        manager = DeviceManager(flags, enforced=True)
        await manager.open(self.directory, TIMEOUT_S)
        await manager.monitor.child.close()
        manager.check(Resources.of(**manager.detect(list)))
        return manager


@pytest.fixture
def host(tmp_path, monkeypatch):
    made = Host(tmp_path)
    for name, value in made.nvml.env.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr(driver, "_STEM", f"{tmp_path}/nvidia")
    monkeypatch.setattr(driver, "_CONTROL_NODES", (f"{tmp_path}/nvidiactl",))
    return made


def minors(manager):
    """Return the number in the path of each usable GPU's node, by UUID."""
    usable = (each for each in manager.scan().devices if not each.problem)
    return {
        next(name for name in each.ids if name in UUIDS): int(each.own.nodes[-1].host_path[-1])
        for each in usable
    }


async def test_host_without_the_toolkit_isolates_its_gpus_but_runs_no_image_on_them(host):
    manager = await host.start()
    devices, denied, _ = manager.scan()
    assert minors(manager) == {UUIDS[0]: 0, UUIDS[1]: 1}
    assert denied == {("c", 1, 3), ("c", 1, 5)}
    assert all("Container Toolkit" in each.image_problem for each in devices)


@pytest.mark.parametrize("names", [UUIDS, ["0", "1", "2"], ["gpu0", "gpu1", "gpu2"]])
async def test_gpus_get_their_present_nodes_after_the_first_card_has_gone(host, names):
    host.write_cdi({name: minor for minor, name in enumerate(names)})
    for index in (0, 1):
        host.nvml.set(index, uuid=UUIDS[index + 1])
    manager = await host.start()
    assert minors(manager) == {UUIDS[1]: 0, UUIDS[2]: 1}
    assert [each.image_problem for each in manager.scan().devices] == ["", ""]


async def test_deactivation_follows_its_gpu_when_the_gpus_swap_places(host):
    host.write_cdi({"0": 0, "1": 1})
    manager = await host.start()
    manager.scan()
    manager.hold("nvidia.com/gpu=0", "the fan rattles")
    for index in (0, 1):
        host.nvml.set(index, uuid=UUIDS[1 - index])
    devices, _, holds = (await host.start()).scan()
    assert [not holds.keys().isdisjoint(each.aliases) for each in devices] == [False, True]


async def test_gpu_is_usable_without_its_graphics_nodes(host):
    absent = {"path": "/dev/dri/card1", "hostPath": f"{host.directory}/card1"}
    host.write_cdi({UUIDS[0]: 0, UUIDS[1]: 1}, absent)
    assert minors(await host.start()) == {UUIDS[0]: 0, UUIDS[1]: 1}


async def test_agent_generates_a_cdi_file_for_images_after_a_driver_upgrade(host, monkeypatch):
    def mounts(version):
        library = f"{host.directory}/libcuda.so.{version}"
        return [{"hostPath": library, "containerPath": f"/usr/lib/libcuda.so.{version}"}]

    gpus = {UUIDS[0]: 0, UUIDS[1]: 1}
    host.write_cdi(gpus, mounts=mounts("550.1"))
    (host.directory / "libcuda.so.570.1").touch()
    manager = await host.start()
    assert minors(manager) == gpus
    assert "out of date" in manager.scan().devices[0].image_problem

    tool, spec = host.directory / "nvidia-ctk", host.spec(gpus, mounts=mounts("570.1"))
    tool.write_text(f"#!/bin/sh\nf=${{4#--output=}}; mkdir -p ${{f%/*}}; echo '{spec}' >$f\n")
    tool.chmod(0o755)
    monkeypatch.setenv("PATH", str(host.directory), prepend=":")
    assert not minors(manager)
    await manager._repair()
    assert minors(manager) == gpus
    for each in (*manager.scan().devices, *(await host.start()).scan().devices):
        assert (each.image_problem, each.shared.mounts[0].host_path[-5:]) == ("", "570.1")


@pytest.mark.parametrize(
    ("error", "text"), [(stub.DRIVER_NOT_LOADED, "not loaded"), (stub.VERSION_MISMATCH, "reboot")]
)
@pytest.mark.parametrize("has_cdi", [False, True])
async def test_gpus_wait_for_a_late_driver_and_stay_denied_meanwhile(host, error, text, has_cdi):
    if has_cdi:
        host.write_cdi({UUIDS[0]: 0, UUIDS[2]: 1})  # The second card has been replaced since.
    await host.start()
    host.nvml.set("all", error=error)
    manager = await host.start()
    devices, denied, _ = manager.scan()
    assert [text in each.problem for each in devices] == [True, True]
    assert ("c", 195, 7) in denied
    host.nvml.set("all", error=None)
    await manager.monitor.child._process.wait()
    await manager.monitor.update()
    await manager.monitor.child.close()
    assert minors(manager) == {UUIDS[0]: 0, UUIDS[1]: 1}
    assert len(manager.scan().devices) == 2


async def test_first_start_without_a_loaded_driver_names_that_cause(host):
    host.nvml.set("all", error=stub.DRIVER_NOT_LOADED)
    with pytest.raises(HostNotReady, match="driver is not loaded"):
        await host.start()


@pytest.mark.parametrize("item", [UUIDS[0], "t400", "NVIDIA T400"])
async def test_excluded_gpu_is_denied_whatever_the_cdi_files_list(host, item):
    host.nvml.set(0, model="NVIDIA T400 4GB")
    host.write_cdi({UUIDS[1]: 1})
    host.write_cdi({UUIDS[0]: 0, UUIDS[1]: 1}, folder="run")
    manager = await host.start(item)
    assert minors(manager) == {UUIDS[1]: 1}
    assert ("c", 1, 3) in manager.scan().numbers
    assert manager.model(Resources.of(gpus=1)) == "a100-sxm4-80gb"


async def test_exclusion_is_refused_if_mistyped_but_not_if_its_gpu_has_gone(host):
    with pytest.raises(InvalidValue, match=f"matches none of the GPUs: {UUIDS[0]}"):
        await host.start("t400")
    await host.start(UUIDS[1])
    host.nvml.set("all", count=1)
    for _ in range(2):
        assert minors(await host.start(UUIDS[1])) == {UUIDS[0]: 0}
