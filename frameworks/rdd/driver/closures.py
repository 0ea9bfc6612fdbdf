"""Stage serialization, with explanations for unpicklable closures.

Iterative programs build lineages too deep for pickle's recursion, so a stage is pickled as a flat
list of nodes and the indexes of their parents.
"""

from __future__ import annotations

import copy
import io
import pickle
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, Final

from frameworks.rdd.api.call_site import caller
from frameworks.rdd.broadcasts import Broadcast
from frameworks.rdd.compute.lineage import Node, ShuffleDependency
from frameworks.rdd.compute.snapshots import Snapshot
from frameworks.rdd.core.runner import Runner
from frameworks.rdd.core.stages import Plan
from frameworks.rdd.driver.pickle_diagnostics import Culprit, find
from frameworks.rdd.errors import NotPicklable
from frameworks.rdd.executor.blocks import frames
from frameworks.rdd.executor.pickling import Buffers, load_result
from frameworks.rdd.protocol.messages import StageWork
from frameworks.runtime import sources
from mesos_py.errors import shortened
from mesos_py.telemetry import logs

log = logs.get("rdd.closures")

# Source text is not sent for the engine's own modules.
_PACKAGE_DIR: Final = str(Path(__file__).parents[1])


# Warn above this size: unlike a broadcast, a closure is resent for every stage.
LARGE_BYTES: Final = 1 << 20

# Stack depth reserved for user functions, and for each node of a stage.
FRAMES: Final = 900
FRAMES_PER_NODE: Final = 12

_DRIVER_ONLY: Final[dict[str, str]] = {
    "RDD": (
        "an RDD cannot be used inside a function that runs in tasks, as in rdd1.map(lambda x: "
        "rdd2.count() * x): only the driver can call transformations and actions. Collect the "
        "data first, or join the two RDDs"
    ),
    "SparkContext": (
        "a SparkContext cannot be used inside a function that runs in tasks: only the driver has it"
    ),
}


class _Pickler(sources.Pickler):
    """A pickler that records broadcasts and rejects driver-only objects with an explanation."""

    def __init__(self, file: io.BytesIO, **options: Any) -> None:
        super().__init__(file, **options)
        self.broadcasts: list[Broadcast[Any]] = []

    def reducer_override(self, obj: Any) -> Any:
        if type(obj) is Broadcast:
            self.broadcasts.append(obj)
        elif type(obj) is Snapshot:
            self.files.update(obj.files)
        if (explanation := driver_only(obj)) is not None:
            raise NotPicklable(explanation)
        return super().reducer_override(obj)


def driver_only(obj: object) -> str | None:
    """Return the error message for a driver-only object, or None for any other object."""
    for kind in type(obj).__mro__:
        if kind.__module__.startswith("frameworks.rdd.") and kind.__name__ in _DRIVER_ONLY:
            return _DRIVER_ONLY[kind.__name__]
    return None


def dumps(obj: object, buffers: Buffers | None = None) -> bytes:
    """Serialize `obj` with cloudpickle. Raises NotPicklable or any pickling error."""
    content = io.BytesIO()
    _Pickler(content, protocol=5, buffer_callback=buffers).dump(obj)
    return content.getvalue()


def _dumps_with_sources(parts: Sequence[Any]) -> bytes:
    """Pickle `parts` and their source text so that unpickling calls `assemble`."""
    content = io.BytesIO()
    pickler = _Pickler(content, protocol=5)
    pickler.dump(_FlatStage(*parts, sources.SourceTexts(pickler.files, _PACKAGE_DIR)))
    return content.getvalue()


def serialize_stage(
    plan: Plan, *, shuffle: ShuffleDependency | None = None, function: Any = None, what: str = ""
) -> bytes:
    """Serialize a stage into a blob that unpickles as a `StageWork`.

    `what` names the action in messages. Logs a warning if the blob is large. Raises NotPicklable
    with the offending object and the path to it.
    """
    numbers = {node.id: number for number, node in enumerate(plan.nodes)}
    links = [
        () if node.checkpoint else tuple(numbers[parent.id] for parent in node.parents)
        for node in plan.nodes
    ]
    try:
        blob = _dumps_with_sources(
            ([_without_parents(node) for node in plan.nodes], links, shuffle, function)
        )
    except Exception as error:
        raise _explain_error(plan.nodes, shuffle, function, what, error) from error
    if len(blob) > LARGE_BYTES:
        _warn_large(what or plan.node.name, blob)
    return blob


def snapshot(
    values: list[Any],
    runner: Runner,
    *,
    nodes: Sequence[Node] = (),
    shuffle: ShuffleDependency | None = None,
) -> Snapshot:
    """Pickle `values`, the functions of `nodes` or `shuffle`.  Raises NotPicklable."""
    content = io.BytesIO()
    pickler = _Pickler(content, protocol=5)
    try:
        pickler.dump(values)
    except Exception as error:
        raise _explain_error(nodes, shuffle, None, "", error) from error
    blob = content.getvalue()
    if len(blob) <= LARGE_BYTES:
        return Snapshot(blob, pickler.broadcasts, pickler.files)
    _warn_large(caller()[0], blob)
    # Otherwise each stage of an iterative program would carry one copy per earlier iteration.
    shared: Broadcast[Any] = Broadcast(runner.broadcast(pickle.PickleBuffer(blob)), None, runner)
    return Snapshot(shared, pickler.broadcasts, pickler.files)


