"""The shell scripts that prepare a task's directory before they run its command.

Such a task's command line is `sh -c SCRIPT NAME DIRECTORY COMMAND...`. The agent runs the commands
of `exec` and SSH through the same script, so that they start where the task did.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence
from typing import Final

# A bad directory gives exit code 126, since 127 means "command not found".
CHDIR: Final = 'cd -- "$1" || exit 126; shift; exec "$@"'
# The NAME that marks any other script as an entry script.
NAME: Final = "mesos-py-enter"
_TRY_CHDIR: Final = 'cd -- "$1"; shift; exec "$@"'
_LINK: Final = """\
[ -e "$1" ] || { echo "mesos-py: cannot link $2, because this agent has no $1" >&2; exit 126; }
mkdir -p -- "$(dirname -- "$2")" && ln -sT -- "$1" "$2" || exit 126
shift 2; exec "$@"\
"""
_SHELL: Final = re.compile(r"(.*/)?(ba|da|z|k)?sh")
_SCRIPT_OPTION: Final = re.compile(r"-[a-z]*c[a-z]*")


def with_link(source: str, target: str, words: Sequence[str]) -> list[str]:
    """Return a command line that links a path of the agent into the sandbox, and runs `words`."""
    return ["/bin/sh", "-c", _LINK, "sh", source, target, *words]


def without_links(words: Sequence[str]) -> list[str]:
    """Undo `with_link`."""
    while list(words[1:3]) == ["-c", _LINK]:
        words = words[6:]
    return list(words)


def session_prefix(arguments: Sequence[str]) -> list[str]:
    """Return the words to put before a session's command, given the arguments of its task."""
    match without_links(arguments):
        case [_, "-c", script, name, directory, _, *_] if name == NAME or script == CHDIR:
            # A user must still be able to inspect a task whose directory has been deleted.
            return ["/bin/sh", "-c", _TRY_CHDIR if script == CHDIR else script, "sh", directory]
    return []


def split_chdir(words: Sequence[str]) -> tuple[str, list[str]]:
    """Return the directory that a command line enters with CHDIR, or "", and its own command."""
    match without_links(words):
        case ["/bin/sh", "-c", script, "sh", directory, *command] if script == CHDIR and command:
            return directory, command
        case other:
            return "", other


def script_of(command: str | Sequence[str]) -> str:
    """Return the part of a command that a shell interprets, or ""."""
    if isinstance(command, str):
        return command
    # The shell may follow a launcher such as `env`. With -c, its first operand is the script.
    words, has_script = iter(split_chdir(command)[1]), False
    for word in words if any(map(_SHELL.fullmatch, words)) else ():
        if not word.startswith(("-", "+")):
            return word if has_script else ""
        has_script |= bool(_SCRIPT_OPTION.fullmatch(word))
        if word.lower().endswith("o"):
            next(words, None)  # As in `-o pipefail`.
    return ""


def as_shell_text(words: Sequence[str]) -> str:
    """Quote a program and its arguments, showing the wrapper CHDIR as a plain `cd`."""
    directory, command = split_chdir(words)
    return f"cd {shlex.quote(directory)} && " * bool(directory) + shlex.join(command)
