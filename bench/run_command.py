"""Measure the cost of `mesos-py` commands, from process start to exit.

`run` is the `commands` benchmark. `measure` and `add_to` are part of the throughput benchmark.
"""

from __future__ import annotations

import os
import re
import resource
import shlex
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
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

# The target for the CPU time of the _DAILY commands, relative to the floor.
MAX_RATIO: Final = 1.6
ROUNDS: Final = 10
_DAILY: Final = ("squeue", "sbatch", "job status", "queue")
# Job 1 runs throughout. The other jobs wait for it, so that no task competes with the commands.
_COMMANDS: Final = {
    "sbatch": "sbatch --mem 32 --dependency afterok:1 --wrap true",
    "run --detach": "mesos-py run --detach --after 1 true",
    "squeue": "squeue",
    "job status": "mesos-py job status 1",
    "queue": "mesos-py queue",
    "scancel": "scancel --state PENDING",
    "tasks": "mesos-py tasks",
    "run true": "mesos-py run true",
}
_FLOOR: Final = "python -c 'import ssl, json, http.client'"
_OWN: Final = "this version"
_KINDS: Final = ("plain", "secure")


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
    """Compare the CPU time of commands with the floor and the `mesos-py` programs in `others`."""
    own = Path(sys.executable).with_name("mesos-py")
    programs = {_OWN: own} | {str(each): each.absolute() for each in others}
    rounds = 1 if quick else ROUNDS
    with processes() as running:
        clusters = {
            (kind, name): _Cluster(running, program, kind, number)
            for kind in _KINDS
            for number, (name, program) in enumerate(programs.items())
        }
        # Discard the first round, which includes compiling .pyc files.
        times = [_measure_round(clusters) for _ in range(1 + rounds)][1:]
    floors = [each[_FLOOR] for one in times for each in one.values()]
    rows, daily = [Row(_FLOOR, Spread.of(floors), "ms", floor=True, digits=0)], []
    for (kind, command), measured in times[0].items():
        samples, title = [each[kind, command] for each in times], f"{command}, {kind}"
        rows.append(Row(title, Spread.of([each[_OWN] for each in samples]), "ms", digits=0))
        for name in (each for each in measured if each != _OWN):
            ratio = Spread.of([each[_OWN] / each[name] for each in samples])
            rows.append(
                Row(f"{title} / {'floor' if name == _FLOOR else name}", ratio, "", digits=2)
            )
            if name == _FLOOR and command in _DAILY:
                daily.append(ratio.median)
    pythons = {name: str(each.with_name("python").resolve()) for name, each in programs.items()}
    is_comparable = len(set(pythons.values())) == 1
    return Result(
        "commands",
        "CPU time of commands on a cluster with one agent, from start to exit",
        rows,
        aim=f"{', '.join(_DAILY)}: at most {MAX_RATIO} times the floor",
        reached=f"{min(daily):.2f} to {max(daily):.2f} times",
        met=max(daily) <= MAX_RATIO,
        parameters={"rounds": rounds, "pythons": pythons},
        notes=[] if is_comparable else ["Not comparable: the builds of Python differ."],
    )


def _measure_round(
    clusters: dict[tuple[str, str], _Cluster],
) -> dict[tuple[str, str], dict[str, float]]:
    """Return the CPU times of the installations and of the floor, by cluster kind and command."""
    found: dict[tuple[str, str], dict[str, float]] = defaultdict(dict)
    for command, line in _COMMANDS.items():
        for (kind, name), cluster in clusters.items():
            if name == _OWN:
                # The speed of a shared host drifts, so each command gets its own floor.
                found[kind, command][_FLOOR] = cluster.cpu_ms(_FLOOR)
            found[kind, command][name] = cluster.cpu_ms(line)
    return found


class _Cluster:
    """The master, the agent and the commands of one installation."""

    def __init__(self, running: Processes, program: Path, kind: str, number: int) -> None:
        name = f"{kind}-{number}"
        self._directory = home = running.directory / name
        home.mkdir()
        # Give all installations a new bytecode cache, so that the comparison is fair. pip
        # precompiles bytecode, but a checkout may have none.
        self._env = {k: v for k, v in os.environ.items() if not k.startswith("MESOS_PY_")} | {
            "PATH": f"{home}/bin:{program.parent}:{os.defpath}",
            "PYTHONDONTWRITEBYTECODE": "",
            "PYTHONPYCACHEPREFIX": str(running.directory / "bytecode"),
            "PYTHONPATH": "",
        }
        argv = [str(program), "local", "--agents", "1", "--work-dir", str(home / "work")]
        argv += ["--resources", "cpus:2;mem:8192", *["--secure"] * (kind == "secure")]
        report = 'echo "$MESOS_PY_MASTER $MESOS_PY_IDENTITY" >"$0.new"; mv "$0.new" "$0"'
        report += "; exec sleep infinity"
        process = running.start(name, [*argv, "--", "sh", "-c", report, str(home / "ready")])
        master, _, identity = running.wait_for(home / "ready", process, name).partition(" ")
        self._env |= {"MESOS_PY_MASTER": master, "MESOS_PY_IDENTITY": identity}
        self._run("mesos-py slurm install bin")
        self._run("sbatch --mem 32 --wrap 'exec sleep infinity'")

    def cpu_ms(self, line: str) -> float:
        """Run a command, and return its user and system time."""
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        self._run(line)
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
        return 1000 * (after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime)

    def _run(self, line: str) -> str:
        ended = subprocess.run(
            shlex.split(line),
            cwd=self._directory,
            env=self._env,
            input="",
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )
        if ended.returncode:
            raise BenchFailed(f"{line} exited with {ended.returncode}: {ended.stderr}")
        return ended.stdout
