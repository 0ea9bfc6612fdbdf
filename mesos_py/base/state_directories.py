"""Default locations of the state that a user's commands keep between runs."""

from __future__ import annotations

import os
from pathlib import Path


def state_directory(name: str) -> Path:
    """Return `mesos-py/NAME` under XDG_STATE_HOME, which defaults to ~/.local/state."""
    return Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local/state", "mesos-py", name)


def old_or_new_state_directory(name: str) -> Path:
    """Return the legacy directory ~/.mesos-py/NAME if it exists, or else `state_directory(name)`.

    The legacy directory was the default up to release 0.2.0.
    """
    old = Path.home() / ".mesos-py" / name
    # A dangling symlink counts as existing, because its target disk may not be mounted yet.
    return old if os.path.lexists(old) else state_directory(name)
