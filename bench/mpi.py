"""Benchmark of `mesos-py mpi run` overhead, using HPL from Debian's HPC Challenge package.

Runs alternate between plain mpirun (the baseline) and `mesos-py mpi run`, with the same number of
ranks on one machine. Both use Open MPI, which `hpcc` is linked against.
"""

from __future__ import annotations

import os
import re
import shutil
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from bench.processes import BenchFailed, Processes, processes
from bench.report import Result, Row, count_errors
from bench.stats import Spread

TARGET_PERCENT: Final = 2.0
TIMEOUT_S: Final = 900.0
# Debian's orted occasionally segfaults; such a run is repeated, and reported as an error.
_CRASHED: Final = "exited with status 139"
_TRIES: Final = 4
_TIME: Final = re.compile(r"^HPL_time=(\S+)$", re.MULTILINE)
# HPL's default parameters, with one problem on a single-row process grid.
_INPUT: Final = """\
HPLinpack benchmark input file
of bench/mpi.py
HPL.out output file name
8 device out
1 number of problem sizes
{size} Ns
1 number of NBs
80 NBs
0 PMAP process mapping
1 number of process grids
1 Ps
{ranks} Qs
16.0 threshold
1 number of panel facts
2 PFACTs
1 number of recursive stopping criteria
4 NBMINs
1 number of panels in recursion
2 NDIVs
1 number of recursive panel facts
1 RFACTs
1 number of broadcasts
1 BCASTs
1 number of lookahead depths
1 DEPTHs
2 SWAP
64 swapping threshold
0 L1 in transposed form
0 U in transposed form
1 equilibration
8 memory alignment
#### separator
0 number of additional problem sizes for PTRANS
1200 values of N
0 number of additional block sizes for PTRANS
40 values of NB
"""


class Runs:
    """The total time and HPL-reported solve time of each run of one launcher."""

    def __init__(self, name: str, argv: Sequence[str]) -> None:
        self.name = name
        self.whole_s: list[float] = []
        self.solving_s: list[float] = []
        self.crashes = 0
        self._argv = argv

    def once(self, running: Processes, directory: Path) -> None:
        output = directory / "hpccoutf.txt"
        output.unlink(missing_ok=True)
        root = {"OMPI_ALLOW_RUN_AS_ROOT": "1", "OMPI_ALLOW_RUN_AS_ROOT_CONFIRM": "1"}
        for tries_left in reversed(range(_TRIES)):
            start_s = time.monotonic()
            try:
                running.finish(self.name, self._argv, TIMEOUT_S, root)
                break
            except BenchFailed as error:
                if not tries_left or _CRASHED not in str(error):
                    raise
                self.crashes += 1
        elapsed_s = time.monotonic() - start_s
        text = output.read_text()
        matched = _TIME.search(text)
        if matched is None or "Success=1" not in text:
            raise BenchFailed(f"hpcc failed ({self.name})")
        self.whole_s.append(elapsed_s)
        self.solving_s.append(float(matched[1]))


def run(quick: bool) -> Result:
    hpcc, mpirun = (shutil.which(name) for name in ("hpcc", "mpirun.openmpi"))
    if hpcc is None or mpirun is None:
        raise BenchFailed("needs hpcc and mpirun.openmpi (Debian's hpcc and openmpi-bin)")
    # Quick mode uses one rank, which never spin-waits for another on a busy machine.
    size, ranks, rounds = (200, 1, 1) if quick else (3500, 2, 3)
    with processes() as running:
        directory = running.directory / "hpl"
        directory.mkdir()
        # Ranks write here and may run as another user.
        directory.chmod(0o777)
        (directory / "hpccinf.txt").write_text(_INPUT.format(size=size, ranks=ranks))
        _, master = running.daemon("master")
        resources = f"cpus:{ranks};mem:2048"
        running.daemon("agent", "--master", master, "--resources", resources)
        ours = [sys.executable, "-m", "mesos_py.cli", "mpi", "run", "--master", master]
        ours += ["--backend", "openmpi", "-n", str(ranks), "--mem", "512"]
        plain = Runs("mpirun", [mpirun, "--wdir", str(directory), "-np", str(ranks), hpcc])
        with_cluster = Runs("mesos-py", [*ours, "--wdir", str(directory), hpcc])
        for number in range(rounds):
            # Alternate the order, because the second run benefits from warm caches.
            pair = (plain, with_cluster) if number % 2 else (with_cluster, plain)
            for each in pair:
                each.once(running, directory)
    return result(plain, with_cluster, size, ranks)


def result(plain: Runs, ours: Runs, size: int, ranks: int) -> Result:
    """Build the result from the run times of both launchers."""
    whole, floor = Spread.of(ours.whole_s), Spread.of(plain.whole_s)
    percent = 100 * (whole.median / floor.median - 1)
    solving = Spread.of(ours.solving_s).median / Spread.of(plain.solving_s).median
    return Result(
        name="mpi",
        title=f"mpi: the HPC Challenge with HPL of {size} unknowns, {ranks} ranks",
        rows=[
            Row("total time, mesos-py mpi run", whole, "s", digits=2),
            Row("total time, mpirun", floor, "s", True, digits=2),
            Row("HPL time, mesos-py mpi run", Spread.of(ours.solving_s), "s", digits=2),
            Row("HPL time, mpirun", Spread.of(plain.solving_s), "s", True, digits=2),
        ],
        aim=f"under {TARGET_PERCENT:g} % overhead (published elsewhere: 50.9 s and 51.8 s)",
        reached=f"{percent:+.1f} % total time, {100 * (solving - 1):+.1f} % HPL time",
        met=percent < TARGET_PERCENT,
        parameters={"size": size, "ranks": ranks, "rounds": len(plain.whole_s)},
        details={
            each.name: {"whole_s": each.whole_s, "solving_s": each.solving_s}
            for each in (plain, ours)
        },
        notes=[f"{os.cpu_count()} cores; Open MPI ranks busy-wait"],
        errors=count_errors("runs that crashed and were repeated", plain.crashes + ours.crashes),
    )
