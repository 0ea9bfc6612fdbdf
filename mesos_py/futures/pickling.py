"""Pickling of calls, results and exceptions in chunks."""

from __future__ import annotations

import contextlib
import functools
import io
import os
import pickle
import sys
import traceback
import weakref
from collections import ChainMap
from collections.abc import Callable, Iterator
from types import CodeType, FunctionType
from typing import IO, Any, ClassVar

import cloudpickle

from mesos_py.futures.wire import CHUNK_BYTES

# A random key identifies each of the script's `lru_cache` functions across processes.
_cache_keys: weakref.WeakKeyDictionary[Any, bytes] = weakref.WeakKeyDictionary()
_cached_functions: dict[bytes, Any] = {}
# The classes and top-level functions that the client has pickled by value, with their keys. The
# client keeps them alive, because a result may refer to them after a notebook has redefined them.
_sent: dict[Any, bytes] = {}
# A worker's copies of those definitions.
_received: weakref.WeakKeyDictionary[Any, bytes] = weakref.WeakKeyDictionary()
_definitions: weakref.WeakValueDictionary[bytes, Any] = weakref.WeakValueDictionary()


class ChunkWriter:
    """A writable file that passes each full chunk to `emit`, and keeps the last chunk in `rest`."""

    def __init__(self, emit: Callable[[bytes], object]) -> None:
        self._emit = emit
        self.rest = b""

    def write(self, data: bytes) -> None:
        # Flatten the buffer to bytes, because the pickler passes large arrays as multi-dimensional
        # buffers.
        view = pickle.PickleBuffer(data).raw()
        while len(view) > (room := CHUNK_BYTES - len(self.rest)):
            self._emit(self.rest + view[:room])
            self.rest, view = b"", view[room:]
        self.rest += view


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


def _reduce_cached_property(cached: functools.cached_property[Any]) -> tuple[Any, ...]:
    """Pickle a `cached_property` without the unpicklable lock that it has in Python 3.11."""
    return functools.cached_property, (cached.func,), {"attrname": cached.attrname}


class _Pickler(cloudpickle.Pickler):  # type: ignore[misc]
    """A cloudpickle pickler that keeps source file names and supports the `functools` caches."""

    dispatch_table: ClassVar[Any] = ChainMap(
        {
            CodeType: _reduce_code,
            functools._lru_cache_wrapper: _reduce_cached_function,
            functools.cached_property: _reduce_cached_property,
        },
        cloudpickle.Pickler.dispatch_table,
    )


class _CallPickler(_Pickler):
    """Pickles the script's definitions with keys, by which results can refer to them."""

    def reducer_override(self, obj: Any) -> Any:
        reduced = super().reducer_override(obj)
        # cloudpickle reduces a class or function that it sends by value to six items.
        if reduced is NotImplemented or len(reduced) < 6:
            return reduced
        if not isinstance(obj, type) and main_globals().get(obj.__qualname__) is not obj:
            return reduced
        key = _sent.setdefault(obj, os.urandom(16))
        _definitions[key] = obj
        return _load_definition, (key, *reduced[:2]), *reduced[2:]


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
    pickler = _CallPickler(writer)
    # Make all unpickled functions share the worker's `__main__` globals, so that calls see the
    # variables that the initializer set.
    pickler.globals_ref[id(main_globals())] = _MainGlobals()
    pickler.dump(value)
    return [*chunks, writer.rest]


def load(chunks: list[bytes]) -> Any:
    """Unpickle a value. If there are several chunks, free each chunk once it has been read."""
    if len(chunks) == 1:
        return pickle.loads(chunks[0])
    return pickle.load(open_chunks(chunks.pop(0) for _ in range(len(chunks))))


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
