"""Pickling of user objects: results, cached elements and shuffle records."""

from __future__ import annotations

import io
import pickle
from collections.abc import Callable
from typing import Any, Final

PROTOCOL: Final = 5

Buffers = Callable[[pickle.PickleBuffer], Any]


def dumps(value: Any, buffers: Buffers | None = None) -> bytes:
    """Pickle `value`, falling back to cloudpickle for functions and script-defined classes.

    `buffers` is pickle's `buffer_callback`. Its `restart` method, if any, is called before the
    fallback to discard the buffers of the failed attempt.
    """
    try:
        return pickle.dumps(value, PROTOCOL, buffer_callback=buffers)
    except Exception:
        import cloudpickle

        if (restart := getattr(buffers, "restart", None)) is not None:
            restart()
        return bytes(cloudpickle.dumps(value, PROTOCOL, buffer_callback=buffers))


class _ResultUnpickler(pickle.Unpickler):
    def __init__(self, data: bytes) -> None:
        from cloudpickle import cloudpickle

        super().__init__(io.BytesIO(data))
        with cloudpickle._DYNAMIC_CLASS_TRACKER_LOCK:
            self._own = set(cloudpickle._DYNAMIC_CLASS_TRACKER_BY_CLASS)

    def find_class(self, module: str, name: str) -> Any:
        found = super().find_class(module, name)
        if (module, name) != ("cloudpickle.cloudpickle", "_class_setstate"):
            return found
        return lambda kind, state: kind if kind in self._own else found(kind, state)


def load_result(data: bytes) -> Any:
    """Unpickle a value in the driver, without replacing the methods of the script's classes."""
    return _ResultUnpickler(data).load() if b"_class_setstate" in data else pickle.loads(data)
