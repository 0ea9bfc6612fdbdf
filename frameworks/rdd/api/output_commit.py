"""All-or-nothing output of an RDD to a directory.

Each task attempt writes its own file in `DIRECTORY/_temporary/JOB`. The driver moves the file of
each partition's accepted attempt into place and then writes `_SUCCESS`. Files of other attempts are
removed with the temporary directory.
"""

from __future__ import annotations

import contextlib
import itertools
import uuid
from collections.abc import Callable, Iterator
from functools import partial
from typing import IO, TYPE_CHECKING, Any, Final

import cloudpickle

from frameworks.rdd.compute.paths import resolve, wrap_codec
from frameworks.rdd.taskcontext import TaskContext
from mesos_py.errors import AlreadyExists

if TYPE_CHECKING:
    from frameworks.rdd.api.jobs import JobContext
    from frameworks.rdd.compute.lineage import Node

SUCCESS: Final = "_SUCCESS"
TEMPORARY: Final = "_temporary"
_BATCH: Final = 256

# Writes the elements of one partition to a file.
Writer = Callable[[IO[bytes], Iterator[Any]], None]


def save(ctx: JobContext, node: Node, directory: str, writer: Writer, extension: str) -> None:
    """Write each partition to a `part-NNNNN` file in a new directory.

    Raises AlreadyExists if `directory` exists. If the job fails, the directory is removed.
    """
    fs, root = resolve(directory)
    try:
        if fs.exists(root):
            raise FileExistsError
        fs.makedirs(root, exist_ok=False)
    except FileExistsError:
        raise AlreadyExists(
            f"Output directory {directory} already exists", path=directory
        ) from None
    attempts = f"{root}/{TEMPORARY}/{uuid.uuid4().hex}"
    try:
        fs.makedirs(attempts, exist_ok=True)
        function = partial(_write, directory, attempts, writer, extension)
        for split, written in enumerate(ctx.run(node, function)):
            fs.mv(written, f"{root}/{part_name(split)}{extension}")
        with contextlib.suppress(FileNotFoundError):  # object stores have no directories
            fs.rm(f"{root}/{TEMPORARY}", recursive=True)
        fs.makedirs(root, exist_ok=True)
        with fs.open(f"{root}/{SUCCESS}", "wb"):
            pass
    except BaseException:
        with contextlib.suppress(OSError):
            fs.rm(root, recursive=True)
        raise


def part_name(split: int) -> str:
    return f"part-{split:05}"


# --- Task side -----------------------------------------------------------------------------------


def _write(
    directory: str,
    attempts: str,
    writer: Writer,
    extension: str,
    split: int,
    elements: Iterator[Any],
) -> str:
    """Write a partition to this attempt's temporary file and return its path."""
    fs, _ = resolve(directory)
    context = TaskContext.get()
    assert context is not None, "not running in a task"
    path = f"{attempts}/{part_name(split)}-{context.taskAttemptId()}{extension}"
    with fs.open(path, "wb") as file:
        with wrap_codec(file, extension, "wb") as packed:
            writer(packed, elements)
    return path


def write_text(file: IO[bytes], elements: Iterator[Any]) -> None:
    """Write one line per element: bytes unchanged, anything else converted with `str`."""
    for each in elements:
        line = each if isinstance(each, bytes) else str(each).encode()
        file.write(line + b"\n")


def write_pickles(batch: int, file: IO[bytes], elements: Iterator[Any]) -> None:
    """Write the elements as consecutive pickled lists of `batch` elements (0 means 256)."""
    size = batch if batch > 0 else _BATCH
    while items := list(itertools.islice(elements, size)):
        file.write(cloudpickle.dumps(items, protocol=5))
