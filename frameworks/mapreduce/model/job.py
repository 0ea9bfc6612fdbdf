"""Job specifications and input splits, stored as JSON."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec


class Program(msgspec.Struct, frozen=True, kw_only=True):
    """A mapper, combiner or reducer. Exactly one field is set.

    Attributes:
        command: A command line, split with shell quoting but run without a shell. It runs in the
            task's working directory, which is first in PATH.
        function: A Python function serialized with cloudpickle.
    """

    command: str = ""
    function: bytes = b""


class Shipped(msgspec.Struct, frozen=True):
    """A file made available in each attempt's working directory.

    Attributes:
        url: The fsspec URL from which workers read it.
        name: Its name in the working directory.
        archive: Whether to extract it (zip or tar) into a directory called `name`.
        executable: Whether to make it executable.
    """

    url: str
    name: str
    archive: bool = False
    executable: bool = False


class JobSpec(msgspec.Struct, frozen=True, kw_only=True):
    """The immutable description of a submitted job.

    Attributes:
        inputs: URLs or paths of files, directories or globs.
        output: URL or path of the output directory to create.
        reducer: The reducer, or None for a map-only job (`reduces` is 0).
        partitioner: "hash" or "key-field" (KeyFieldBasedPartitioner).
        input_format: "text", "key-value" (KeyValueTextInputFormat) or "nline" (NLineInputFormat).
            With "nline", each line is prefixed by its byte offset and a tab, unless
            stream.map.input.ignoreKey is set.
        lazy_output: Whether to omit empty part files.
        conf: Job properties, under Hadoop's current names.
        staging: URL of the directory with `files/` (shipped files) and `job.json` (this record).
    """

    job_id: str
    name: str
    user: str
    inputs: tuple[str, ...]
    output: str
    mapper: Program
    combiner: Program | None = None
    reducer: Program | None = None
    reduces: int = 1
    partitioner: str = "hash"
    input_format: str = "text"
    output_format: str = "text"
    lazy_output: bool = False
    shipped: tuple[Shipped, ...] = ()
    env: Mapping[str, str] = {}
    conf: Mapping[str, str] = {}
    staging: str = ""
    submitted_s: float = 0.0


class Piece(msgspec.Struct, frozen=True):
    """A byte range of a file, which owns the lines that start within it.

    A `length` of -1 means all of an unsplittable file, such as a compressed one.
    """

    url: str
    start: int
    length: int


class Split(msgspec.Struct, frozen=True):
    """The input of one map: usually one piece, or several when small files are combined.

    Attributes:
        size: Bytes to read, as far as known.
        hosts: Hosts or agents that store the data, best first.
    """

    pieces: tuple[Piece, ...]
    size: int
    hosts: tuple[str, ...] = ()
