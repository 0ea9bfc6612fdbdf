"""The error for an installation without the `mapreduce` extra."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from mesos_py.errors import MesosPyError

_PACKAGES: Final = frozenset({"cloudpickle", "msgspec", "numpy"})


@contextmanager
def explain_missing_extra() -> Iterator[None]:
    """Turn a failed import of one of the extra's packages into a MesosPyError."""
    try:
        yield
    except ModuleNotFoundError as error:
        package = (error.name or "").partition(".")[0]
        if package not in _PACKAGES:
            raise
        hint = "pip install 'mesos-py[mapreduce]'"
        raise MesosPyError(f"{package} is not installed: {hint}") from None
