"""Pickled messages between the driver and its executors.

wire.py checks the shared secret and protocol version before anything is unpickled. The link is
ordered and reliable; if it breaks, the executor and its tasks are lost.
"""

from __future__ import annotations

import operator
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, fields
from typing import Any, Final

# A block: ("rdd", rdd_id, split), ("broadcast", id, chunk), ("file", number, chunk) or
# ("result", task_id, 0).
BlockId = tuple[str, int, int]


@dataclass(frozen=True, slots=True)
class MapOutput:
    """The location of one map task's shuffle file.

    Attributes:
        path: The file's path on `host`.
        url: The file's URL on the agent's file server; "" in local mode.
        offsets: The offset of each partition and the end offset, as little-endian u64.
    """

    shuffle_id: int
    map_index: int
    executor_id: str
    host: str
    path: str
    url: str
    offsets: bytes


# --- From the driver -----------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class DefineStage:
    """Defines a stage attempt, before its first task on an executor.

    `key` identifies the attempt, `blob` is a pickled `StageWork`, and `outputs` lists the map
    outputs of each shuffle that it reads.
    """

    key: str
    blob: bytes
    outputs: Mapping[int, tuple[MapOutput, ...]]


@dataclass(frozen=True, slots=True)
class OmittedPayload:
    """Replaces a payload of `size` bytes that a cached partition makes unnecessary.

    On a cache miss the task reports FetchLost for shuffle `PAYLOAD` and is retried with all
    payloads.
    """

    size: int


PAYLOAD: Final = -1


@dataclass(frozen=True, slots=True)
class RunTask:
    """Launches a task. `task_id` is unique, and `attempt` counts from 0 per partition.

    `payloads` is a pickled dict of node id -> split -> payload or `OmittedPayload`.
    """

    task_id: int
    stage_key: str
    stage_id: int
    split: int
    attempt: int
    payloads: bytes
    properties: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class CancelTask:
    """Cancels a task. The executor reports Killed unless the task ends first."""

    task_id: int
    reason: str


@dataclass(frozen=True, slots=True)
class Forget:
    """Tells an executor to delete stages, cached RDDs, shuffles, broadcasts and task results.

    Unknown ids are ignored.
    """

    stages: tuple[str, ...] = ()
    rdds: tuple[int, ...] = ()
    shuffles: tuple[int, ...] = ()
    broadcasts: tuple[int, ...] = ()
    results: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class AddFiles:
    """Announces added files before any task that may need them.

    `files` maps each name to its blocks. `paths` lists the names to put on sys.path.
    """

    files: Mapping[str, tuple[BlockId, ...]]
    paths: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Locations:
    """The reply to `LocateBlocks`: the addresses of other executors that hold each block.

    The driver has all broadcasts and files and is not listed.
    """

    number: int
    addresses: Mapping[BlockId, tuple[str, ...]]


@dataclass(frozen=True, slots=True)
class Shutdown:
    """Tells an executor to kill its tasks, drop its cache and exit.

    With `delete_outputs`, it also deletes its shuffle outputs.
    """

    reason: str
    delete_outputs: bool = False


# --- From an executor ----------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Hello:
    """An executor's registration, sent first. `python` is `sys.version_info[:3]`."""

    executor_id: str
    host: str
    slots: int
    block_address: str
    python: tuple[int, int, int]
    agent_id: str = ""


@dataclass(frozen=True, slots=True)
class Metrics:
    """Metrics of one task. `run_s` is wall time in the worker; `cpu_s` includes child processes."""

    run_s: float = 0.0
    cpu_s: float = 0.0
    read_bytes: int = 0
    written_bytes: int = 0
    spilled_bytes: int = 0
    records: int = 0


