"""Helpers that run mrjob programs on the mesos-py `hadoop` command, or locally to compare."""

import os
import subprocess
import sys
import uuid
from pathlib import Path
from typing import Any, Final

from tests.kit.local import END_WITH_THE_TESTS, environment

PROGRAMS: Final = Path(__file__).parents[1] / "mrjobs"
LIMIT_S: Final = 600.0


def run(
    program: str,
    runner: str,
    *args: Any,
    directory: Path,
    home: Path | None = None,
    env: dict[str, str] | None = None,
) -> subprocess.CompletedProcess[str]:
    """Run `python program.py -r runner args` and capture its output."""
    full = {**environment(), "PYTHONWARNINGS": "ignore", **(env or {})}
    if home is not None:
        full["HADOOP_HOME"] = str(home)
    # Failed local jobs leave their logs behind.
    full["TMPDIR"] = str(directory / "tmp")
    (directory / "tmp").mkdir(exist_ok=True)
    # Ignore the developer's own mrjob configuration.
    full["MRJOB_CONF"] = os.devnull
    owner = uuid.uuid4().hex
    done = subprocess.run(
        [
            *END_WITH_THE_TESTS,
            sys.executable,
            str(PROGRAMS / f"{program}.py"),
            "-r",
            runner,
            "--no-conf",
            f"--owner={owner}",
            *map(str, args),
        ],
        cwd=directory,
        env=full,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=LIMIT_S,
    )
    # mrjob ignores TMPDIR for its lock file and never removes it.
    for lock in Path("/tmp").glob(f"wrapper.lock.*.{owner}.*"):
        lock.unlink()
    return done


def lines(done: subprocess.CompletedProcess[str]) -> list[str]:
    """Assert that the run succeeded and return its sorted output lines."""
    assert done.returncode == 0, done.stderr
    return sorted(done.stdout.splitlines())
