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
Shares = dict[str, float]
# The job counter for the CPU time of task attempts and their subprocesses.
_ATTEMPTS_MS: Final = re.compile(r"CPU_MILLISECONDS=(\d+)")


@dataclass(frozen=True)
class Contender:
    """One implementation of a workload.

    Attributes:
        run: Runs the workload and writes `part-*` files to the given empty directory.
        floor: Whether this is the baseline.
        once: Whether to run it only once because it is slow.
        in_order: Whether each output file is sorted.
    """

    name: str
    run: Callable[[Path], Shares]
    floor: bool = False
    once: bool = False
    in_order: bool = True


@dataclass(frozen=True)
class Stage:
    """The processes, input, parallelism (`width`) and timeout shared by all variants."""

    running: Processes
    corpus: Corpus
    width: int
    within_s: float

    @property
    def scratch(self) -> Path:
        return self.running.directory / "scratch"

    @property
    def texts(self) -> list[str]:
        return [str(path) for path in self.corpus.files]

    @property
    def log(self) -> Path:
        return self.running.directory / "pipelines.log"


def gnu_sort(stage: Stage) -> Contender:
    def run(out: Path) -> Shares:
        sort = ["sort", "-T", str(stage.scratch), *stage.texts]
        (used,) = pipelines.run([sort], out / PART, stage.log)
        return {"sort": used}

    return Contender("LC_ALL=C sort", run, floor=True)


def count_pipeline(stage: Stage) -> Contender:
    def run(out: Path) -> Shares:
        stages = [
            ["cat", *stage.texts],
            _python("count_map.py"),
            ["sort", "-T", str(stage.scratch)],
            _python("count_reduce.py"),
        ]
        used = pipelines.run(stages, out / PART, stage.log)
        return dict(zip(("cat", "mapper", "sort", "reducer"), used, strict=True))

    return Contender("cat | mapper | sort | reducer", run, floor=True)


def dask(stage: Stage) -> Contender:
    """Count words with a Dask bag, which combines per partition and then in a tree."""

    def run(out: Path) -> Shares:
        block = max(1, min(64 << 20, stage.corpus.size // (2 * stage.width)))
        argv = [*_python("count_dask.py"), str(stage.width), str(block), str(out / PART)]
        stage.running.finish("dask", [*argv, *stage.texts], stage.within_s, _env(stage))
        return {}

    return Contender("Dask bag, processes", run)


def mrjob(stage: Stage, once: bool) -> Contender:
    """Count words with mrjob, which does not guarantee sorted output."""

    def run(out: Path) -> Shares:
        argv = [*_python("count_mrjob.py"), "-r", "local", "--no-conf", "--no-cat-output"]
        argv += ["--num-cores", str(stage.width), "--output-dir", str(out / "mrjob")]
        stage.running.finish("mrjob", [*argv, *stage.texts], stage.within_s, _env(stage))
        for part in (out / "mrjob").glob("part-*"):
            part.rename(out / part.name)
        return {}

    return Contender("mrjob, local runner, with combiner", run, once=once, in_order=False)


@dataclass(frozen=True)
class Job:
    """A MapReduce job's name and command-line options, excluding input and output."""

    name: str
    words: tuple[str, ...]


def sort_job() -> Job:
    words = ["-D", f"stream.num.map.output.key.fields={_WHOLE_LINE}"]
    return Job("sort", (*words, "-mapper", "cat", "-reducer", "cat"))


def count_job(combined: bool) -> Job:
    words = ["-mapper", _shell("count_map.py"), "-reducer", _shell("count_reduce.py")]
    if combined:
        words += ["-combiner", _shell("count_reduce.py")]
    for name in ("count_map.py", "count_reduce.py"):
        words += ["-file", str(PROGRAMS / name)]
    return Job("count-combined" if combined else "count", tuple(words))


def ours(stage: Stage, job: Job, master: str | None) -> Contender:
    """Run `job` with mesos-py on the cluster at `master`, or locally if that is None."""
    where = ["--local", str(stage.width)] if master is None else ["--master", master]
    name = f"{job.name}-{'local' if master is None else 'cluster'}"

    def run(out: Path) -> Shares:
        words = ["-D", f"mapreduce.job.reduces={stage.width}", *job.words]
        for text in stage.texts:
            words += ["-input", text]
        argv = [*command("run"), *where, *words, "-output", str(out / "job")]
        stage.running.finish(name, argv, stage.within_s, _env(stage))
        for part in (out / "job").glob("part-*"):
            part.rename(out / part.name)
        return _told(stage, name)

    combined = ", with combiner" if "-combiner" in job.words else ""
    return Contender(f"ours, {'no cluster' if master is None else 'cluster'}{combined}", run)


def _told(stage: Stage, name: str) -> Shares:
    said = (stage.running.directory / f"{name}.log").read_text()
    attempts_ms = _ATTEMPTS_MS.findall(said)
    if not attempts_ms:
        raise BenchFailed(f"{name} did not report its CPU time:\n{said[-1000:]}")
    return {"attempts": int(attempts_ms[-1]) / 1000}


def command(name: str) -> list[str]:
    """Return the argv prefix for `mesos-py mapreduce NAME`."""
    return [sys.executable, "-m", "mesos_py.cli", "mapreduce", name]


def check(contender: Contender, out: Path, wanted: Path, stage: Stage) -> None:
    """Raise BenchFailed unless the merged output equals the file `wanted` byte for byte."""
    parts = sorted(str(path) for path in out.glob("part-*"))
    merge: Sequence[str] = ["-m"] if contender.in_order else []
    sort = ["sort", *merge, "-T", str(stage.scratch), *parts]
    stage.log.unlink(missing_ok=True)
    pipelines.run([sort, ["cmp", "-", str(wanted)]], None, stage.log)


def _python(program: str) -> list[str]:
    return [sys.executable, str(PROGRAMS / program)]


def _shell(program: str) -> str:
    """Return the shell command that runs `program` from a task's working directory."""
    return f"{sys.executable} {program}"


def _env(stage: Stage) -> dict[str, str]:
    path = os.pathsep.join([str(ROOT), *filter(None, [os.environ.get("PYTHONPATH")])])
    return {"TMPDIR": str(stage.scratch), "PYTHONPATH": path}
