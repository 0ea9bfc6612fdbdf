"""Default locations of the state that a user's commands keep between runs."""

from __future__ import annotations

import os
from pathlib import Path


def state_directory(name: str) -> Path:
    """Return `mesos-py/NAME` under XDG_STATE_HOME, which defaults to ~/.local/state."""
    return Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local/state", "mesos-py", name)


def home_or_state_directory(name: str) -> Path:
    """Return ~/.mesos-py/NAME if the user has state there, or else `state_directory(name)`."""
    in_home = Path.home() / ".mesos-py" / name
    # A dangling symlink counts as existing, because its target disk may not be mounted yet.
    return in_home if os.path.lexists(in_home) else state_directory(name)
