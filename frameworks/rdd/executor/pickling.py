"""Pickling of user objects: results, cached elements and shuffle records."""

from __future__ import annotations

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
