"""Start time of a container that runs `true`, for each container type."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from bench.isolation import docker, network
from bench.isolation.launches import STAGES, measure_launches
from bench.launch import ARGV
from bench.processes import BenchFailed, processes
from bench.report import Row, step
from bench.stats import Spread, percentile

ISOLATIONS: Final = {"process": "posix", "cgroup": "cgroups"}
NETWORK: Final = "cgroup and network"
DOCKER: Final = "docker"


@dataclass
class StartTimes:
    """Start times in milliseconds, by container type and run."""

    samples: dict[str, list[list[float]]] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)


@step
def measure(root: str, runs: int, launches: int) -> StartTimes:
    results = StartTimes()
    for name, isolation in ISOLATIONS.items():
        for part, values in measure_launches(root, isolation, runs, launches).items():
            results.samples[f"{name}: {part}"] = values
    if (reason := network.skip_reason()) is not None:
        results.notes.append(f"network isolation not measured: {reason}")
    else:
        for part, values in network.measure(root, runs, launches).items():
            results.samples[f"{NETWORK}: {part}"] = values
    _measure_baseline(results, "fork, exec, wait", _fork_and_exec, runs, launches)
    few = max(2, launches // 10)
    with processes() as running:
        bundle = running.directory / "bundle"
        if shutil.which("runc") is None:
            results.notes.append("runc is not installed: not measured")
        else:
            _bundle(bundle, root)
            _measure_baseline(results, "runc run, until exit", lambda: _runc(bundle), runs, few)
    if (reason := docker.skip_reason()) is not None:
        results.notes.append(f"Docker not measured: {reason}")
    else:
        ours, results.samples[docker.BASELINE] = docker.measure(root, runs, few)
        for part, values in ours.items():
            results.samples[f"{DOCKER}: {part}"] = values
    return results


def rows(results: StartTimes) -> list[Row]:
    output = []
    for name, by_run in results.samples.items():
        value = Spread.of([percentile(values, 50) for values in by_run])
        output.append(Row(f"start: {name}", value, "ms", name not in _AGENT_ROWS, digits=2))
    return output


_AGENT_ROWS: Final = {
    f"{name}: {part}" for name in (*ISOLATIONS, NETWORK, DOCKER) for part in STAGES
}


def _measure_baseline(
    results: StartTimes, name: str, start: Callable[[], None], runs: int, launches: int
) -> None:
    by_run = []
    start()  # warm-up
    for _ in range(runs):
        values = []
        for _ in range(launches):
            start_s = time.perf_counter()
            start()
            values.append((time.perf_counter() - start_s) * 1e3)
        by_run.append(values)
    results.samples[name] = by_run


def _fork_and_exec() -> None:
    pid = os.fork()
    if pid == 0:
        try:
            os.execv(ARGV[0], ARGV)
        finally:
            os._exit(127)
    os.waitpid(pid, 0)


def _bundle(bundle: Path, root: str) -> None:
    """Create an OCI bundle that bind-mounts the host's /usr."""
    rootfs = bundle / "rootfs"
    for name in ("usr", "proc", "dev", "sys", "tmp"):
        (rootfs / name).mkdir(parents=True)
    for name in ("bin", "lib", "lib64"):
        (rootfs / name).symlink_to(f"usr/{name}")
    subprocess.run(["runc", "spec"], cwd=bundle, check=True)
    file = bundle / "config.json"
    config = json.loads(file.read_text())
    config["process"].update(args=ARGV, terminal=False)
    config["mounts"] = [each for each in config["mounts"] if each["type"] != "cgroup"]
    config["mounts"].append(
        {"destination": "/usr", "type": "bind", "source": "/usr", "options": ["rbind", "ro"]}
    )
    config["linux"]["cgroupsPath"] = f"/{root}/runc"
    file.write_text(json.dumps(config))


def _runc(bundle: Path) -> None:
    name = f"bench-{os.getpid()}-{time.monotonic_ns()}"
    _run(["runc", "--root", str(bundle.with_name("runc")), "run", "--bundle", str(bundle), name])


def _run(command: list[str]) -> None:
    done = subprocess.run(
        command, check=False, capture_output=True, text=True, stdin=subprocess.DEVNULL
    )
    if done.returncode:
        raise BenchFailed(f"{' '.join(command)}: {done.stderr}")
