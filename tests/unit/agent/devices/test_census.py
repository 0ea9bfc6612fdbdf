"""Counting the GPUs that a host has, and recognizing the operator's choice to offer fewer."""

import pytest

from agent.core.state.device_pool import NVIDIA, Device, DevicePool, DeviceSettings, Inventory
from agent.devices import census
from agent.devices.flags import DeviceFlags, parse_kinds
from mesos_py.config import flags as config
from mesos_py.host.gpu_readings import NvmlChild
from mesos_py.resources import Resources

GPU = {"vendor": "0x10de", "class": "0x030200", "driver": "nvidia"}
CONSOLE = GPU | {"class": "0x030000", "boot_vga": "1", "driver": "nouveau"}


@pytest.mark.parametrize(
    ("cards", "count"),
    [
        ([GPU, GPU | {"driver": None}], 2),
        ([CONSOLE], 1),
        ([CONSOLE, GPU], 1),
        ([CONSOLE | {"driver": "nvidia"}, GPU], 2),
        ([CONSOLE | {"vendor": "0x1a03"}], 0),
        ([GPU | {"class": "0x040300"}, GPU | {"class": "0x068000"}], 0),
        ([GPU | {"driver": "vfio-pci"}, GPU | {"physfn": ""}], 0),
    ],
)
def test_only_cards_that_the_host_could_compute_on_are_counted(tmp_path, cards, count):
    for number, card in enumerate(cards):
        (directory := tmp_path / f"0000:0{number}:00.0").mkdir()
        for name, value in card.items():
            if name != "driver":
                (directory / name).write_text(f"{value}\n")
            elif value:
                (directory / name).symlink_to(f"../../drivers/{value}")
    assert census.count_on_bus(tmp_path) == count


@pytest.fixture
def take(monkeypatch, tmp_path):
    async def read(self):
        sliced = [{"index": each, "is_sliced": True} for each in "12"]
        return {"gpus": [{"index": "0"}, *sliced, {"index": "2:0"}]}

    async def run(setting="", resources="", found=0):
        flags = config.load(
            DeviceFlags, "MESOS_PY_AGENT_", config_text=f"[agent]\n{setting}", file_uris=True
        )
        pool = DevicePool(
            DeviceSettings(parse_kinds(flags.devices or ())), Resources.parse("gpus:1")
        )
        pool.inventory = Inventory(tuple(Device("gpus", f"{NVIDIA}={n}") for n in range(found)))
        return await census.Census(flags, resources).take(pool)

    monkeypatch.setattr(NvmlChild, "read", read)
    monkeypatch.setattr(census, "PCI_DEVICES", tmp_path)
    return run


@pytest.mark.parametrize(
    ("setting", "resources", "is_chosen"),
    [
        ("", "", False),
        ('devices = "gpus=nvidia.com/gpu"', "cpus:4", False),
        ('devices = "rdma=example.com/rdma"', "", False),
        ('devices = ""', "", True),
        ("devices = []", "", True),
        ('devices = "gpus=amd.com/gpu"', "", True),
        ('devices = "gpus=nvidia.com/gpu"', "gpus:1", True),
        ("", "gpus:0", True),
    ],
)
async def test_empty_setting_or_count_is_a_choice_and_an_absent_setting_is_not(
    take, setting, resources, is_chosen
):
    assert (await take(setting, resources)).is_chosen == is_chosen


async def test_late_gpus_and_gpus_without_slices_are_counted(take):
    found = await take('devices = "gpus=nvidia.com/gpu"', found=2)
    assert (found.is_configured, found.in_driver) == (True, 3)
    assert (found.late, found.without_slices) == (1, 1)
