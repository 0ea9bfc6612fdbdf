"""The options that set a command's working directory."""

from __future__ import annotations

from typing import TYPE_CHECKING

from mesos_py.cli.env_option import require_text
from mesos_py.errors import InvalidValue
from mesos_py.model.entry_scripts import CHDIR

if TYPE_CHECKING:
    from mesos_py.v1.types_pb2 import CommandInfo


def in_directory(command: CommandInfo, option: str, directory: str) -> None:
    """Change a command so that it enters a directory first. Raises InvalidValue."""
    line = ["/bin/sh", "-c", command.value] if command.shell else list(command.arguments)
    command.arguments[:] = ["sh", "-c", CHDIR, "sh", as_path(option, directory), *line]
    command.shell, command.value = False, "/bin/sh"


def as_path(option: str, directory: str) -> str:
    """Return a directory that starts with "/" or "./". Raises InvalidValue."""
    if not directory:
        raise InvalidValue(option, directory, "must not be empty")
    require_text(option, directory)
    # "./" stops `cd` from searching CDPATH or treating "-" as the previous directory.
    return directory if directory.startswith("/") else f"./{directory}"
