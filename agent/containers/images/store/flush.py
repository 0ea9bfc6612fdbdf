"""Durability of unpacked layers. All functions block and raise OSError."""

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
# Concurrent calls share journal commits.
_THREADS: Final = 16


def fsync(path: Path) -> None:
    with closing(os.open(path, os.O_RDONLY)) as fd:
        os.fsync(fd)


def flush_trees(trees: Sequence[Path]) -> None:
    """Write trees of one file system to disk.

    syncfs also waits for all that other tasks have written, so only large trees use it.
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
    """Yield directories and regular files. Other entries are written with their directory."""
    pending = list(trees)
    while pending:
        yield (directory := pending.pop())
        with os.scandir(directory) as entries:
            for entry in entries:
                if entry.is_dir(follow_symlinks=False):
                    pending.append(Path(entry))
                elif entry.is_file(follow_symlinks=False):
                    yield Path(entry)
