"""Time and memory of `mesos-py run --upload` to many agents, compared with local copies."""

from __future__ import annotations

import contextlib
import hashlib
import os
import re
import subprocess
import sys
import time
from collections import defaultdict
from pathlib import Path
from typing import Final

import psutil

from bench.processes import BenchFailed, Processes, processes
from bench.report import Result, Row, step
from bench.stats import Spread

MAX_EXTRA_MB: Final = 150
MAX_RATIO: Final = 1.5
# Sample memory rarely. Each sample reads all of /proc, which slows the upload but not the baseline
# of local copies.
_SAMPLE_S: Final = 0.5


def run(quick: bool) -> Result:
    size_mb, agents, runs = (2, 2, 1) if quick else (200, 10, 3)
    samples: dict[str, list[float]] = defaultdict(list)
    for _ in range(runs):
        with processes() as running:
            for name, value in measure(running, size_mb, agents).items():
                samples[name].append(value)
    found = {name: Spread.of(values) for name, values in samples.items()}
    rows = [
        Row("run --upload, then sha256sum in each task", found.pop("run"), "s"),
        Row("as many local cp and sha256sum", found.pop("floor"), "s", floor=True),
        *(Row(f"extra memory: {name}", each, "MB", digits=0) for name, each in found.items()),
    ]
    worst = max(max(samples[name]) for name in found)
    ratio = rows[0].value.median / rows[1].value.median
    return Result(
        "uploads",
        f"An upload of {size_mb} MB to {agents} agents",
        rows,
        aim=f"at most {MAX_RATIO:g} times the local copies, and "
        f"under {MAX_EXTRA_MB} MB of extra memory in any process",
        reached=f"{ratio:.2f} times, and at most {worst:.0f} MB",
        met=ratio <= MAX_RATIO and worst < MAX_EXTRA_MB,
        parameters={"size_mb": size_mb, "agents": agents, "runs": runs},
        notes=["The client and the fetchers are new processes, so all of their memory counts."],
    )


@step
def measure(running: Processes, size_mb: int, agents: int) -> dict[str, float]:
    """Measure the time and memory needed to upload a file to every agent.

    In the result, "run" is the upload's seconds and "floor" is the seconds for local copies. The
    other entries are the peak memory growth in MB of each kind of process.
    """
    path, data = running.directory / "data", os.urandom(size_mb << 20)
    path.write_bytes(data)
    master, address = running.daemon("master")
    kinds = {master.pid: "master"}
    for number in range(agents):
        flags = "--master", address, "--resources", "cpus:1;mem:256"
        kinds[running.daemon(f"agent-{number}", *flags)[0].pid] = "agent"
    before, peaks = memory_mb("VmRSS"), dict[int, float]()
    argv = [sys.executable, "-m", "mesos_py.cli", "run", "--master", address, "--timeout", "10m"]
    argv += ["-n", str(agents), "--upload", str(path), "echo $MESOS_AGENT_ID $(sha256sum <data)"]
    began_s = time.perf_counter()
    client = running.start("client", argv)
    kinds[client.pid] = "client"
    while client.poll() is None:
        peaks |= memory_mb("VmHWM")
        with contextlib.suppress(subprocess.TimeoutExpired):
            client.wait(_SAMPLE_S)
    found = {"run": time.perf_counter() - began_s, "floor": _copy_locally(path, agents)}
    log = (running.directory / "client.log").read_text()
    if len(set(re.findall(rf"(\S+) {hashlib.sha256(data).hexdigest()}", log))) != agents:
        raise BenchFailed(f"the file did not reach {agents} agents:\n{log}")
    for pid, peak in peaks.items():
        kind = kinds.get(pid, "fetcher or other")
        found[kind] = max(found.get(kind, 0.0), peak - before.get(pid, 0.0))
    return found


def memory_mb(field: str) -> dict[int, float]:
    """Return a field of /proc/PID/status for each process that the benchmark has started."""
    found = {}
    for child in psutil.Process().children(recursive=True):
        with contextlib.suppress(OSError):
            status = Path(f"/proc/{child.pid}/status").read_text()
            if matched := re.search(rf"{field}:\s+(\d+)", status):
                found[child.pid] = int(matched[1]) / 1024
    return found


def _copy_locally(path: Path, count: int) -> float:
    script = f'seq {count} | xargs -P0 -I@ sh -c "cp data copy@ && sha256sum copy@"'
    began_s = time.perf_counter()
    subprocess.run(["sh", "-c", script], cwd=path.parent, check=True, capture_output=True)
    return time.perf_counter() - began_s
