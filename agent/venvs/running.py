"""Run uv for the set-up step, and write the step's output."""

from __future__ import annotations

import contextlib
import errno
import os
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

NO_ROOM: Final = (errno.ENOSPC, errno.EDQUOT)


def run(argv: Sequence[str | Path], env: Mapping[str, str], *, is_silent: bool) -> None:
    """Run uv. Raises OSError if the disk is full, and CalledProcessError for other failures."""
    full = 0
    # uv names a full disk only in its output. On a terminal, let it draw its progress instead.
    output = 2 if os.isatty(2) and not is_silent else subprocess.PIPE
    with subprocess.Popen(
        argv, stdin=subprocess.DEVNULL, stdout=output, stderr=subprocess.STDOUT, env=env
    ) as process:
        for line in process.stdout or ():
            full = next((e for e in NO_ROOM if os.strerror(e).encode() in line), full)
            if not is_silent:
                _write(line)
    if process.returncode and full:
        raise OSError(full, os.strerror(full))
    if process.returncode:
        raise subprocess.CalledProcessError(process.returncode, argv)


def say(text: str) -> None:
    """Write a line to the task's stderr."""
    _write(f"mesos-py: {text}\n".encode(errors="backslashreplace"))


def _write(data: bytes) -> None:
    # A log on the full disk must not change the exit code.
    with contextlib.suppress(OSError):
        os.write(2, data)
