"""The patterns with which a task declares its outputs, such as `results` or `runs/*/score.csv`."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from fnmatch import fnmatchcase
from functools import reduce
from pathlib import PurePosixPath
from typing import Final

from mesos_py.errors import InvalidValue

MAX_PATTERNS: Final = 32
# The number of tasks whose outputs a task can start with.
MAX_SOURCES: Final = 8
_MAX_BYTES: Final = 255
# The start of the reason that an agent gives for a pattern that matches nothing.
NOT_WRITTEN: Final = "the task wrote no file for the output"


def parse(field: str, given: Sequence[str]) -> tuple[str, ...]:
    """Validate and normalize patterns. Raises InvalidValue."""
    if len(given) > MAX_PATTERNS:
        raise InvalidValue(field, len(given), f"must have at most {MAX_PATTERNS} entries")
    for text in given:
        path = PurePosixPath(text)
        if text.startswith(("/", "~/")) or ".." in path.parts or not path.parts:
            raise InvalidValue(field, text, "must name a file or folder inside the sandbox")
        if not text.isprintable() or len(text.encode()) > _MAX_BYTES:
            raise InvalidValue(field, text, f"must be printable text of at most {_MAX_BYTES} bytes")
        if found := re.search(r"\*\*|[$\\{]", text):
            reason = f"cannot contain {found[0]}; use / between names, and * for a part of a name"
            raise InvalidValue(field, text, reason)
    paths = dict.fromkeys(str(PurePosixPath(each)) for each in given)
    # Drop a pattern that lies inside a folder that another pattern selects.
    return tuple(
        each
        for each in paths
        if not reduce(Selection.below, each.split("/")[:-1], Selection(paths)).matched
    )


class Selection:
    """The patterns that can still match, at one place in a walk through a sandbox.

    Attributes:
        matched: The patterns that select this file, or this folder with everything in it.
    """

    def __init__(self, patterns: Iterable[str], depth: int = 0) -> None:
        self._patterns, self._depth = tuple(patterns), depth
        self.matched = [each for each in self._patterns if each.count("/") < depth]

    def below(self, name: str) -> Selection:
        """Return the selection for an entry of this folder."""
        depth = self._depth
        left = (
            each
            for each in self._patterns
            if each in self.matched or _matches(name, each.split("/")[depth])
        )
        return Selection(left, depth + 1)

    def rests(self) -> list[tuple[str, str]]:
        """Return each pattern that continues below this entry, with the part that remains."""
        unmatched = (each for each in self._patterns if each not in self.matched)
        return [(each, each.split("/", self._depth)[-1]) for each in unmatched]

    def includes(self, *, is_folder: bool) -> bool:
        """Return whether this entry is an output, or a folder that may contain one."""
        return bool(self._patterns if is_folder else self.matched)


def _matches(name: str, pattern: str) -> bool:
    # As in a shell, a wildcard does not match a leading dot, so `*` leaves out `.venv`.
    is_hidden = name.startswith(".") and not pattern.startswith(".")
    return name == pattern or (not is_hidden and fnmatchcase(name, pattern))
