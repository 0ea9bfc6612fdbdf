"""Driver threads that inherit their parent's job properties."""

from __future__ import annotations

import functools
import threading
from collections.abc import Callable
from typing import Any

from frameworks.rdd.api.context import SparkContext


class InheritableThread(threading.Thread):
    """A thread that inherits the job group, tags and local properties of the caller of `start`."""

    def __init__(self, target: Callable[..., Any], *args: Any, **kwargs: Any) -> None:
        super().__init__(None, target, *args, **kwargs)

    def start(self) -> None:
        context = SparkContext.active()
        if context is not None:
            self.run = context.inherited(self.run, named=False)  # type: ignore[method-assign]
        super().start()


def inheritable_thread_target(f: Any) -> Any:
    """Wrap `f` to run with this thread's job group, tags and local properties.

    Given a SparkSession instead of a function, return the decorator.
    """
    if not callable(f):
        return inheritable_thread_target
    context = SparkContext.active()
    if context is None:
        return f
    adopt = context.inherited(lambda: None, named=False)

    @functools.wraps(f)
    def target(*args: Any, **kwargs: Any) -> Any:
        adopt()
        return f(*args, **kwargs)

    return target
