"""Pickling of calls, results and exceptions in chunks."""

from __future__ import annotations

import contextlib
import dis
import functools
import hashlib
import io
import os
import pickle
import sys
import traceback
import weakref
from collections import ChainMap
from collections.abc import Callable, Iterable, Iterator
from types import CodeType, FunctionType, ModuleType
from typing import IO, Any, ClassVar, Final

import cloudpickle

from mesos_py.futures.wire import CHUNK_BYTES, WORKER_PACKAGE

# The client and its workers have different names for the modules that pickles refer to.
_LOCAL_NAMES: Final = {
    f"{package}.futures.{module}": f"{__package__}.{module}"
    for package in ("mesos_py", WORKER_PACKAGE)
    for module in ("pickling", "runner")
}
_HELPER_MODULES: Final = (__name__, cloudpickle.Pickler.__module__)
_SCALARS: Final = (int, float, str, bytes, bool, type(None))

# A random key identifies each of the script's `lru_cache` functions across processes.
_cache_keys: weakref.WeakKeyDictionary[Any, bytes] = weakref.WeakKeyDictionary()
_cached_functions: dict[bytes, Any] = {}
# The classes and top-level functions that the client has pickled by value, with their keys. The
# client keeps them alive, because a result may refer to them after a notebook has redefined them.
_sent: dict[Any, bytes] = {}
# A worker's copies of those definitions.
_received: weakref.WeakKeyDictionary[Any, bytes] = weakref.WeakKeyDictionary()
_definitions: weakref.WeakValueDictionary[bytes, Any] = weakref.WeakValueDictionary()
# The script's globals that have been sent together with a function that assigns a global.
_stateful: set[str] = set()


class ChunkWriter:
    """A writable file that passes each full chunk to `emit`, and keeps the last chunk in `rest`."""

    def __init__(self, emit: Callable[[bytes], object]) -> None:
        self._emit = emit
        self.rest = b""

    def write(self, data: bytes) -> None:
        # Flatten the buffer to bytes, because the pickler passes large arrays as multi-dimensional
        # buffers.
        view = pickle.PickleBuffer(data).raw()
        # Give a large buffer its own chunks, which are then the same in every call that has it.
        if is_large := len(view) >= CHUNK_BYTES // 2:
            self.end_chunk()
        while len(view) > (room := CHUNK_BYTES - len(self.rest)):
            self._emit(self.rest + view[:room])
            self.rest, view = b"", view[room:]
        self.rest += view
        if is_large:
            self.end_chunk()

    def end_chunk(self) -> None:
        if self.rest:
            self._emit(self.rest)
            self.rest = b""


class _ChunkReader(io.RawIOBase):
    def __init__(self, chunks: Iterator[bytes]) -> None:
        self._chunks = filter(None, chunks)
        self._view = memoryview(b"")

    def readable(self) -> bool:
        return True

    def readinto(self, target: Any) -> int:
        view = self._view or memoryview(next(self._chunks, b""))
        count = min(len(target), len(view))
        target[:count], self._view = view[:count], view[count:]
        return count


def open_chunks(chunks: Iterator[bytes]) -> IO[bytes]:
    """Return a file that reads the chunks as they are needed."""
    return io.BufferedReader(_ChunkReader(chunks))


class Unpickler(pickle.Unpickler):
    """An unpickler for values that the client and a worker send each other."""

    def find_class(self, module: str, name: str) -> Any:
        return super().find_class(_LOCAL_NAMES.get(module, module), name)


def main_globals() -> dict[str, Any]:
    """Return the global variables of this process's main module."""
    return vars(sys.modules["__main__"])


class _MainGlobals:
    def __reduce__(self) -> tuple[Any, ...]:
        return main_globals, ()


