"""Flush unpacked image layers to disk. All functions block and raise OSError."""

from __future__ import annotations

import errno
import itertools
import os
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from agent.os_level.sandbox import closing
from mesos_py.base import syscalls

MAX_FSYNCS: Final = 10_000
# Concurrent fsync calls are faster, because they share the file system's journal commits.
_THREADS: Final = 16


def fsync(path: Path) -> None:
    with closing(os.open(path, os.O_RDONLY)) as fd:
        os.fsync(fd)


def flush_trees(trees: Sequence[Path]) -> None:
    """Flush directory trees, all on one file system, to disk.

    Small trees get one fsync per file. Only large trees use syncfs, because syncfs also waits for
    the data that running tasks have written.
    """
    try:
        paths = list(itertools.islice(_walk(trees), MAX_FSYNCS + 1))
        if len(paths) <= MAX_FSYNCS:
            with ThreadPoolExecutor(_THREADS, "image-flush") as pool:
                list(pool.map(fsync, paths))
            return
    except OSError as error:
        if error.errno != errno.ENAMETOOLONG:
            raise
    with closing(os.open(trees[0], os.O_RDONLY)) as fd:
        syscalls.syncfs(fd)


def _walk(trees: Sequence[Path]) -> Iterator[Path]:
    """Yield the paths to fsync: directories and regular files.

    Other entries, such as symlinks, become durable with the fsync of their directory.
    """
    pending = list(trees)
    while pending:
        yield (directory := pending.pop())
        with os.scandir(directory) as entries:
            for entry in entries:
                if entry.is_dir(follow_symlinks=False):
                    pending.append(Path(entry))
                elif entry.is_file(follow_symlinks=False):
                    yield Path(entry)
