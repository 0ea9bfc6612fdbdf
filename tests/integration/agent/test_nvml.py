"""nvidia-ml-py in the agent's child process, against a stub of NVIDIA's library."""

import asyncio
import json
import os
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from agent.core.recovery import Record
from agent.core.state.device_pool import DevicePool
from agent.core.state.gpu_state import Suspect
from agent.core.state.journal import Kind
from agent.devices import memo, migrate, nvidia, suspects
from agent.devices.flags import DeviceFlags
from agent.devices.manager import DeviceManager
from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources
from tests.kit import nvml as stub

pytestmark = pytest.mark.needs("gcc")
TIMEOUT_S = 60


@pytest.fixture
def nvml(tmp_path, monkeypatch, request):
    made = stub.StubNvml(tmp_path / "nvml", 2, options=getattr(request, "param", ()))
    for name, value in made.env.items():
        monkeypatch.setenv(name, value)
    return made


@pytest.fixture
async def monitor(nvml):
    made = nvidia.GpuMonitor(0.1, TIMEOUT_S)
    yield made
    await made.child.close()


async def read_until(monitor, condition=bool):
    for _ in range(600):
        await monitor.update()
        if condition(monitor.readings):
            return monitor.readings
    raise AssertionError(monitor.readings)


@pytest.mark.parametrize("nvml", [(), ("-DOLD_DRIVER",)], indirect=True)
async def test_reading_has_the_model_use_memory_and_computing_processes(nvml, monitor):
    nvml.set(0, utilization=83, used_mb=900, compute={os.getpid(): 800, 1: 90}, graphics={1: 90})
    nvml.set(1, decoder=7, used_mb=None)
    first, second = await read_until(monitor)
    assert (first.model, first.utilization, first.memory_used) == (stub.A100, 83, 900 << 20)
    assert [(p.pid, os.getppid() in p.lineage) for p in first.processes] == [(os.getpid(), True)]
    assert (second.utilization, second.memory_used, second.error) == (7, None, "")


async def test_reading_has_every_process_of_a_crowded_gpu(nvml, monitor):
    # These IDs are above the kernel's limit, so they name no process of this machine.
    pids = [*range(5_000_000, 5_000_200), os.getpid()]
    nvml.set(0, compute=dict.fromkeys(pids, 9))
    first, _ = await read_until(monitor)
    assert [each.pid for each in first.processes] == pids


async def test_reading_has_the_memory_and_the_highest_load_of_each_process(nvml, monitor):
    own = os.getpid()
    nvml.set(0, compute={own: 800, 1: 0}, loads=f"{own} 60 1 0 {own} 20")
    nvml.set(1, compute={own: 800}, loads="")
    first, second = await read_until(monitor)
    assert [each.memory_bytes for each in first.processes] == [800 << 20, None]
    assert int(first.processes[0].start) >= int(first.processes[1].start)
    assert (first.loads, second.loads) == (((own, 60),), ())


@pytest.mark.parametrize(
    ("values", "error"),
    [
        ({"error": stub.GPU_IS_LOST}, "it has fallen off the bus"),
        ({"error": stub.UNKNOWN}, "the driver cannot reach it"),
        ({"error": stub.NO_PERMISSION}, ""),
        ({"recovery": 2}, "its host needs a reboot"),
        ({"recovery": 6}, "it needs a reset"),
        ({"recovery": 7}, "its host needs a reboot"),
        ({"retiring": 1}, "it needs a reboot to retire faulty memory"),
        ({"remap_failed": 1}, "it could not remap faulty memory"),
        ({"remap_failed": 0, "recovery": 0, "retiring": 0}, ""),
    ],
)
async def test_error_of_one_gpu_leaves_the_other_measured(nvml, monitor, values, error):
    nvml.set(0, **values)
    first, second = await read_until(monitor)
    assert (first.error, second.error, second.utilization) == (error, "", 0)


async def test_desktop_daemon_is_no_user_of_a_gpu_but_a_client_of_mps_is(nvml, monitor, tmp_path):
    (program := tmp_path / "gnome-remote-desktop-daemon").symlink_to(shutil.which("cat"))
    daemon = await asyncio.create_subprocess_exec(program, stdin=asyncio.subprocess.PIPE)
    nvml.set(0, compute={daemon.pid: 157})
    nvml.set(1, mps={os.getpid(): 300})
    readings = await read_until(monitor)
    await daemon.communicate(b"")
    assert [[p.pid for p in each.processes] for each in readings] == [[], [os.getpid()]]


async def test_gpu_with_unified_memory_reports_what_its_processes_use(nvml, monitor):
    nvml.set(0, total_mb=None, compute={os.getpid(): 700, os.getppid(): 300})
    first, _ = await read_until(monitor)
    assert (first.memory_total, first.memory_used) == (None, 1000 << 20)


@pytest.mark.parametrize(
    ("values", "text"),
    [({"cuda": 802}, "Fabric Manager"), ({"cuda": 803}, "reboot"), ({"cuda": 804}, "reboot")],
)
async def test_gpus_are_unready_until_cuda_can_start(nvml, monitor, tmp_path, values, text):
    nvml.add_cuda(SimpleNamespace(directory=tmp_path))
    nvml.set("all", **values)
    await monitor.update()
    assert all(each.unready for each in monitor.readings)
    await read_until(monitor, lambda found: all(text in each.unready for each in found))
    nvml.set("all", cuda=None)
    await read_until(monitor, lambda found: [each.unready for each in found] == ["", ""])


async def test_gpu_is_unready_while_its_fabric_is_pending_on_a_host_without_cuda(nvml, monitor):
    (nvml.directory / "libcuda.so.1").write_text("not a library")
    nvml.set(0, fabric=2)
    nvml.set(1, fabric=3)
    first, _ = await read_until(monitor, lambda found: not found[1].unready)
    assert "Fabric Manager" in first.unready