def _reduce_code(code: CodeType) -> tuple[Any, ...]:
    """Pickle a code object with its real file name, which tracebacks need.

    Recent versions of cloudpickle replace the name with a placeholder.
    """
    build, args = cloudpickle.Pickler.dispatch_table[CodeType](code)
    return build, tuple(
        code.co_filename if type(each) is str and each == "<dynamic-code>" else each
        for each in args
    )


def _reduce_cached_function(cached: Any) -> str | tuple[Any, ...]:
    """Pickle the script's `lru_cache` functions by value, because a worker cannot import them."""
    if cached.__module__ != "__main__":
        return str(cached.__qualname__)
    key = _cache_keys.setdefault(cached, os.urandom(16))
    return _load_cached_function, (key, cached.__wrapped__, cached.cache_parameters())


def _load_cached_function(key: bytes, function: Any, parameters: dict[str, Any]) -> Any:
    """Unpickle an `lru_cache` function, reusing any earlier copy so that its cache persists."""
    cached = _cached_functions.setdefault(key, functools.lru_cache(**parameters)(function))
    _cache_keys[cached] = key
    return cached


class _Pickler(cloudpickle.Pickler):  # type: ignore[misc]
    """A cloudpickle pickler that keeps source file names and supports the `functools` caches."""

    dispatch_table: ClassVar[Any] = ChainMap(
        {
            CodeType: _reduce_code,
            functools._lru_cache_wrapper: _reduce_cached_function,
        },
        cloudpickle.Pickler.dispatch_table,
    )


class _CallPickler(_Pickler):
    """Pickles the script's definitions with keys, by which results can refer to them."""

    def __init__(self, writer: ChunkWriter) -> None:
        super().__init__(writer)
        # Make all unpickled functions share the worker's `__main__` globals, so that calls see the
        # variables that the initializer set.
        self.globals_ref[id(main_globals())] = _MainGlobals()
        self.sent_globals: dict[str, Any] = {}
        self.assigns_globals = False
        self.sent_definitions: dict[str, bytes] = {}

    def reducer_override(self, obj: Any) -> Any:
        # Every call refers to several helpers. Skip cloudpickle's slow check of each one.
        if type(obj) is FunctionType and obj.__module__ in _HELPER_MODULES:
            return NotImplemented
        reduced = super().reducer_override(obj)
        # cloudpickle reduces a class or function that it sends by value to six items.
        if reduced is NotImplemented or len(reduced) < 6:
            return reduced
        if isinstance(obj, FunctionType) and obj.__globals__ is main_globals():
            self.sent_globals |= reduced[2][1]["__globals__"]
            self.assigns_globals |= _assigns_globals(obj.__code__)
        is_global = main_globals().get(obj.__qualname__) is obj
        if not (is_global or isinstance(obj, type)):
            return reduced
        key = _sent.get(obj) or _sent.setdefault(obj, os.urandom(16))
        _definitions[key] = obj
        if is_global:
            self.sent_definitions[f"def {obj.__qualname__}"] = key
        return _load_definition, (key, *reduced[:2]), *reduced[2:]

    def state_digests(self) -> dict[str, bytes]:
        """Return digests by which a worker can tell whether to keep the globals that calls set.

        Definitions are included, because a notebook may redefine the function that set a global.
        """
        if self.assigns_globals:
            code = (FunctionType, ModuleType, type)
            data = [name for name, each in self.sent_globals.items() if not isinstance(each, code)]
            _stateful.update(data, self.sent_definitions)
        if not _stateful:
            return {}
        digests = {k: _digest(v) for k, v in self.sent_globals.items() if k in _stateful}
        return digests | {k: v for k, v in self.sent_definitions.items() if k in _stateful}


def _assigns_globals(code: CodeType) -> bool:
    return dis.opmap["STORE_GLOBAL"] in code.co_code[::2] or any(
        _assigns_globals(each) for each in code.co_consts if isinstance(each, CodeType)
    )


