"""The `mesos-py run` part of the throughput benchmark, from process start to exit."""

from __future__ import annotations

import re
import subprocess
import sys
import tempfile
import time
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final

from bench.processes import BenchFailed
from bench.report import Result, Row
from bench.stats import Spread

MAX_MEMORY_MB: Final = 200
# Time counts as linear if a task of the large run takes at most this much longer.
MAX_GROWTH: Final = 1.25
_SAMPLE_S: Final = 0.02


@dataclass(frozen=True)
class Sample:
    tasks: int
    rate: float
    peak_mb: float


@dataclass(frozen=True)
class Round:
    sdk_rate: float
    small: Sample
    large: Sample


def measure(master: str, tasks: int, cpus: float) -> Sample:
    """Run `echo hi` as `tasks` instances and verify that each line arrives once."""
    argv = [sys.executable, "-m", "mesos_py.cli", "run", "--master", master, "--timeout", "15m"]
    argv += ["-q", "-n", str(tasks), "--cpus", str(cpus), "--mem", "32", "echo hi"]
    peak_kb = 0
    with tempfile.TemporaryFile("w+") as out:
        start_s = time.perf_counter()
        with subprocess.Popen(argv, stdout=out) as process:
            # ru_maxrss would include this process's memory from before the exec.
            while process.poll() is None:
                status = Path(f"/proc/{process.pid}/status").read_text()
                if matched := re.search(r"VmHWM:\s+(\d+)", status):
                    peak_kb = int(matched[1])
                time.sleep(_SAMPLE_S)
        seconds = time.perf_counter() - start_s
        out.seek(0)
        lines = sorted(out)
    if process.returncode or lines != sorted(f"echo.{n} | hi\n" for n in range(tasks)):
        raise BenchFailed(f"run exited with {process.returncode}: {len(lines)} of {tasks} lines")
    return Sample(tasks, tasks / seconds, peak_kb / 1024)


def add_to(result: Result, rounds: list[Round]) -> None:
    """Add the figures and targets of `mesos-py run` to the benchmark's result."""
    small, large = rounds[0].small.tasks, rounds[0].large.tasks
    share = Spread.of([one.large.rate / one.sdk_rate for one in rounds])
    growth = Spread.of([one.small.rate / one.large.rate for one in rounds])
    memory = Spread.of([one.large.peak_mb for one in rounds])
    rate = Spread.of([one.large.rate for one in rounds])
    sdk = Spread.of([one.sdk_rate for one in rounds])
    result.rows += [
        Row(f"run -n {large} 'echo hi'", rate, "1/s", digits=0),
        Row(f"SDK, {large} tasks without output", sdk, "1/s", floor=True, digits=0),
        Row("run / SDK", share, "", digits=2),
        Row(f"run, time per task at {large} / at {small}", growth, "", digits=2),
        Row("run, peak memory", memory, "MB", digits=0),
    ]
    result.aim += f"; run: half the SDK rate, linear time, under {MAX_MEMORY_MB} MB"
    result.reached += f"; run: {share.median:.2f} of the SDK rate, {memory.median:.0f} MB"
    result.met &= (
        share.median >= 0.5 and growth.median <= MAX_GROWTH and memory.median < MAX_MEMORY_MB
    )
    result.details["run_command"] = [asdict(one) for one in rounds]
