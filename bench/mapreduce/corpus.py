"""Benchmark input, built by repeating text files found on this machine."""

from __future__ import annotations

import hashlib
import os
import sysconfig
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from bench.processes import BenchFailed

# Documentation and license files of Debian packages.
_SHARED: Final = Path("/usr/share")
_NAMES: Final = ("copyright", "AUTHORS", "NEWS", "README")
_KINDS: Final = (".md", ".rst", ".txt")
# Third-party packages are excluded because they vary between machines.
_LEFT_OUT: Final = ("site-packages", "__pycache__")


@dataclass(frozen=True)
class Corpus:
    """A generated text corpus.

    Attributes:
        files: Consecutive parts of roughly equal size.
        size: Total size in bytes.
        source_size: Size of the source text before repetition.
        digest: Hex SHA-256 of the whole text.
    """

    files: tuple[Path, ...]
    size: int
    own_size: int
    digest: str


def write(directory: Path, size: int, files: int) -> Corpus:
    """Write `size` bytes to `files` files in a new directory, rounding down to whole lines."""
    directory.mkdir()
    sources = list(_sources())
    own_size = sum(path.stat().st_size for path in sources)
    if not own_size:
        raise BenchFailed("no source text found for the corpus")
    digest = hashlib.sha256()
    paths = []
    texts = _endless(sources)
    text = b""
    for number in range(files):
        paths.append(directory / f"text-{number:03}")
        room = size // files
        with paths[-1].open("wb") as file:
            while room:
                text = text or next(texts)
                cut = len(text) if len(text) <= room else text.rfind(b"\n", 0, room) + 1
                part, text = text[:cut], text[cut:]
                digest.update(part)
                file.write(part)
                room = room - cut if not text else 0
    made = sum(path.stat().st_size for path in paths)
    return Corpus(tuple(paths), made, own_size, digest.hexdigest())


def _sources() -> Iterator[Path]:
    yield from _beneath(Path(sysconfig.get_path("stdlib")), (), (".py",))
    yield from _beneath(_SHARED, _NAMES, _KINDS)


def _beneath(top: Path, names: tuple[str, ...], kinds: tuple[str, ...]) -> Iterator[Path]:
    for directory, below, files in os.walk(top):
        below[:] = sorted(set(below).difference(_LEFT_OUT))
        for name in sorted(files):
            path = Path(directory, name)
            wanted = name in names or path.suffix in kinds
            if wanted and path.is_file() and not path.is_symlink() and os.access(path, os.R_OK):
                yield path


def _endless(sources: list[Path]) -> Iterator[bytes]:
    """Cycle through the files forever, yielding each one's newline-terminated content."""
    while True:
        for path in sources:
            # MapReduce drops byte order marks and ends lines at CR; the other engines do not.
            text = path.read_bytes().replace(b"\xef\xbb\xbf", b"").replace(b"\r", b"")
            if text:
                yield text if text.endswith(b"\n") else text + b"\n"
