"""The time and disk space that a project's environment adds to a task, compared with `uv run`."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import time
from collections import defaultdict
from pathlib import Path
from typing import Final

import uv

from agent import venvs
from bench.processes import BenchFailed, Processes, processes
from bench.report import Result, Row, step
from bench.stats import Spread

MAX_EXTRA_S: Final = 2.0
MAX_ADDED_MB: Final = 100.0
_PLAIN: Final = "task without an environment"
_LATER: Final = "later task"
_IMPORT: Final = "later task that imports the packages"
_DISK: Final = "disk space of that task"
_PEER: Final = "local uv run in a new folder"
_PEER_IMPORT: Final = "local uv run in a new folder, with the imports"
_PEER_DISK: Final = "disk space of that folder"
_MODULES: Final = {"torch": "torch", "pandas": "pandas", "scikit-learn": "sklearn"}
_CHECK: Final = "import sys; assert sys.prefix.endswith('.venv')"
# Prints the kilobytes of the current folder, without the files that it shares with uv's cache.
_MEASURE: Final = r"find . \( -type d -o -links 1 \) -printf '%k\n'"


def run(quick: bool) -> Result:
    # The quick run needs no package index.
    packages, runs = ({}, 1) if quick else (_MODULES, 3)
    with processes() as running:
        found = measure(running, packages, runs, "uv" if quick else "setuptools")
    baselines = _PLAIN, _PEER, _PEER_IMPORT, _PEER_DISK
    rows = [
        Row(name, value, "MB" if "disk" in name else "s", digits=2, floor=name in baselines)
        for name, value in found.items()
    ]
    later = [value.median for name, value in found.items() if name.startswith(f"{_LATER},")]
    extra_s, added_mb = max(later) - found[_PLAIN].median, found[_DISK].median
    return Result(
        "projects",
        "Starting a task in a project's environment",
        rows,
        aim=f"a second task takes at most {MAX_EXTRA_S:g} s longer than one without an "
        f"environment, and adds under {MAX_ADDED_MB:g} MB",
        reached=f"at most {extra_s:.2f} s longer, {added_mb:.0f} MB",
        met=extra_s <= MAX_EXTRA_S and added_mb < MAX_ADDED_MB,
        parameters={"packages": " ".join(packages), "runs": runs},
    )


@step
def measure(
    running: Processes, packages: dict[str, str], runs: int, backend: str
) -> dict[str, Spread]:
    """Time `mesos-py run` from start to exit. `packages` has the module of each package."""
    top = running.directory
    tool = uv.find_uv_bin(), "--cache-dir", str(top / "uv")
    projects = _create_projects(top, tool, list(packages), backend)
    root = projects["uv.lock"]
    _, address = running.daemon("master")
    running.daemon("agent", "--master", address, "--resources", "cpus:2;mem:2048")
    client = sys.executable, "-m", "mesos_py.cli", "run", "--master", address, "--mem", "2GB"
    task = *client, "--project", "--"
    # Use the agent's cache, to download the packages only once.
    cache = top / "agent" / venvs.DIRECTORY / f"venvs-{os.getuid()}" / venvs.DOWNLOADS
    peer = uv.find_uv_bin(), "--cache-dir", str(cache), "run", "--locked"
    check = "python", "-c", _CHECK
    imports = f"python -c 'import {', '.join(['sys', *packages.values()])}'"

    samples: dict[str, list[float]] = defaultdict(list)
    samples["first task, with the downloads"].append(_time(root, *task, *check))
    # Fill the cache of bytecode.
    _time(root, *task, "sh", "-c", imports)
    for number in range(runs):
        copies = [shutil.copytree(root, top / f"copy-{number}{each}") for each in "ab"]
        for name, folder in projects.items():
            samples[f"{_LATER}, {name}"].append(_time(folder, *task, *check))
        plain = "--upload", "uv.lock", sys.executable, "-Sc", ""
        samples[_PLAIN].append(_time(root, *client, *plain))
        samples[_PEER].append(_time(copies[0], *peer, *check))
        samples[_IMPORT].append(_time(root, *task, "sh", "-c", imports))
        samples[_PEER_IMPORT].append(_time(copies[1], *peer, "sh", "-c", imports))
        samples[_DISK].append(_megabytes(root, *task, "sh", "-c", f"{imports} && {_MEASURE}"))
        samples[_PEER_DISK].append(_megabytes(copies[1], "sh", "-c", _MEASURE))
    return {name: Spread.of(values) for name, values in samples.items()}


def _create_projects(
    top: Path, tool: tuple[str, ...], packages: list[str], backend: str
) -> dict[str, Path]:
    """Create a project of each kind with the same packages, and return their folders by kind."""
    locked, built, listed = top / "locked", top / "built", top / "listed"
    layouts = {locked: ["--no-package"], built: ["--package", "--build-backend", backend]}
    for root, layout in layouts.items():
        _run(top, *tool, "init", "--no-workspace", "--python", sys.executable, *layout, root.name)
        _run(root, *tool, *(("add", "--no-sync", *packages) if packages else ("lock",)))
    listed.mkdir()
    shutil.copy(locked / ".python-version", listed)
    (listed / "requirements.txt").write_text("\n".join(packages))
    return {"uv.lock": locked, "requirements.txt": listed, f"package built by {backend}": built}


def _megabytes(directory: Path, *argv: str) -> float:
    return sum(map(int, _run(directory, *argv).split())) / 1024


def _time(directory: Path, *argv: str) -> float:
    began_s = time.perf_counter()
    _run(directory, *argv)
    return time.perf_counter() - began_s


def _run(directory: Path, *argv: str) -> str:
    ended = subprocess.run(
        argv, cwd=directory, input="", capture_output=True, text=True, check=False
    )
    if ended.returncode:
        raise BenchFailed(f"{' '.join(argv)} failed:\n{ended.stderr}")
    return ended.stdout
