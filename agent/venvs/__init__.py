"""The Python environments of projects, which uv builds inside a task and as the task's user.

    WORK_DIR/venvs/venvs-UID/     one user's cache; flock()ed in shared mode by each set-up step
        downloads/, python/       uv's package cache, and the interpreters that uv has downloaded
        bytecode/                 what Python has compiled from the packages
        unsynced-BOOT_ID          exists while the cache may have data that is not on the disk yet
    SANDBOX/.venv/                an ordinary environment, whose files are hard links to the cache
        mesos-py-versions         the Python version and the installed packages, one on each line

`steps` and `reports` run in the agent. The other modules run in the task, where they can import
only the standard library and small modules of `mesos_py`.
"""

from pathlib import Path
from typing import Final

DIRECTORY: Final = "venvs"
DOWNLOADS: Final = "downloads"
INTERPRETERS: Final = "python"
BYTECODE: Final = "bytecode"
UNSYNCED_PREFIX: Final = "unsynced-"
REPORT: Final = "mesos-py-versions"
# The set-up step's exit code if the environment does not fit on the disk. It is ENOSPC's number.
NO_ROOM_CODE: Final = 28


def unsynced_marker() -> str:
    """Return the name of the file that marks a cache as written to since the host has booted."""
    return UNSYNCED_PREFIX + Path("/proc/sys/kernel/random/boot_id").read_text().strip()
