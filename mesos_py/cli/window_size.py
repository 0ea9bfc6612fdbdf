"""The size of the local terminal, for a task that gets a terminal of its own."""

from __future__ import annotations

import os


def window_size() -> tuple[int, int]:
    """Return the rows and columns of the local terminal, or a default size if there is none."""
    if os.name == "posix":
        from mesos_py.cli.commands.tasks.terminal import size

        if (found := size(1, 0)) is not None and all(found):
            return found.lines, found.columns
    return 24, 80