async def test_only_xids_that_programs_cannot_cause_are_errors(nvml, monitor):
    nvml.set(0, xid=31)
    nvml.set(1, xid=48)
    readings = await read_until(monitor, lambda found: any(each.xid for each in found))
    assert [each.xid for each in readings] == ["", "Xid 48 (double-bit ECC error)"]


@pytest.mark.parametrize("fault", ["hang", "crash", "error"])
async def test_use_is_unknown_while_the_driver_fails_and_returns_afterwards(nvml, monitor, fault):
    nvml.set("all", **{fault: stub.DRIVER_NOT_LOADED})
    monitor.child._timeout_s = 1
    await monitor.update()
    assert not monitor.readings
    nvml.set("all", **{fault: None})
    monitor.child._timeout_s = TIMEOUT_S
    await monitor.child._process.wait()
    assert len(await read_until(monitor)) == 2


async def test_agents_test_reports_a_cuda_error_but_not_an_absent_library(nvml, tmp_path):
    suspect = Suspect("gpu", ["/dev/null"], [], "GPU-0")
    (nvml.directory / "libcuda.so.1").write_text("not a library")
    assert await suspects._run(suspect, TIMEOUT_S, None) == ""
    nvml.add_cuda(SimpleNamespace(directory=tmp_path))
    assert await suspects._run(suspect, TIMEOUT_S, None) == "cuInit returned CUDA error 100"


async def opened(directory, **common):
    """Return a manager for GPU 0 and two slices of GPU 1."""
    devices = [{"name": n, "containerEdits": {"env": ["A=1"]}} for n in ("0", "1:0", "1:1")]
    spec = {"cdiVersion": "0.5.0", "kind": "nvidia.com/gpu", "devices": devices}
    (directory / "cdi").mkdir(exist_ok=True)
    (directory / "cdi/a.json").write_text(json.dumps(spec | {"containerEdits": common}))
    flags = DeviceFlags(devices=("gpus=nvidia.com/gpu",), cdi_spec_dirs=(str(directory / "cdi"),))
    manager = DeviceManager(flags, enforced=True)
    await manager.open(directory, TIMEOUT_S)
    await manager.monitor.child.close()
    return manager


async def test_slices_and_models_stay_known_when_the_driver_fails_at_a_restart(nvml, tmp_path):
    nvml.slice(1, "1g.10gb", "3g.40gb")
    for error in (None, stub.DRIVER_NOT_LOADED):
        nvml.set("all", error=error)
        manager = await opened(tmp_path)
        assert manager.detect(list) == {"gpus": 1, "mig_1g_10gb": 1, "mig_3g_40gb": 1}
        assert manager.model(Resources.of(gpus=1)) == "a100-sxm4-80gb"


async def test_slices_count_as_gpus_only_if_declared_so_or_under_older_tasks(nvml, tmp_path):
    nvml.set("all", error=stub.DRIVER_NOT_LOADED)
    running = [Record(Kind.CONTAINER, ("c",), b"")]
    assert (await opened(tmp_path)).detect(lambda: running) == {"gpus": 3}
    assert (await opened(tmp_path)).detect(list, declared_gpus=3) == {"gpus": 3}
    assert (await opened(tmp_path)).detect(list) == {"gpus": 1, "mig_slices": 2}


async def test_missing_uvm_node_is_created_with_nvidia_modprobe(nvml, tmp_path, monkeypatch):
    tool, node = tmp_path / "nvidia-modprobe", tmp_path / "nvidia-uvm"
    tool.write_text(f'#!/bin/sh\n[ "$*" = "-u -c=0" ] && ln -s /dev/null {node}\n')
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    for mode, is_missing in ((0o644, True), (0o755, False)):
        tool.chmod(mode)
        manager = await opened(tmp_path, deviceNodes=[{"path": str(node)}])
        assert bool(manager.scan().devices[0].problem) == is_missing


async def test_xid_error_outlasts_the_agent_until_a_reboot_or_reactivation(nvml, tmp_path):
    async def restarted(boot_id):
        manager = await opened(tmp_path)
        manager.restore_xids(pool := DevicePool(manager.settings, Resources.of(gpus=1)), boot_id)
        return manager, pool, pool.conditions["nvidia.com/gpu=0"]

    manager, pool, condition = await restarted("first")
    condition.xid = "Xid 48"
    manager.store_xids(pool, "first")
    assert [(await restarted(each))[2].xid for each in ("first", "second")] == ["Xid 48", ""]
    manager.hold("nvidia.com/gpu=0", None)
    assert not (await restarted("first"))[2].xid


def test_devices_file_of_format_1_is_backed_up_and_migrated_whole(tmp_path):
    fixture = Path(__file__).parents[2] / "fixtures/devices-format-1.json"
    shutil.copy(fixture, tmp_path / memo.NAME)
    for _ in range(2):
        migrate.migrate(tmp_path)
    assert (tmp_path / migrate.BACKUP).read_bytes() == fixture.read_bytes()
    assert json.loads((tmp_path / memo.NAME).read_text())["format"] == 2
    gpu, part = "nvidia.com/gpu=0", "nvidia.com/gpu=1:0"
    assert memo.read(tmp_path) == memo.Memo(
        {gpu: "the fan rattles"}, {gpu: "Tesla T4"}, {part: "mig_1g_5gb"}
    )


@pytest.mark.parametrize("text", ["", "[]", '{"holds": 1}', '{"format": 3}'])
def test_damaged_or_newer_devices_file_is_refused_by_name(tmp_path, text):
    (tmp_path / memo.NAME).write_text(text)
    with pytest.raises(InvalidValue, match=memo.NAME):
        memo.read(tmp_path)
