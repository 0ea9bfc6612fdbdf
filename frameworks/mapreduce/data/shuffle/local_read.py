"""Reading map output directly from local disk instead of over HTTP."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

from frameworks.mapreduce.data.shuffle.segments import read_raw
from frameworks.mapreduce.model.messages import MapOutput
from frameworks.runtime.fetching import FetchError, FetchFault


def is_local(output: MapOutput) -> bool:
    """Return whether the output's path is readable here and long enough.

    It may be an unrelated file with the same name, so the caller must verify the checksum.
    """
    try:
        with Path(output.path or "/").open("rb") as file:
            end = output.segment.offset + output.segment.length
            return os.fstat(file.fileno()).st_size >= end
    except OSError:
        return False


def read_local(output: MapOutput, skip: int = 0) -> Iterator[bytes]:
    """Yield a segment from the local file, starting at byte `skip`. Raises FetchError."""
    try:
        yield from read_raw(Path(output.path), output.segment, skip)
    except OSError as error:
        raise FetchError(output.path, str(error), FetchFault.OUTPUT) from None
