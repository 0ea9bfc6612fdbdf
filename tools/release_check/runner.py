"""Execution of the release check's parts."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import time
from pathlib import Path
from typing import IO, Final

import click
import psutil

from tools.release_check.parts import Part
from tools.release_check.records import Outcome, Record, Records

# How long a stopped part may take to remove its containers, cgroups and mounts.
CLEANUP_S: Final = 90.0
# Leads a part's process group. `timeout` passes SIGINT on to the group, and `setpriv` makes the
# kernel send that signal if the check itself is killed.
_LEADER: Final = ("setpriv", "--pdeathsig", "INT", "timeout", f"--kill-after={CLEANUP_S}", "0")
# These would make a part run fewer tests than its record claims.
SELECTORS: Final = (
    *("PYTEST_ARGS", "PYTEST_ADDOPTS", "TESTS", "ONLY", "STAGE", "SEED", "MINUTES"),
    "HYPOTHESIS_PROFILE",
)


class Refusal(click.ClickException):
    """The check cannot produce a result that describes the commit."""

    exit_code = 2


def git(*arguments: str) -> str:
    done = subprocess.run(["git", *arguments], capture_output=True, text=True, check=False)
    if done.returncode:
        raise Refusal(f"the release check needs a git checkout: {done.stderr.strip()}")
    return done.stdout.rstrip()


def run_part(part: Part, commit: str, records: Records, limit_s: float) -> None:
    """Run a part and record its result, unless it has passed or cannot start yet."""
    with records.lock(part.name) as lock:
        earlier = records.read(part.name)
        if earlier.outcome is Outcome.PASSED:
            return
        if lock is None:
            click.echo(f"{part.name}: skipped, because another process is running it")
            return
        if part.after and records.read(part.after).outcome is not Outcome.PASSED:
            click.echo(f"{part.name}: skipped, because {part.after} has not passed")
            return
        _require_unchanged(commit)
        log = records.log(part.name, earlier.failures + 1)
        click.echo(f"{part.name}: {part.command} >{log}")
        records.write(part.name, Record(Outcome.UNFINISHED, failures=earlier.failures))
        started = time.monotonic()
        outcome = _execute(part.command, log, lock, limit_s)
        seconds = time.monotonic() - started
        _require_unchanged(commit)
        failed = outcome is not Outcome.PASSED
        records.write(part.name, Record(outcome, seconds, earlier.failures + failed))
        if failed:
            for line in log.read_text(errors="replace").splitlines()[-20:]:
                click.echo(f"    {line}")
        click.echo(f"{part.name}: {outcome} after {seconds / 60:.1f} minutes")


def _require_unchanged(commit: str) -> None:
    if (head := git("rev-parse", "HEAD")) != commit:
        raise Refusal(f"HEAD moved from {commit[:8]} to {head[:8]} during the check")
    if changes := git("status", "--porcelain", "--untracked-files=normal"):
        raise Refusal(f"results belong to a commit, so commit or stash these changes:\n{changes}")


def _execute(command: str, log: Path, lock: IO[str], limit_s: float) -> Outcome:
    # CI=true fails a test that lacks a tool. An inherited `make -i` would hide every failure.
    environment = {**os.environ, "CI": "true", "MAKEFLAGS": "--no-print-directory"}
    with (
        log.open("wb") as output,
        subprocess.Popen(
            [*_LEADER, "bash", "-c", command],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            env=environment,
            start_new_session=True,
            # If this process is killed, the part keeps the lock until it has cleaned up.
            pass_fds=[lock.fileno()],
        ) as process,
    ):
        try:
            return Outcome.FAILED if process.wait(limit_s) else Outcome.PASSED
        except subprocess.TimeoutExpired:
            return Outcome.TIMED_OUT
        finally:
            if process.poll() is None:
                _stop(psutil.Process(process.pid))
            _kill_group(process.pid)


def _kill_group(leader: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.killpg(leader, signal.SIGKILL)


def _stop(leader: psutil.Process) -> None:
    """Interrupt a part, and kill what is left after CLEANUP_S or a second Ctrl-C."""
    processes = [leader, *leader.children(recursive=True)]
    try:
        leader.send_signal(signal.SIGINT)
        # After SIGHUP, the terminal may be gone.
        with contextlib.suppress(OSError):
            click.echo(
                f"waiting up to {CLEANUP_S:.0f} s for the tests to clean up; Ctrl-C kills them"
            )
        psutil.wait_procs(processes, CLEANUP_S)
    finally:
        _kill_group(leader.pid)
        for process in processes:
            with contextlib.suppress(psutil.NoSuchProcess):
                process.kill()
