"""Temporary directories that do not outlive their process."""

from __future__ import annotations

import contextlib
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path


@contextlib.contextmanager
def temporary_directory(prefix: str) -> Iterator[Path]:
    """Create a private directory that is removed even if this process gets SIGKILL."""
    with tempfile.TemporaryDirectory(prefix=prefix) as directory:
        # This helper removes the directory once `read` returns, which happens when the parent
        # process closes the pipe or dies.
        argv = ["/bin/sh", "-c", 'read -r line; command -p rm -rf -- "$0"', directory]
        with subprocess.Popen(argv, stdin=subprocess.PIPE, start_new_session=True):
            yield Path(directory)
