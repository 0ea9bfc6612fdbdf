"""Default locations of the state that a user's commands keep between runs."""

from __future__ import annotations

import os
from pathlib import Path


def state_directory(name: str) -> Path:
    """Return `mesos-py/NAME` under XDG_STATE_HOME, which defaults to ~/.local/state."""
    return Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local/state", "mesos-py", name)


def old_or_new_state_directory(name: str) -> Path:
    """Return ~/.mesos-py/NAME, the default up to 0.2.0, if it exists, or else `state_directory`."""
    old = Path.home() / ".mesos-py" / name
    # A dangling link counts: its target may be on a disk that is not mounted yet.
    return old if os.path.lexists(old) else state_directory(name)
