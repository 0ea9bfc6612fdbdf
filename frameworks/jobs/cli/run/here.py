"""The option `--here`, which runs in the current directory with the current environment."""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from mesos_py.errors import InvalidValue

_EXCLUDED: Final = {
    "project": "--project",
    "chdir": "--chdir",
    "image": "--image",
    "uploads": "--upload",
    "uris": "--uri",
    "volumes": "--volume",
    "outputs": "--output",
    "outputs_from": "--from",
}
_NAME: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
# The variables that describe this machine, this login, or a task in which this command runs.
_NOT_PASSED: Final = re.compile(
    r"(MESOS|SLURM|SSH|DBUS|XDG_SESSION)_.*|.*_VISIBLE_DEVICES|PORT(S|[0-9]*|_.*)|HOST(NAME)?"
    r"|HOME|USER|LOGNAME|(OLD)?PWD|TMPDIR|XDG_RUNTIME_DIR|DISPLAY|TERM|TMUX.*|SHLVL|_"
    r"|MASTER_(ADDR|PORT)|(LOCAL_|NODE_|GROUP_)?(RANK|WORLD_SIZE)"
)


def resolved(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options that follow from --here. Raises InvalidValue."""
    if not options["here"]:
        return {}
    for key, flag in _EXCLUDED.items():
        if options[key]:
            raise InvalidValue("--here", True, f"uses no sandbox, so it cannot be used with {flag}")
    given = {each.partition("=")[0] for each in (*options["env"], *options["secret_env"])}
    # Any variable may hold a credential, so all of them travel as secrets.
    names = [name for name in sorted(os.environ) if name not in given and _is_passed(name)]
    return {"chdir": _directory(), "secret_env": (*options["secret_env"], *names)}


def _is_passed(name: str) -> bool:
    return bool(_NAME.fullmatch(name)) and not _NOT_PASSED.fullmatch(name)


def _directory() -> str:
    # The name that the user typed is likelier to exist on other hosts than a link's target is.
    with contextlib.suppress(OSError):
        typed = Path(os.environ.get("PWD", ""))
        if typed.is_absolute() and typed.samefile("."):
            return str(typed)
    return str(Path.cwd())
