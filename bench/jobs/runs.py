"""Measure the wall time of `mesos-py run`, attached and detached, beside other installations."""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from bench.processes import BenchFailed, Processes, processes
from bench.report import Result, Row, step
from bench.stats import Spread

ROUNDS: Final = 5
SLOTS: Final = 8
SWEEPS: Final = (100, 2000)
WARM_RUNS: Final = 10
# The targets for the time of a command, relative to the attached command of another installation.
MAX_FIRST: Final = 2.0
MAX_WARM: Final = 1.2
MAX_SWEEP: Final = 1.0
_OWN: Final = "this version"
_FIRST: Final = "run true, first command"
_WARM: Final = "run true, warm"
_DETACH: Final = " --detach"


def run(quick: bool, others: Sequence[Path] = ()) -> Result:
    """Compare this version with xargs, and with the `mesos-py` programs in `others`."""
    programs = {_OWN: Path(sys.executable).with_name("mesos-py")}
    programs |= {str(each): each.absolute() for each in others}
    rounds, sweeps = (1, (10,)) if quick else (ROUNDS, SWEEPS)
    with processes() as running:
        if not quick:
            # This round compiles the .pyc files.
            for program in programs.values():
                _measure(running, program, (10,))
        times = [
            {name: _measure(running, program, sweeps) for name, program in programs.items()}
            for _ in range(rounds)
        ]
    rows, verdicts = [], []
    for title in times[0][_OWN]:
        is_floor = title.startswith("xargs")
        for name in [_OWN] if is_floor else programs:
            spread = Spread.of([1000 * each[name][title] for each in times])
            rows.append(Row(f"{title}: {name}", spread, "ms", floor=is_floor, digits=0))
        for name in [] if is_floor else map(str, others):
            attached = title.replace(_DETACH, "")
            ratio = Spread.of([each[_OWN][title] / each[name][attached] for each in times])
            rows.append(Row(f"{title} / attached with {name}", ratio, "", digits=2))
            target = {_FIRST: MAX_FIRST, _WARM: MAX_WARM}.get(title, MAX_SWEEP)
            verdicts.append(ratio.median <= target)
    return Result(
        "runs",
        f"Wall time of `mesos-py run` on a new cluster with {SLOTS} slots",
        rows,
        aim=f"first command, warm command and sweeps take at most {MAX_FIRST:g}, {MAX_WARM:g} "
        f"and {MAX_SWEEP:g} times as long as attached runs of another installation",
        reached=f"{sum(verdicts)} of {len(verdicts)} comparisons are within their target",
        met=bool(verdicts) and all(verdicts),
        parameters={"rounds": rounds, "slots": SLOTS, "warm_runs": WARM_RUNS},
        notes=[] if others else ["Pass --master to compare with another installation."],
    )


@step
def _measure(running: Processes, program: Path, sweeps: Sequence[int]) -> dict[str, float]:
    """Start a cluster, and return the seconds that each command takes on it."""
    name = f"{time.monotonic_ns()}"
    running.command = [str(program)]
    # Give all installations a new bytecode cache, because a checkout may have none.
    cache = {
        "PYTHONDONTWRITEBYTECODE": "",
        "PYTHONPYCACHEPREFIX": str(running.directory / "bytecode"),
        "PYTHONPATH": "",
    }
    prefix = ["env", *(f"{key}={value}" for key, value in cache.items())]
    master, address = running.daemon(f"master-{name}", prefix=prefix)
    resources = f"cpus:{SLOTS};mem:8192"
    agent, _ = running.daemon(
        f"agent-{name}", "--master", address, "--resources", resources, prefix=prefix
    )
    env = {key: value for key, value in os.environ.items() if not key.startswith("MESOS_PY_")}
    env |= cache | {"MESOS_PY_MASTER": address}
    command = shlex.quote(str(program))

    def seconds(line: str) -> float:
        start_s = time.perf_counter()
        ended = subprocess.run(
            ["sh", "-c", line],
            cwd=running.directory,
            env=env,
            input="",
            capture_output=True,
            text=True,
            timeout=600,
            check=False,
        )
        if ended.returncode:
            raise BenchFailed(f"{line} exited with {ended.returncode}: {ended.stderr}")
        return time.perf_counter() - start_s

    single = f"{command} run -q true"
    found = {_FIRST: seconds(single)}
    found[_WARM] = Spread.of([seconds(single) for _ in range(WARM_RUNS)]).median
    # An installation that starts its job scheduler on demand should not pay for it in a sweep.
    seconds(f"{command} job wait $({command} run -q --detach true)")
    for tasks in sweeps:
        sweep = f"{command} run -q -n {tasks}"
        found[f"run -n {tasks}"] = seconds(f"{sweep} true")
        found[f"run{_DETACH} -n {tasks}"] = seconds(f"{command} job wait $({sweep}{_DETACH} true)")
        found[f"xargs, {tasks}"] = seconds(f"seq {tasks} | xargs -P{SLOTS} -I% true")
    running.stop(agent)
    running.stop(master)
    return found
