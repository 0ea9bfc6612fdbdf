"""Merging of sorted run files with GNU sort, in byte order (see `keys`)."""

from __future__ import annotations

import errno
import os
import subprocess
import tempfile
from collections.abc import Generator, Iterable, Iterator
from pathlib import Path
from typing import Final

_READ: Final = 1 << 18
# Files merged per pass. With more, sort writes intermediate files.
_MERGE_FACTOR: Final = 256
_MIN_MEMORY: Final = 1 << 20


def merge(paths: Iterable[Path], directory: Path, memory_bytes: int) -> Generator[bytes]:
    """Merge sorted files and yield blocks of lines, using `directory` for temporary files.

    Close the generator if it is not exhausted. Raises OSError if a file or the sort program is
    missing, or the disk is full.
    """
    with tempfile.TemporaryDirectory(prefix="merge-", dir=directory) as own:
        names = Path(own) / "names"
        names.write_bytes(b"".join(bytes(path.absolute()) + b"\0" for path in paths))
        command = [
            "sort",
            "--merge",
            f"--batch-size={_MERGE_FACTOR}",
            f"--buffer-size={max(memory_bytes, _MIN_MEMORY)}b",
            f"--temporary-directory={own}",
            f"--files0-from={names}",
        ]
        errors = Path(own) / "errors"
        with errors.open("wb") as stderr:
            process = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=stderr,
                env={"LC_ALL": "C", "PATH": os.environ.get("PATH", os.defpath)},
            )
        output = process.stdout
        assert output is not None
        try:
            # Batch sort's small writes into larger blocks.
            yield from whole_lines(iter(lambda: output.read(_READ), b""))
            if code := process.wait():
                raise _failed(code, errors.read_bytes())
        finally:
            process.kill()
            process.wait()
            output.close()


def _failed(code: int, stderr: bytes) -> OSError:
    text = stderr.decode("utf-8", "replace").strip()
    full = os.strerror(errno.ENOSPC) in text
    return OSError(errno.ENOSPC if full else errno.EIO, f"sort exited with {code}: {text}")


def whole_lines(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Regroup chunks into blocks that end at line boundaries."""
    rest: list[bytes] = []
    for chunk in chunks:
        if end := chunk.rfind(b"\n") + 1:
            rest.append(chunk[:end])
            yield b"".join(rest)
            rest = [chunk[end:]] if end < len(chunk) else []
        else:
            rest.append(chunk)
    if rest:
        yield b"".join(rest)


def remove(paths: Iterable[Path]) -> None:
    """Delete files, ignoring missing ones."""
    for path in paths:
        path.unlink(missing_ok=True)
