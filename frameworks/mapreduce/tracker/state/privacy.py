"""File permissions that hide a local state directory's contents from unrelated users."""

from __future__ import annotations

import os
import pwd
from pathlib import Path
from typing import Final

from frameworks.runtime.private_directories import READ, WRITE, restrict
from mesos_py.telemetry import logs

log = logs.get("mapreduce.store")

_TRACKER_ONLY: Final = ("journal", "history", "trackers")


def protect_state(root: Path, worker_user: str) -> None:
    """Create the state's subdirectories, and restrict access to them.

    Directories that already exist are restricted too.
    """
    for name in _TRACKER_ONLY:
        (root / name).mkdir(parents=True, exist_ok=True)
        _restrict(root / name, "")
    jobs, found = root / "jobs", root.stat()
    # Create `jobs` only if the state directory is private. In a shared directory, a client that
    # runs as another user may have to create `jobs` itself to get write access.
    if found.st_uid == os.geteuid() and not found.st_mode & 0o022:
        jobs.mkdir(exist_ok=True)
    if jobs.is_dir():
        for directory in (jobs, *filter(Path.is_dir, jobs.iterdir())):
            _restrict(directory, worker_user)


def protect_job(root: Path, job_id: str, worker_user: str) -> None:
    """Create a job's directory, unless the client already has, and restrict access to it."""
    directory = root / "jobs" / job_id
    directory.mkdir(parents=True, exist_ok=True)
    _restrict(directory.parent, worker_user)
    _restrict(directory, worker_user)


def _restrict(directory: Path, reader: str) -> None:
    try:
        grants = {pwd.getpwnam(reader).pw_uid: READ} if reader else {}
        restrict(directory, grants | {os.geteuid(): WRITE})
    except FileNotFoundError:
        pass  # The active tracker has just removed the job.
    except KeyError:
        _warn(directory, f"--user {reader} does not exist on this host")
    except OSError as error:
        _warn(directory, error.strerror or str(error))


def _warn(directory: Path, why: str) -> None:
    log.warning("cannot hide a directory from other users", path=str(directory), why=why)
