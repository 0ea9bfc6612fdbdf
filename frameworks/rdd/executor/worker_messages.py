"""Messages between the executor's parent process and its workers."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from frameworks.rdd.protocol.messages import BlockId, MapOutput, Outcome, RunTask, pickle_by_fields

# --- To a worker ---------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Define:
    """A stage definition, sent before the worker's first task of that stage."""

    key: str
    blob: bytes
    outputs: Mapping[int, tuple[MapOutput, ...]]


@dataclass(frozen=True, slots=True)
class Run:
    task: RunTask


@dataclass(frozen=True, slots=True)
class Drop:
    """Tells a worker to discard finished stages, destroyed broadcasts and unpersisted RDDs."""

    stages: tuple[str, ...] = ()
    broadcasts: tuple[int, ...] = ()
    rdds: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class Paths:
    """The directory of added files and the entries to put on sys.path."""

    files: str
    paths: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Reply:
    """The reply to a worker's request. May carry file descriptors."""

    value: Any
    error: Exception | None = None


# --- From a worker -------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Ready:
    pid: int


@dataclass(frozen=True, slots=True)
class GetBlock:
    """Requests a local or remote block. The reply is False, or True with a descriptor."""

    block: BlockId


@dataclass(frozen=True, slots=True)
class GetBroadcast:
    """Requests a broadcast. The reply has its descriptor or an Unavailable error."""

    id: int


@dataclass(frozen=True, slots=True)
class Reserve:
    """Requests a total of `size_bytes` of memory for a block; the reply is True if granted.

    A size of 0 releases the reservation, and its reply is meaningless.
    """

    block: BlockId
    size_bytes: int


@dataclass(frozen=True, slots=True)
class PutBlock:
    """Hands a finished block to the executor.

    `path` is its file on disk, or "" if a memfd is attached. With `spill`, eviction moves the block
    to disk instead of dropping it.
    """

    block: BlockId
    size_bytes: int
    path: str
    spill: bool
    copies: int = 1


@dataclass(frozen=True, slots=True)
class Done:
    """Reports a task's outcome. A large result is attached as a descriptor."""

    task_id: int
    outcome: Outcome


ToWorker = Define | Run | Drop | Paths | Reply
FromWorker = Ready | GetBlock | GetBroadcast | Reserve | PutBlock | Done

pickle_by_fields(Define, Run, Drop, Paths, Reply)
pickle_by_fields(Ready, GetBlock, GetBroadcast, Reserve, PutBlock, Done)
