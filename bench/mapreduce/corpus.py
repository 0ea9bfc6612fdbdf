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
_SUFFIXES: Final = (".md", ".rst", ".txt")
# Third-party packages are excluded because they vary between machines.
_EXCLUDED: Final = ("site-packages", "__pycache__")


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
    source_size: int
    digest: str


def write(directory: Path, size: int, files: int) -> Corpus:
    """Write `size` bytes to `files` files in a new directory, rounding down to whole lines."""
    directory.mkdir()
    sources = list(_sources())
    source_size = sum(path.stat().st_size for path in sources)
    if not source_size:
        raise BenchFailed("no source text found for the corpus")
    digest = hashlib.sha256()
    paths = []
    texts = _cycle_texts(sources)
    text = b""
    for number in range(files):
        paths.append(directory / f"text-{number:03}")
        remaining = size // files
        with paths[-1].open("wb") as file:
            while remaining:
                text = text or next(texts)
                cut = len(text) if len(text) <= remaining else text.rfind(b"\n", 0, remaining) + 1
                part, text = text[:cut], text[cut:]
                digest.update(part)
                file.write(part)
                remaining = remaining - cut if not text else 0
    output = sum(path.stat().st_size for path in paths)
    return Corpus(tuple(paths), output, source_size, digest.hexdigest())


def _sources() -> Iterator[Path]:
    yield from _find_files(Path(sysconfig.get_path("stdlib")), (), (".py",))
    yield from _find_files(_SHARED, _NAMES, _SUFFIXES)


def _find_files(top: Path, names: tuple[str, ...], kinds: tuple[str, ...]) -> Iterator[Path]:
    for directory, below, files in os.walk(top):
        below[:] = sorted(set(below).difference(_EXCLUDED))
        for name in sorted(files):
            path = Path(directory, name)
            expected = name in names or path.suffix in kinds
            if expected and path.is_file() and not path.is_symlink() and os.access(path, os.R_OK):
                yield path


def _cycle_texts(sources: list[Path]) -> Iterator[bytes]:
    """Cycle through the files forever, yielding each one's newline-terminated content."""
    while True:
        for path in sources:
            # MapReduce drops byte order marks and ends lines at CR; the other engines do not.
            text = path.read_bytes().replace(b"\xef\xbb\xbf", b"").replace(b"\r", b"")
            if text:
                yield text if text.endswith(b"\n") else text + b"\n"