@dataclass(frozen=True, slots=True)
class Succeeded:
    """The outcome of a successful task.

    Attributes:
        result: The pickled result, if it is small.
        result_block: The block to fetch for a large result of `result_bytes`.
        output: The output of a map task.
        accumulators: A pickled dict of accumulator id -> update, or b"".
    """

    result: bytes | None = None
    result_block: BlockId | None = None
    result_bytes: int = 0
    output: MapOutput | None = None
    accumulators: bytes = b""
    metrics: Metrics = field(default_factory=Metrics)


@dataclass(frozen=True, slots=True)
class Raised:
    """The outcome of a task that raised an exception.

    Attributes:
        traceback: The formatted traceback without engine frames.
        exception: The pickled exception, or b"" if it cannot be pickled.
        fatal: Whether a retry would also fail, as when the stage cannot be unpickled.
    """

    kind: str
    message: str
    traceback: str
    exception: bytes = b""
    fatal: bool = False
    metrics: Metrics = field(default_factory=Metrics)


@dataclass(frozen=True, slots=True)
class FetchLost:
    """The outcome of a task that could not fetch a map output. Not counted as a task failure.

    A `map_index` of -1 means all outputs of `executor_id`.
    """

    shuffle_id: int
    map_index: int
    executor_id: str
    message: str


@dataclass(frozen=True, slots=True)
class Killed:
    """The outcome of a cancelled task."""

    reason: str


@dataclass(frozen=True, slots=True)
class Died:
    """The outcome of a task whose worker died, for example from a signal or `os._exit`."""

    message: str


Outcome = Succeeded | Raised | FetchLost | Killed | Died


@dataclass(frozen=True, slots=True)
class TaskEnded:
    task_id: int
    outcome: Outcome


@dataclass(frozen=True, slots=True)
class CacheUpdate:
    """Reports cache changes: block -> (bytes, whether in memory), or None if dropped.

    Sent before the outcome of the task that created the block.
    """

    blocks: Mapping[BlockId, tuple[int, bool] | None]


@dataclass(frozen=True, slots=True)
class LocateBlocks:
    """Requests the locations of `wanted` blocks. `has` lists chunks that the sender now serves."""

    number: int
    wanted: tuple[BlockId, ...]
    has: tuple[BlockId, ...] = ()


@dataclass(frozen=True, slots=True)
class Heartbeat:
    """A periodic report of storage use and of the records read by each running task."""

    memory_bytes: int
    disk_bytes: int
    running: Mapping[int, int]
    peak_bytes: int = 0
    beats: int = 0


FromDriver = DefineStage | RunTask | CancelTask | Forget | AddFiles | Locations | Shutdown
FromExecutor = Hello | TaskEnded | CacheUpdate | LocateBlocks | Heartbeat


# --- Stages --------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class StageWork:
    """The computation that each task of a stage performs.

    With `shuffle`, the task writes its partition of `node` as a map output. Otherwise it returns
    `function(split, iterator)`.
    """

    node: Any
    shuffle: Any = None
    function: Any = None


def pickle_by_fields(*kinds: type) -> None:
    """Make dataclasses pickle as a constructor call with their field values.

    This is five times faster than the default for slotted dataclasses.
    """
    for kind in kinds:
        kind.__reduce__ = _reducer(kind)  # type: ignore[method-assign, assignment]


def _reducer(kind: type) -> Callable[[Any], tuple[Any, ...]]:
    names = [each.name for each in fields(kind)]
    values = operator.attrgetter(*names)
    one = len(names) == 1

    def reduce(record: Any) -> tuple[Any, ...]:
        return kind, ((values(record),) if one else values(record))

    return reduce


pickle_by_fields(
    MapOutput,
    DefineStage,
    RunTask,
    CancelTask,
    Forget,
    AddFiles,
    Locations,
    Shutdown,
    Hello,
    Metrics,
    Succeeded,
    Raised,
    FetchLost,
    Killed,
    Died,
    TaskEnded,
    CacheUpdate,
    LocateBlocks,
    Heartbeat,
)
