"""Compare container start times on runc and `docker run`, and count pulls in a launch burst."""

from __future__ import annotations

import asyncio
import re
import shutil
import subprocess
import sys
import time
from collections import defaultdict
from pathlib import Path
from statistics import median
from typing import Final

import psutil

from bench.isolation import docker
from bench.jobs.common import wait
from bench.launch import TIMEOUT_S, Launch, Launcher
from bench.processes import BenchFailed, Processes, processes
from bench.report import Result, Row, step
from bench.stats import Spread
from mesos_py import FrameworkInfo, image_container
from mesos_py.scheduler.aio import SchedulerClient

MIN_SPEEDUP: Final = 5.0
_TITLE: Final = "Images without dockerd"
_AIM: Final = "a cached image starts 5 times faster than by `docker run`; 100 launches pull once"
TOOLS: Final = ("runc", "skopeo", "umoci", "tini-static", "docker-registry")
# The container's command. Without options, adjtimex only prints the time, with microsecond
# precision.
_CLOCK: Final = ["/bin/adjtimex"]
_STA_NANO: Final = 0x2000
_OURS: Final = "task"
_PEER: Final = "docker run --network host"
# The test image has two blobs: its configuration and one layer.
_BLOBS: Final = 2


def run(quick: bool) -> Result:
    missing = ", ".join(tool for tool in TOOLS if shutil.which(tool) is None)
    if reason := docker.skip_reason() or (missing and f"needs {missing}"):
        return Result("images", _TITLE, [], _AIM, "not measured", met=False, errors=[reason])

    from tests.kit.agent.dockerd import PrivateDockerd
    from tests.kit.registry import Registry, busybox_layer

    rounds, burst = (2, 5) if quick else (50, 100)
    with (
        processes() as running,
        Registry() as registry,
        PrivateDockerd(running.directory / "d") as dockerd,
    ):
        image = registry.push("busybox")
        dockerd.client.import_image_from_data(busybox_layer(), repository="peer")
        _, master = running.daemon("master")
        flags = ["--master", master, "--resources", "cpus:100;mem:12800", "--tasks-on-exit=end"]
        agent, _ = running.daemon("agent", *flags, "--image-providers", "docker")
        ours = [sys.executable, "-m", "mesos_py.cli", "run", "--master", master, "--image", image]
        peer = ["docker", "-H", f"unix://{dockerd.socket}", "run", "--rm", "--init"]
        _, burst_ms = _time([*ours, "--gang", "-n", str(burst), *_CLOCK])
        pulls = registry.blob_gets / _BLOBS
        commands = {
            "mesos-py run": [*ours, *_CLOCK],
            _PEER: [*peer, "--network", "host", "peer", *_CLOCK],
            "docker run": [*peer, "peer", *_CLOCK],
        }
        times = _alternate(master, running.directory / "agent", image, commands, rounds)
        runc_mb = _runc_mb(running, ours, agent.pid)
    rows = [
        Row(f"{stage}: {name}", Spread.of([each[column] for each in pairs]), "ms", "docker" in name)
        for column, stage in enumerate(("start", "start to finish"))
        for name, pairs in times.items()
    ]
    rows.append(Row(f"{burst} tasks, empty store", Spread.of([burst_ms]), "ms"))
    rows.append(Row("private memory of runc", Spread.of([runc_mb]), "MB"))
    starts = {name: median(start for start, _ in pairs) for name, pairs in times.items()}
    same, bridged = (starts[name] / starts[_OURS] for name in (_PEER, "docker run"))
    return Result(
        "images",
        _TITLE,
        rows,
        _AIM,
        f"{same:.1f} times faster on the same network, {bridged:.1f} than on Docker's default; "
        f"{burst} launches made {pulls:g} pull",
        met=same >= MIN_SPEEDUP and pulls == 1,
        parameters={"rounds": rounds, "burst": burst},
    )


@step
def _alternate(
    master: str, work_dir: Path, image: str, commands: dict[str, list[str]], rounds: int
) -> dict[str, list[tuple[float, float]]]:
    """Time a mesos-py task and each of `commands` in turn. The first round is a warm-up."""
    times = defaultdict(list)
    for number in range(rounds + 1):
        launch = asyncio.run(_launch(master, image, f"t{number}"))
        (stdout,) = work_dir.glob(f"agents/*/frameworks/*/executors/t{number}/runs/latest/stdout")
        times[_OURS].append((_start_ms(launch.accepted_s, stdout.read_text()), launch.finished))
        for name, argv in commands.items():
            times[name].append(_time(argv))
    return {name: pairs[1:] for name, pairs in times.items()}


async def _launch(master: str, image: str, task_id: str) -> Launch:
    async with (
        SchedulerClient(FrameworkInfo(name="bench-images"), master) as client,
        asyncio.timeout(TIMEOUT_S),
    ):
        return await Launcher(client, image_container(image), _CLOCK).launch(task_id)


def _time(argv: list[str]) -> tuple[float, float]:
    """Run `argv`, and return the milliseconds until its container started and until it exited."""
    began_s = time.time()
    done = subprocess.run(argv, check=False, capture_output=True, text=True, timeout=TIMEOUT_S)
    if done.returncode:
        raise BenchFailed(f"{' '.join(argv)}: {done.stderr}")
    return _start_ms(began_s, done.stdout), (time.time() - began_s) * 1e3


def _start_ms(began_s: float, output: str) -> float:
    status, seconds, fraction = (
        int(re.findall(rf"{name}: +(\d+)", output)[0]) for name in ("status", "tv_sec", "tv_usec")
    )
    return (seconds + fraction / (1e9 if status & _STA_NANO else 1e6) - began_s) * 1e3


def _runc_mb(running: Processes, command: list[str], agent: int) -> float:
    """Return the unique memory (USS) of one runc process in MB, while two containers run."""
    running.start("sleepers", [*command, "-n", "2", "echo awake; sleep 600"])
    wait("two containers", lambda: running.log_tail("sleepers").count("awake") == 2)
    runc = next(each for each in psutil.Process(agent).children(True) if each.name() == "runc")
    return float(runc.memory_full_info().uss) / 2**20
