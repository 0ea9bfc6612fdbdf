"""Measure the run time of `mesos-py` commands, from process start to exit.

`run` is the `commands` benchmark. `measure` and `add_to` are part of the throughput benchmark.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final

from bench.processes import BenchFailed, Processes, processes
from bench.report import Result, Row, step
from bench.stats import Spread

MAX_MEMORY_MB: Final = 200
# Time counts as linear if a task of the large run takes at most this much longer.
MAX_GROWTH: Final = 1.25
_SAMPLE_S: Final = 0.02

# The target for a command's time, relative to release 0.3.0.
MAX_RATIO: Final = 0.5
ROUNDS: Final = 20
_COMMANDS: Final = ("tasks", "run true")
_FLOOR: Final = "Python with click, grpcio and protobuf"
_FLOOR_CODE: Final = (
    "import gc, os; gc.disable(); import click, grpc, google.protobuf.duration_pb2; os._exit(0)"
)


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


@step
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


def run(quick: bool, others: Sequence[Path] = ()) -> Result:
    """Time single commands, and compare them with the `mesos-py` programs in `others`."""
    own = Path(sys.executable).with_name("mesos-py")
    programs = {"this version": own} | {str(each): each for each in others}
    rounds = 2 if quick else ROUNDS
    with processes() as running:
        cases = {_FLOOR: ([sys.executable, "-c", _FLOOR_CODE], "")}
        for number, (name, program) in enumerate(programs.items()):
            master = _start_cluster(running, program, number)
            cases |= {f"{c}: {name}": ([str(program), *c.split()], master) for c in _COMMANDS}
        # Discard the first round, which includes compiling .pyc files and waiting for the agents.
        times = [
            {title: _time_ms(*case, running.directory) for title, case in cases.items()}
            for _ in range(1 + rounds)
        ][1:]
    rows = [
        Row(title, Spread.of([each[title] for each in times]), "ms", title == _FLOOR, digits=0)
        for title in sorted(cases, reverse=True)
    ]
    ratios = [
        Row(
            f"{command}: this version / {other}",
            Spread.of([t[f"{command}: this version"] / t[f"{command}: {other}"] for t in times]),
            "",
            digits=2,
        )
        for other in others
        for command in _COMMANDS
    ]
    pythons = {name: str(each.with_name("python").resolve()) for name, each in programs.items()}
    is_comparable = len(set(pythons.values())) == 1
    return Result(
        "commands",
        "Commands on an idle cluster with one agent, from start to exit",
        rows + ratios,
        aim=f"at most {MAX_RATIO} of the time of release 0.3.0",
        reached=", ".join(f"{row.value.median:.2f}" for row in ratios)
        or "unknown without --master",
        met=is_comparable and bool(ratios) and all(r.value.median <= MAX_RATIO for r in ratios),
        parameters={"rounds": rounds, "pythons": pythons},
        notes=[] if is_comparable else ["Not comparable: the builds of Python differ."],
    )


def _start_cluster(running: Processes, program: Path, number: int) -> str:
    """Start the master and one agent of an installation, and return the master's address."""
    running.command = [str(program)]
    _, master = running.daemon(f"master-{number}")
    running.daemon(f"agent-{number}", "--master", master, "--resources", "cpus:2;mem:1024")
    return master


def _time_ms(argv: list[str], master: str, directory: Path) -> float:
    # Give all installations a new bytecode cache, so that the comparison is fair. pip precompiles
    # bytecode, but a checkout may have none.
    env = os.environ | {
        "MESOS_PY_MASTER": master,
        "PYTHONDONTWRITEBYTECODE": "",
        "PYTHONPYCACHEPREFIX": str(directory / "bytecode"),
        "PYTHONPATH": "",
    }
    start_s = time.perf_counter()
    ended = subprocess.run(
        argv,
        cwd=directory,
        env=env,
        input="",
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    if ended.returncode:
        raise BenchFailed(f"{' '.join(argv)} exited with {ended.returncode}: {ended.stderr}")
    return 1000 * (time.perf_counter() - start_s)
