"""Detection of callbacks that are misspelled, or that a driver cannot call."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from typing import Final

from mesos_py.base.spelling import closest
from mesos_py.telemetry import logs

log = logs.get("driver")

_MIN_SIMILARITY: Final = 0.8


def check_callbacks(receiver: object, interface: type) -> None:
    """Warn about mistakes in `receiver`'s implementation of `interface`."""
    warn_of_misspelled_callbacks(receiver, interface)
    warn_of_unusable_callbacks(receiver, interface)


def warn_of_misspelled_callbacks(receiver: object, interface: type) -> None:
    """Warn about each method whose name resembles a callback that `receiver` does not override."""
    kind = type(receiver)
    methods = dict(inspect.getmembers_static(kind, inspect.isfunction))
    inherited = {
        _normalized(name): name
        for name in vars(interface)
        if _is_from_the_sdk(methods.get(name)) and _is_from_the_sdk(getattr(receiver, name))
    }
    for name, method in methods.items():
        if name.startswith("_") or hasattr(interface, name) or _is_from_the_sdk(method):
            continue
        spelling = _normalized(name)
        match = closest(spelling, inherited, _MIN_SIMILARITY)
        # A helper such as `register(self, job)` also resembles a callback. For an inexact match,
        # warn only if the method takes a driver argument.
        if match and (match == spelling or _takes_driver(method)):
            log.warning(
                "this method is not a callback, so the driver will never call it",
                method=f"{kind.__name__}.{name}",
                did_you_mean=inherited[match],
            )


def warn_of_unusable_callbacks(receiver: object, interface: type) -> None:
    """Log a warning for each callback that is a coroutine or takes the wrong arguments."""
    kind = type(receiver)
    for name, callback in vars(interface).items():
        method = inspect.getattr_static(kind, name, None)
        if name.startswith("_") or not (
            inspect.isfunction(callback) and inspect.isfunction(method)
        ):
            continue
        label, wanted = f"{kind.__name__}.{name}", inspect.signature(callback).parameters
        if inspect.iscoroutinefunction(method):
            log.warning("the driver does not await callbacks, so remove `async`", method=label)
        try:
            inspect.signature(method, follow_wrapped=False).bind(*wanted)
        except TypeError:
            expected = ", ".join(wanted)
            log.warning("this callback takes the wrong arguments", method=label, expected=expected)


def _is_from_the_sdk(method: object) -> bool:
    return str(getattr(method, "__module__", "")).startswith("mesos_py.")


def _normalized(name: str) -> str:
    """Normalize a callback name, so that the spellings of other Mesos libraries match."""
    return name.lower().replace("_", "").removeprefix("on").replace("slave", "agent")


def _takes_driver(method: Callable[..., object]) -> bool:
    names = list(inspect.signature(method).parameters)
    return len(names) > 1 and names[1].lstrip("_") in ("", "d", "drv", "driver")
