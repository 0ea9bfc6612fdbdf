"""The compared implementations: shell baselines, mrjob, Dask and mesos-py MapReduce."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from bench.mapreduce import pipelines
from bench.mapreduce.corpus import Corpus
from bench.processes import ROOT, BenchFailed, Processes

PROGRAMS: Final = Path(__file__).parent / "programs"
PART: Final = "part-00000"
# A key field count larger than any line has, which makes the whole line the key.
_WHOLE_LINE: Final = 1_000_000

# CPU seconds by component, where available.
CpuBreakdown = dict[str, float]
# The job counter for the CPU time of task attempts and their subprocesses.
_ATTEMPTS_MS: Final = re.compile(r"CPU_MILLISECONDS=(\d+)")


@dataclass(frozen=True)
class Variant:
    """One implementation of a workload.

    Attributes:
        run: Runs the workload and writes `part-*` files to the given empty directory.
        floor: Whether this is the baseline.
        once: Whether to run it only once because it is slow.
        in_order: Whether each output file is sorted.
    """

    name: str
    run: Callable[[Path], CpuBreakdown]
    floor: bool = False
    once: bool = False
    in_order: bool = True


@dataclass(frozen=True)
class Environment:
    """The processes, input, parallelism (`width`) and timeout shared by all variants."""

    running: Processes
    corpus: Corpus
    width: int
    timeout_s: float

    @property
    def scratch(self) -> Path:
        return self.running.directory / "scratch"

    @property
    def texts(self) -> list[str]:
        return [str(path) for path in self.corpus.files]

    @property
    def log(self) -> Path:
        return self.running.directory / "pipelines.log"


def gnu_sort(environment: Environment) -> Variant:
    def run(out: Path) -> CpuBreakdown:
        sort = ["sort", "-T", str(environment.scratch), *environment.texts]
        (used,) = pipelines.run([sort], out / PART, environment.log)
        return {"sort": used}

    return Variant("LC_ALL=C sort", run, floor=True)


def count_pipeline(environment: Environment) -> Variant:
    def run(out: Path) -> CpuBreakdown:
        stages = [
            ["cat", *environment.texts],
            _python("count_map.py"),
            ["sort", "-T", str(environment.scratch)],
            _python("count_reduce.py"),
        ]
        used = pipelines.run(stages, out / PART, environment.log)
        return dict(zip(("cat", "mapper", "sort", "reducer"), used, strict=True))

    return Variant("cat | mapper | sort | reducer", run, floor=True)


def dask(environment: Environment) -> Variant:
    """Count words with a Dask bag, which combines per partition and then in a tree."""

    def run(out: Path) -> CpuBreakdown:
        block = max(1, min(64 << 20, environment.corpus.size // (2 * environment.width)))
        argv = [*_python("count_dask.py"), str(environment.width), str(block), str(out / PART)]
        environment.running.finish(
            "dask", [*argv, *environment.texts], environment.timeout_s, _env(environment)
        )
        return {}

    return Variant("Dask bag, processes", run)


def mrjob(environment: Environment, once: bool) -> Variant:
    """Count words with mrjob, which does not guarantee sorted output."""

    def run(out: Path) -> CpuBreakdown:
        argv = [*_python("count_mrjob.py"), "-r", "local", "--no-conf", "--no-cat-output"]
        argv += ["--num-cores", str(environment.width), "--output-dir", str(out / "mrjob")]
        environment.running.finish(
            "mrjob", [*argv, *environment.texts], environment.timeout_s, _env(environment)
        )
        for part in (out / "mrjob").glob("part-*"):
            part.rename(out / part.name)
        return {}

    return Variant("mrjob, local runner, with combiner", run, once=once, in_order=False)


@dataclass(frozen=True)
class Job:
    """A MapReduce job's name and command-line options, excluding input and output."""

    name: str
    args: tuple[str, ...]


def sort_job() -> Job:
    args = ["-D", f"stream.num.map.output.key.fields={_WHOLE_LINE}"]
    return Job("sort", (*args, "-mapper", "cat", "-reducer", "cat"))


def count_job(combined: bool) -> Job:
    args = ["-mapper", _shell("count_map.py"), "-reducer", _shell("count_reduce.py")]
    if combined:
        args += ["-combiner", _shell("count_reduce.py")]
    for name in ("count_map.py", "count_reduce.py"):
        args += ["-file", str(PROGRAMS / name)]
    return Job("count-combined" if combined else "count", tuple(args))


def mesos_py_job(environment: Environment, job: Job, master: str | None) -> Variant:
    """Run `job` with mesos-py on the cluster at `master`, or locally if that is None."""
    where = ["--local", str(environment.width)] if master is None else ["--master", master]
    name = f"{job.name}-{'local' if master is None else 'cluster'}"

    def run(out: Path) -> CpuBreakdown:
        args = ["-D", f"mapreduce.job.reduces={environment.width}", *job.args]
        for text in environment.texts:
            args += ["-input", text]
        argv = [*command("run"), *where, *args, "-output", str(out / "job")]
        environment.running.finish(name, argv, environment.timeout_s, _env(environment))
        for part in (out / "job").glob("part-*"):
            part.rename(out / part.name)
        return _reported_cpu(environment, name)

    combined = ", with combiner" if "-combiner" in job.args else ""
    return Variant(f"ours, {'no cluster' if master is None else 'cluster'}{combined}", run)


def _reported_cpu(environment: Environment, name: str) -> CpuBreakdown:
    output = (environment.running.directory / f"{name}.log").read_text()
    attempts_ms = _ATTEMPTS_MS.findall(output)
    if not attempts_ms:
        raise BenchFailed(f"{name} did not report its CPU time:\n{output[-1000:]}")
    return {"attempts": int(attempts_ms[-1]) / 1000}


def command(name: str) -> list[str]:
    """Return the argv prefix for `mesos-py mapreduce NAME`."""
    return [sys.executable, "-m", "mesos_py.cli", "mapreduce", name]


def check(variant: Variant, out: Path, expected: Path, environment: Environment) -> None:
    """Raise BenchFailed unless the merged output equals the file `expected` byte for byte."""
    parts = sorted(str(path) for path in out.glob("part-*"))
    merge: Sequence[str] = ["-m"] if variant.in_order else []
    sort = ["sort", *merge, "-T", str(environment.scratch), *parts]
    environment.log.unlink(missing_ok=True)
    pipelines.run([sort, ["cmp", "-", str(expected)]], None, environment.log)


def _python(program: str) -> list[str]:
    return [sys.executable, str(PROGRAMS / program)]


def _shell(program: str) -> str:
    """Return the shell command that runs `program` from a task's working directory."""
    return f"{sys.executable} {program}"


def _env(environment: Environment) -> dict[str, str]:
    path = os.pathsep.join([str(ROOT), *filter(None, [os.environ.get("PYTHONPATH")])])
    return {"TMPDIR": str(environment.scratch), "PYTHONPATH": path}
