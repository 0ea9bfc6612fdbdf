"""Find the wardens of this user on this machine, whichever work directory they serve."""

from __future__ import annotations

import contextlib
import os
from dataclasses import dataclass
from pathlib import Path

import psutil

from agent.containers.warden import protocol
from agent.containers.warden.client import PYTHON_ARGUMENTS


@dataclass(frozen=True)
class FoundWarden:
    """A warden that keeps its tasks running when its agent exits.

    Attributes:
        work_dir: Where the work directory is now. If it was deleted, or if release 0.5.0 started
            the warden, this is where the directory was when the warden started.
    """

    process: psutil.Process
    work_dir: Path

    def has_tasks(self) -> bool:
        try:
            return bool(self.process.children())
        except psutil.NoSuchProcess:
            return False


def find_wardens() -> list[FoundWarden]:
    """Return this user's wardens in this network namespace. Blocks."""
    found: list[FoundWarden] = []
    for pid in psutil.pids():
        with contextlib.suppress(psutil.Error, OSError):
            process = psutil.Process(pid)
            match process.cmdline():
                case [_, *arguments, _, work_dir, _, _] if tuple(arguments) == PYTHON_ARGUMENTS:
                    # Any user can start a process with this command line.
                    if set(process.uids()) == {os.getuid()} and _listens(process):
                        found.append(FoundWarden(process, _work_dir(process) or Path(work_dir)))
    return found


def _listens(process: psutil.Process) -> bool:
    """Return whether the process has a socket for the next agent in this network namespace.

    The relay of a task's output has the warden's command line too, but has closed that socket.
    """
    paths = (str(each.laddr) for each in process.net_connections("unix"))
    return any(path.endswith(f"/{protocol.SOCKET_NAME}") for path in paths)


def _work_dir(process: psutil.Process) -> Path | None:
    paths = (Path(each.path) for each in process.open_files())
    return next((path.parent for path in paths if path.name == protocol.LOCK_NAME), None)
