"""Path resolution and globbing for `hadoop fs`.

`hdfs:///a` and `/a` are on the default file system (see `data.files`), and `a` means /user/NAME/a.
Other URLs are used as given. Results are displayed in the form that the user typed.
"""

from __future__ import annotations

import getpass
import itertools
import posixpath
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from frameworks.mapreduce.data import files

_SCHEME: Final = re.compile(r"([A-Za-z][A-Za-z0-9+.-]*://[^/]*)(/.*)?", re.DOTALL)
_MAGIC: Final = re.compile(r"[*?\[{]")
_BRACES: Final = re.compile(r"\{([^{}]*)\}")
HDFS: Final = "hdfs://"


@dataclass(frozen=True, slots=True)
class FsPath:
    """An fsspec file system and path, with the form of the path to display (`shown`)."""

    fs: Any
    path: str
    shown: str

    def child(self, path: str) -> FsPath:
        """Return the descendant at `path`, deriving its display form from this one."""
        rest = path[len(self.path.rstrip("/")) :].lstrip("/")
        shown = f"{self.shown.rstrip('/')}/{rest}" if self.shown else rest
        return replace(self, path=path, shown=shown)

    @property
    def name(self) -> str:
        return posixpath.basename(self.path.rstrip("/"))

    def info(self) -> Mapping[str, Any] | None:
        """Return the fsspec metadata, or None if the path does not exist."""
        try:
            found: Mapping[str, Any] = self.fs.info(self.path)
        except FileNotFoundError:
            return None
        return found

    def children(self) -> list[FsPath]:
        """Return the directory's entries, sorted by name."""
        return [self.child(str(each["name"]).rstrip("/")) for each in self.listing()]

    def listing(self) -> list[Mapping[str, Any]]:
        """Return the fsspec metadata of the directory's entries, sorted by name."""
        found = self.fs.ls(self.path, detail=True)
        return sorted(found, key=lambda each: str(each["name"]))


def resolve_path(text: str, conf: Mapping[str, str]) -> FsPath:
    """Resolve a path argument. Raises InvalidValue for an unknown file system."""
    fs, path = files.resolve(qualify(text), conf)
    return FsPath(fs, path.rstrip("/") or "/", text.rstrip("/") or "/")


def qualify(text: str) -> str:
    """Return the path as a URL, on the default file system if it has no scheme."""
    found = _SCHEME.fullmatch(text)
    if found is not None:
        return text
    logical = text if text.startswith("/") else posixpath.join("/user", getpass.getuser(), text)
    return HDFS + posixpath.normpath(logical)


def expand(text: str, conf: Mapping[str, str]) -> list[FsPath]:
    """Return the existing paths that a path or glob matches."""
    if not _MAGIC.search(text):
        found = resolve_path(text, conf)
        return [found] if found.info() is not None else []
    return list(itertools.chain.from_iterable(_matches(each, conf) for each in alternatives(text)))


def alternatives(text: str) -> Iterator[str]:
    """Expand braces, so that `a{b,c}` yields `ab` and `ac`."""
    found = _BRACES.search(text)
    if found is None:
        yield text
        return
    for word in found.group(1).split(","):
        yield from alternatives(text[: found.start()] + word + text[found.end() :])


def _matches(text: str, conf: Mapping[str, str]) -> Iterator[FsPath]:
    if not _MAGIC.search(text):
        found = resolve_path(text, conf)
        if found.info() is not None:
            yield found
        return
    # Display matches under the pattern's literal prefix.
    head, _, _ = text[: _MAGIC.search(text).start()].rpartition("/")  # type: ignore[union-attr]
    start = text.find("://")
    if start >= 0 and len(head) < start + 3:
        head = text[: start + 3]
    root = resolve_path(head or ("/" if text.startswith("/") else "."), conf)
    pattern = resolve_path(text, conf)
    shown = "" if not head and not text.startswith("/") else root.shown
    for path in sorted(root.fs.glob(pattern.path)):
        yield replace(root, shown=shown).child(str(path).rstrip("/"))
