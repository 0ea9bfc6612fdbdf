"""Free the disk space that a failed launch has used in its sandbox."""

from __future__ import annotations

import os
from pathlib import Path

from agent.os_level import sandbox
from agent.os_level.tree_removal import Trash, mounted_beneath


def move_to_trash(work_dir: str, parts: tuple[str, ...], trash: Trash) -> None:
    """Move everything except the logs out of a sandbox. Raises OSError."""
    if mounted_beneath(Path(work_dir, *parts)):
        return  # A volume is still mounted there. Garbage collection deals with that case.
    with (
        sandbox.open_root(work_dir) as root,
        sandbox.closing(sandbox.open_directory(root, parts)) as directory,
    ):
        for name in os.listdir(directory):  # noqa: PTH208
            if name not in (sandbox.STDOUT, sandbox.STDERR):
                trash.take(directory, name)