class ResultPickler(_Pickler):
    """Pickles the client's definitions by reference.

    Unpickling a class by value would replace the methods of the client's class with copies, which
    see the worker's global variables.
    """

    def reducer_override(self, obj: Any) -> Any:
        if issubclass(type(obj), type | FunctionType) and obj in _received:
            return _find_definition, (_received[obj],)
        return super().reducer_override(obj)


def _load_definition(key: bytes, build: Callable[..., Any], args: tuple[Any, ...]) -> Any:
    definition = build(*args)
    _received[definition] = key
    _definitions.setdefault(key, definition)
    return definition


def _find_definition(key: bytes) -> Any:
    return _definitions[key]


def _dumps(value: object) -> bytes:
    ResultPickler(file := io.BytesIO()).dump(value)
    return file.getvalue()


def dump(value: object) -> list[bytes]:
    """Pickle a value for a worker."""
    chunks: list[bytes] = []
    writer = ChunkWriter(chunks.append)
    _CallPickler(writer).dump(value)
    return [*chunks, writer.rest]


def dump_for_call(value: object, parts: Iterable[object], emit: Callable[[bytes], object]) -> None:
    """Pickle a call's function or arguments for `load_for_call`, and pass the chunks to `emit`.

    The output is a series of pickles with one memo: a list for each part, a tuple with the value,
    and a dict of digests. `parts` are objects inside `value`. Pickling each part by itself makes
    its chunks independent of the length of the other arguments.
    """
    writer = ChunkWriter(emit)
    pickler = _CallPickler(writer)
    for part in parts:
        if type(part) not in _SCALARS:
            pickler.dump([part])
            writer.end_chunk()
    pickler.dump((value,))
    pickler.dump(pickler.state_digests())
    writer.end_chunk()


def _digest(value: object) -> bytes:
    digest = hashlib.sha256()
    writer = ChunkWriter(digest.update)
    _CallPickler(writer).dump(value)
    writer.end_chunk()
    return digest.digest()


def load_for_call(file: IO[bytes]) -> tuple[Any, dict[str, bytes]]:
    """Return a value, and the digests of the globals in which calls may keep state."""
    unpickler = Unpickler(file)
    while type(item := unpickler.load()) is list:
        pass
    return item[0], unpickler.load()


def load(chunks: list[Any]) -> Any:
    """Unpickle a value from buffers. If there are several, free each one once it has been read."""
    if len(chunks) == 1:
        return Unpickler(io.BytesIO(chunks[0])).load()
    return Unpickler(open_chunks(chunks.pop(0) for _ in range(len(chunks)))).load()


def pack_exception(error: BaseException) -> tuple[bytes, str]:
    """Return a pickled exception and its traceback text. The pickle is empty if pickling fails."""
    text = "".join(traceback.format_exception(error)).rstrip()
    with contextlib.suppress(Exception):
        data = _dumps(error)
        copy = pickle.loads(data)
        # Check that the copy matches. Unpickling passes `args` to the exception's constructor,
        # which may expect different arguments.
        is_standard = type(error).__reduce__ is BaseException.__reduce__
        if type(copy) is type(error) and not (is_standard and str(copy) != str(error)):
            return data, text
    with contextlib.suppress(Exception):
        return _dumps(_ExceptionParts(error)), text
    return b"", text


class _ExceptionParts:
    """A wrapper that unpickles as a copy of an exception, without calling its constructor."""

    def __init__(self, error: BaseException) -> None:
        self._error = error

    def __reduce__(self) -> tuple[Any, ...]:
        state = {name: _picklable(value) for name, value in vars(self._error).items()}
        return _rebuild, (type(self._error), tuple(map(_picklable, self._error.args)), state)


def _rebuild(
    kind: type[BaseException], args: tuple[Any, ...], state: dict[str, Any]
) -> BaseException:
    error = kind.__new__(kind, *args)
    error.args = args
    vars(error).update(state)
    return error


def _picklable(value: object) -> object:
    try:
        pickle.loads(_dumps(value))
    except Exception:
        return repr(value)
    return value
