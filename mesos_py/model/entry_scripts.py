"""The shell scripts that enter a task's directory before they run its command.

Such a task's command line is `sh -c SCRIPT NAME DIRECTORY COMMAND...`. The agent runs the commands
of `exec` and SSH through the same script, so that they start where the task did.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

# A bad directory gives exit code 126, since 127 means "command not found".
CHDIR: Final = 'cd -- "$1" || exit 126; shift; exec "$@"'
# The NAME that marks any other script as an entry script.
NAME: Final = "mesos-py-enter"
_TRY_CHDIR: Final = 'cd -- "$1"; shift; exec "$@"'


def session_prefix(arguments: Sequence[str]) -> list[str]:
    """Return the words to put before a session's command, given the arguments of its task."""
    match list(arguments):
        case [_, "-c", script, name, directory, _, *_] if name == NAME or script == CHDIR:
            # A user must still be able to inspect a task whose directory has been deleted.
            return ["/bin/sh", "-c", _TRY_CHDIR if script == CHDIR else script, "sh", directory]
    return []
