"""Apply the `.gitignore` files of a project that is in no repository, as Git would."""

from __future__ import annotations

import contextlib
import os
import re
from pathlib import Path
from typing import Final

import pathspec

from mesos_py.errors import InvalidValue

_FIELD: Final = "project"
# No file name contains NUL.
_END: Final = "/\0"


class IgnoreFiles:
    """The patterns of the user's own ignore file, and of the `.gitignore` files below `root`."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._specs: dict[Path, pathspec.GitIgnoreSpec] = {}

    def match(self, path: Path, *, is_folder: bool) -> bool:
        """Return whether an entry of a folder that is not ignored is ignored."""
        # As in Git, the nearest file that has a matching pattern decides.
        for folder in path.parents[: len(path.parts) - len(self._root.parts)]:
            name = path.relative_to(folder).as_posix() + _END + ("d" if is_folder else "f")
            if (verdict := self._spec(folder).check_file(name).include) is not None:
                return verdict
        return False

    def _spec(self, folder: Path) -> pathspec.GitIgnoreSpec:
        if folder not in self._specs:
            lines = _lines(folder / ".gitignore")
            if folder == self._root:
                home = os.environ.get("XDG_CONFIG_HOME") or os.path.expanduser("~/.config")  # noqa: PTH111
                # Git also skips a personal file that it cannot read.
                with contextlib.suppress(InvalidValue):
                    lines[:0] = _lines(Path(home, "git/ignore"))
            try:
                self._specs[folder] = pathspec.GitIgnoreSpec.from_lines(map(_for_one_entry, lines))
            except (ValueError, re.error) as error:
                reason = str(error).replace(repr(_END + "?")[1:-1], "")
                raise InvalidValue(_FIELD, str(folder / ".gitignore"), reason) from None
        return self._specs[folder]


def _for_one_entry(line: str) -> str:
    """Rewrite a pattern so that it matches only an entry's own path, followed by _END and its type.

    pathspec applies a folder's pattern to the folder's files too, but Git decides for each entry.
    The results differ after `!`, as with `data/**` and `!data/**/`.
    """
    text = line if line.endswith("\\ ") else line.rstrip(" ")
    body = text.removeprefix("!").removesuffix("/")
    # Git never matches a pattern that ends in a backslash.
    if not body or text.startswith("#") or body.endswith("\\"):
        return ""
    body = body if "/" in body else f"**/{body}"
    body += "/*" * body.endswith("/**")
    return "!" * text.startswith("!") + body + _END + ("d" if text.endswith("/") else "?")


def _lines(path: Path) -> list[str]:
    try:
        text = path.read_text("utf-8-sig", "surrogateescape")
    except FileNotFoundError, NotADirectoryError:
        return []
    except OSError as error:
        raise InvalidValue(_FIELD, str(path), f"cannot be read: {error.strerror}") from None
    if "\0" in text:
        raise InvalidValue(_FIELD, str(path), "must be saved as UTF-8")
    return text.split("\n")
