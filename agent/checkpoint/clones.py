"""Recognize a work directory that is a copy of another agent's."""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import Final

from agent.checkpoint.store import boot_id
from mesos_py.base.atomic_files import DirectoryLock, write_atomically
from mesos_py.errors import InvalidValue
from mesos_py.v1 import checkpoint_pb2

# An empty file named clone-of-AGENT_ID records that the master found another agent using the ID.
_MARK: Final = "clone-of-"


def origin_of(work_dir: Path) -> str:
    """Return an identifier that distinguishes a directory from its copies. Raises OSError.

    The identifier changes when the host reboots.
    """
    found = work_dir.stat()
    return f"{boot_id()}/{found.st_dev}/{found.st_ino}"


def require_no_local_original(work_dir: Path, saved: checkpoint_pb2.Agent | None) -> None:
    """Raise InvalidValue if `work_dir` was copied from an agent that is running on this host.

    An agent that starts from the copy could kill the original agent's tasks.
    """
    if saved is None or saved.origin == origin_of(work_dir):
        return
    original = Path(saved.work_dir)
    with contextlib.suppress(OSError):
        if origin_of(original) == saved.origin and DirectoryLock.is_held(original):
            reason = f"is a copy of {original}, whose agent is running; use an empty directory"
            raise InvalidValue("work-dir", str(work_dir), reason)


def require_unmarked(work_dir: Path, agent_id: str) -> None:
    """Raise InvalidValue if the master has refused this directory as a clone."""
    if (work_dir / f"{_MARK}{agent_id}").exists():
        raise _refusal(work_dir, agent_id, f"agent {agent_id} was found running elsewhere")


def mark(work_dir: Path, agent_id: str, why: str) -> InvalidValue:
    """Mark the work directory as a refused clone, and return the error to report.

    The mark keeps the clone from registering later, while the original agent is disconnected.
    """
    with contextlib.suppress(OSError):
        write_atomically(work_dir / f"{_MARK}{agent_id}", "")
    return _refusal(work_dir, agent_id, why)


def _refusal(work_dir: Path, agent_id: str, why: str) -> InvalidValue:
    reason = (
        f"is a copy: {why}. Give this host its own name and an empty work directory. "
        f"If it is the original, stop the other agent and delete {_MARK}{agent_id}"
    )
    return InvalidValue("work-dir", str(work_dir), reason)
