"""The time that a project's environment adds to a task, compared with `uv run` in a new folder."""

from __future__ import annotations

import shutil
import subprocess
import sys
import time
from collections import defaultdict
from pathlib import Path
from typing import Final

import uv

from bench.processes import BenchFailed, Processes, processes
from bench.report import Result, Row, step
from bench.stats import Spread

MAX_EXTRA_S: Final = 1.0
_PLAIN: Final = "without an environment"
_SAME: Final = "same files"
_EDITED: Final = "edited code"
_PEER: Final = "local uv run in a new folder"


def run(quick: bool) -> Result:
    # The quick run needs no package index.
    backends = ["none", "uv"] if quick else ["none", "uv", "hatch", "setuptools"]
    packages, runs = ([], 1) if quick else (["pandas", "scikit-learn", "jupyterlab"], 7)
    rows, extra = [], dict.fromkeys((_SAME, _EDITED), 0.0)
    for backend in backends:
        with processes() as running:
            found = measure(running, backend, packages, runs)
        for name, value in found.items():
            rows.append(
                Row(
                    f"backend {backend}: {name}",
                    value,
                    "s",
                    digits=2,
                    floor=name in (_PLAIN, _PEER),
                )
            )
        extra = {k: max(s, found[k].median - found[_PLAIN].median) for k, s in extra.items()}
    return Result(
        "projects",
        "Starting a task in a project's environment",
        rows,
        aim=f"a second task with the same lock takes at most {MAX_EXTRA_S:g} s longer",
        reached=", ".join(f"{name}: at most {s:.2f} s" for name, s in extra.items()),
        met=max(extra.values()) <= MAX_EXTRA_S,
        parameters={"packages": " ".join(packages), "runs": runs},
    )


@step
def measure(running: Processes, backend: str, packages: list[str], runs: int) -> dict[str, Spread]:
    """Time `mesos-py run` from start to exit, for a project with one build backend or none."""
    top, root = running.directory, running.directory / "study"
    tool = uv.find_uv_bin(), "--cache-dir", str(top / "uv")
    layout = ("--no-package",) if backend == "none" else ("--package", "--build-backend", backend)
    _time(top, *tool, "init", "--no-workspace", "--python", sys.executable, *layout, root.name)
    _time(root, *tool, *(("add", *packages) if packages else ("sync",)))
    shutil.rmtree(root / ".venv")
    _, address = running.daemon("master")
    running.daemon("agent", "--master", address, "--resources", "cpus:1;mem:1024")
    client = sys.executable, "-m", "mesos_py.cli", "run", "--master", address
    check = "python", "-c", "import sys; assert sys.prefix.endswith('.venv')"
    samples: dict[str, list[float]] = defaultdict(list)
    samples["first task"].append(_time(root, *client, "--project", *check))
    for number in range(runs):
        samples[_PLAIN].append(
            _time(root, *client, "--upload", "uv.lock", sys.executable, "-Sc", "")
        )
        samples[_SAME].append(_time(root, *client, "--project", *check))
        next(root.rglob("*.py")).write_text(f"EDIT = {number}\n")
        samples[_EDITED].append(_time(root, *client, "--project", *check))
        copy = shutil.copytree(root, top / f"copy-{number}")
        samples[_PEER].append(_time(copy, *tool, "run", "--locked", *check))
    return {name: Spread.of(values) for name, values in samples.items()}


def _time(directory: Path, *argv: str) -> float:
    began_s = time.perf_counter()
    ended = subprocess.run(
        argv, cwd=directory, input="", capture_output=True, text=True, check=False
    )
    if ended.returncode:
        raise BenchFailed(f"{' '.join(argv)} failed:\n{ended.stderr}")
    return time.perf_counter() - began_s
