"""Find the lines of a requirements file that need attention before uv reads the file."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from mesos_py.config import textfiles

_INCLUDE: Final = re.compile(r"(?:--requirement|--constraint|-r|-c)[\s=]*(.+)")
_OWN_REQUIREMENT: Final = re.compile(r"mesos[-_]py(\[.*\])?\s*($|[<>=~;]|@\s*file:///)", re.I)
_EDITABLE: Final = re.compile(r"(?:-e|--editable)[\s=]*(?:git\+.*|(?:file://)?(/[^\[;#%$]*))")
_LOCAL_INDEX: Final = re.compile(r"(?:-f|--find-links)(?![\s=]*https?:)")
# The scheme, the credentials, and the host with the repository's path.
_GIT_URL: Final = re.compile(r"(git\+https?://)([^/\s]*@)?([^@#\s]+)")


def read(path: Path) -> list[str]:
    """Return the lines of a requirements file and of the files that it includes."""
    return list(_lines(path, set()))


def names_clients_mesos_py(lines: Iterable[str]) -> bool:
    """Return whether mesos-py is required from a place that only the client has."""
    return any(map(_OWN_REQUIREMENT.match, lines))


def has_local_wheels(lines: Iterable[str]) -> bool:
    """Return whether packages are looked up in a folder of wheels."""
    return any(map(_LOCAL_INDEX.match, lines))


def unusable_editable(lines: Iterable[str]) -> str:
    """Return an editable install of a Git URL or of a folder on the client, or ""."""
    for line in lines:
        found = _EDITABLE.fullmatch(line)
        if found and not os.path.exists(found[1] or ""):  # noqa: PTH110
            return line
    return ""


def with_credentials(pin: str, lines: Iterable[str]) -> str:
    """Give a reported Git requirement the credentials that `lines` have for its repository."""
    known = {each[3]: each[2] for line in lines for each in _GIT_URL.finditer(line) if each[2]}
    return _GIT_URL.sub(lambda url: url[1] + known.get(url[3], "") + url[3], pin)


def _lines(path: Path, seen: set[Path]) -> Iterator[str]:
    if not path.is_file() or path.resolve() in seen:
        return
    seen.add(path.resolve())
    # PowerShell's `pip freeze > requirements.txt` writes UTF-16.
    text = textfiles.decode(path.read_bytes(), "replace")
    text = re.sub(r"\\\r?\n", " ", re.sub(r"(^|(?<=\s))#[^\r\n]*", "", text))
    for line in filter(None, map(str.strip, text.splitlines())):
        yield line
        if found := _INCLUDE.fullmatch(line):
            yield from _lines(path.parent / found[1].strip("'\""), seen)