def _warn_large(action: str, blob: bytes) -> None:
    log.warning(
        "large closure: what it captures is sent to every executor; use a broadcast",
        action=action,
        mb=round(len(blob) / (1 << 20), 1),
    )


def serialize_broadcast(value: object) -> bytes:
    """Serialize a broadcast value in a form that workers can mmap. Raises NotPicklable."""
    try:
        return frames.encode_value(value, dumps)
    except Exception as error:
        culprit = find("the value", value, dumps, enough=driver_only)
        if culprit is None:
            raise NotPicklable(f"a broadcast cannot be sent: {error}") from error
        raise _culprit_error(culprit, "a broadcast cannot be sent to workers") from error


class _FlatStage:
    """A flattened stage that unpickles as a StageWork."""

    def __init__(self, *parts: Any) -> None:
        self._parts = parts

    def __reduce__(self) -> tuple[Any, ...]:
        return assemble, self._parts


def assemble(
    nodes: Sequence[Node],
    links: Sequence[tuple[int, ...]],
    shuffle: ShuffleDependency | None,
    function: Any,
    texts: dict[str, str],
) -> StageWork:
    """Rebuild a flattened stage in a worker.

    Increases the recursion limit if necessary, because each node adds nested iterators.
    """
    sources.register_sources(texts)
    needed = FRAMES + FRAMES_PER_NODE * len(nodes)
    if sys.getrecursionlimit() < needed:
        sys.setrecursionlimit(needed)
    for node, parents in zip(nodes, links, strict=True):
        node.parents = tuple(nodes[number] for number in parents)
    return StageWork(nodes[-1], shuffle, function)


def _without_parents(node: Node) -> Node:
    """Return a copy of `node` without its parents."""
    single = copy.copy(node)
    single.parents = ()
    if node.checkpoint:
        single.shuffle = None
    return single


# --- Error messages ------------------------------------------------------------------------------


def _explain_error(
    nodes: Sequence[Node],
    shuffle: ShuffleDependency | None,
    function: Any,
    what: str,
    error: Exception,
) -> NotPicklable:
    """Build an error that names the unpicklable object and the references leading to it."""
    culprit = _find_culprit(nodes, shuffle, function)
    if culprit is None:
        text = f"cannot be sent to workers: {type(error).__name__}: {shortened(error)}"
        return NotPicklable(f"{what or 'a function'} {text}")
    return _culprit_error(culprit, "cannot be sent to workers")


def _culprit_error(culprit: Culprit, what: str) -> NotPicklable:
    place = f" ({culprit.place})" if culprit.place else ""
    explanation = driver_only(culprit.obj)
    detail = explanation or f"{type(culprit.error).__name__}: {shortened(culprit.error)}"
    return NotPicklable(
        f"{what}: {culprit.described}{place}, reached by {' -> '.join(culprit.path)}: {detail}",
        path=culprit.path,
    )


def _find_culprit(
    nodes: Sequence[Node], shuffle: ShuffleDependency | None, function: Any
) -> Culprit | None:
    for name, part, place in _parts(nodes, shuffle, function):
        if (culprit := find(name, part, dumps, place=place, enough=driver_only)) is not None:
            return culprit
    return None


def _parts(
    nodes: Sequence[Node], shuffle: ShuffleDependency | None, function: Any
) -> Iterable[tuple[str, object, str]]:
    """Yield (description, object, call site) for each part of a stage."""
    if function is not None:
        yield "the action's function", function, ""
    for node in reversed(nodes):
        name = f"{node.name or type(node).__name__} (RDD {node.id})"
        yield name, _without_parents(node), node.place
    if shuffle is not None:
        yield f"shuffle {shuffle.shuffle_id}", shuffle, ""


# --- Python versions -----------------------------------------------------------------------------


def python_mismatch(python: tuple[int, int, int]) -> str:
    """Explain why an executor's Python version is incompatible, or return "".

    Functions are sent as bytecode, which is stable only within a minor version.
    """
    ours = sys.version_info[:3]
    if python[:2] == ours[:2]:
        return ""
    return (
        f"the driver runs Python {'.'.join(map(str, ours))} and the executor "
        f"{'.'.join(map(str, python))}: functions can only be sent between the same minor "
        "version; set spark.pyspark.python to a Python of the driver's version"
    )


def load_exception(pickled: bytes) -> BaseException | None:
    """Unpickle a task's exception, or return None if that is not possible."""
    if not pickled:
        return None
    try:
        found = load_result(pickled)
    except Exception:
        log.debug("cannot unpickle task exception", exc_info=True)
        return None
    return found if isinstance(found, BaseException) else None
