"""Command lines and timing for the compared implementations, each run as a subprocess."""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from bench.mapreduce.meter import metered
from bench.processes import LOOPBACK, ROOT, BenchFailed, Processes
from bench.report import step
from bench.stats import Spread

MESOS_PY: Final = "ours"
PYSPARK: Final = "PySpark"
DASK: Final = "Dask"
PLAIN: Final = "plain Python"
_ENGINES: Final = {MESOS_PY: "frameworks.rdd", PYSPARK: "pyspark"}
# Number of executors in cluster mode.
EXECUTORS: Final = 2
# Both engines get both settings and use the one that applies to them.
_MEMORY: Final = ("spark.driver.memory=4g", "spark.executor.memory=4g")


@dataclass(frozen=True)
class Environment:
    """The environment shared by all variants.

    Attributes:
        width: Number of parallel tasks, processes or threads.
        pyspark: An interpreter with PySpark installed, or None to skip PySpark.
        quick: Whether to run only a small subset of mesos-py and baseline variants.
        timeout_s: Time limit for each program.
    """

    running: Processes
    width: int
    pyspark: Path | None
    quick: bool
    timeout_s: float

    @property
    def slots(self) -> int:
        """The number of task slots per executor in cluster mode."""
        return max(1, self.width // EXECUTORS)

    @property
    def scratch(self) -> Path:
        return self.running.directory / "scratch"

    @property
    def engines(self) -> list[str]:
        """The names of the RDD engines to measure."""
        return [MESOS_PY, *([PYSPARK] if self.pyspark is not None and not self.quick else [])]


@dataclass(frozen=True)
class Variant:
    """One implementation of a workload.

    Attributes:
        argv: The command, without `--out FILE`.
        floor: Whether this is the plain Python baseline.
        once: Whether to run it only once because it is slow.
    """

    name: str
    argv: Sequence[str]
    floor: bool = False
    once: bool = False


@dataclass
class Runs:
    """The timings of each run of one variant.

    Attributes:
        laps_s: Cumulative lap times reported by the program, excluding engine start-up.
        whole_s: Wall time from process start to exit.
        cpu_s: CPU time of the process and its descendants.
    """

    laps_s: list[list[float]] = field(default_factory=list)
    whole_s: list[float] = field(default_factory=list)
    cpu_s: list[float] = field(default_factory=list)

    def after(self, lap: int) -> Spread:
        """Return the elapsed seconds at the end of `lap`, counting from 1."""
        return Spread.of([laps[lap - 1] for laps in self.laps_s])

    def whole(self) -> Spread:
        return Spread.of(self.whole_s)

    def cpu(self) -> Spread:
        return Spread.of(self.cpu_s)


def rdd(
    environment: Environment, engine: str, program: str, args: Iterable[object], master: str = ""
) -> list[str]:
    """Return the command for an RDD program, which runs locally if `master` is empty."""
    python = str(environment.pyspark) if engine == PYSPARK else sys.executable
    settings = [
        *_MEMORY,
        "spark.ui.enabled=false",
        "spark.ui.showConsoleProgress=false",
        f"spark.local.dir={environment.scratch}",
    ]
    argv = [*_module(python, program), "--engine", _ENGINES[engine]]
    argv += ["--master", master or f"local[{environment.width}]"]
    if master:
        settings += [
            f"spark.cores.max={environment.width}",
            f"spark.executor.cores={environment.slots}",
            f"spark.executorEnv.PYTHONPATH={ROOT}",
        ]
    for setting in settings:
        argv += ["--set", setting]
    return [*argv, *map(str, args)]


def python(program: str, *args: object) -> list[str]:
    return [*_module(sys.executable, program), *map(str, args)]


def _module(python: str, program: str) -> list[str]:
    return [python, "-m", f"bench.rdd.programs.{program}"]


@step
def run(environment: Environment, variant: Variant, runs: Runs) -> dict[str, Any]:
    """Run a variant, add its timings to `runs` and return its JSON output."""
    out = environment.running.directory / "found.json"
    out.unlink(missing_ok=True)
    os.sync()  # do not charge this run for the previous run's writes
    with metered() as elapsed:
        argv = [*variant.argv, "--out", str(out)]
        environment.running.finish(_log(variant), argv, environment.timeout_s, _env(environment))
    results: dict[str, Any] = json.loads(out.read_text())
    if not results["laps_s"]:
        raise BenchFailed(f"{variant.name} reported no timings")
    runs.laps_s.append(results["laps_s"])
    runs.whole_s.append(elapsed.wall_s)
    runs.cpu_s.append(elapsed.cpu_s)
    return results


def _log(variant: Variant) -> str:
    return "".join(letter if letter.isalnum() else "-" for letter in variant.name)


def _env(environment: Environment) -> dict[str, str]:
    path = os.pathsep.join([str(ROOT), *filter(None, [os.environ.get("PYTHONPATH")])])
    env = {
        "PYTHONPATH": path,
        "TMPDIR": str(environment.scratch),
        # Keep NumPy single-threaded so that only tasks run in parallel.
        "OPENBLAS_NUM_THREADS": "1",
        "OMP_NUM_THREADS": "1",
        "SPARK_LOCAL_IP": LOOPBACK,
    }
    if environment.pyspark is not None:
        env["PYSPARK_PYTHON"] = str(environment.pyspark)
    return env
