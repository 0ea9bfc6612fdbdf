"""Accumulators: shared variables that tasks add to and the driver reads.

The driver registers each accumulator by id and merges task updates once per partition of a job. In
a worker, an accumulator starts from zero in each task.
"""

from __future__ import annotations

import itertools
import threading
import weakref
from collections.abc import Mapping
from typing import Any


class AccumulatorParam[T]:
    """Defines how to accumulate values of a type. Subclass it to support custom types."""

    def zero(self, value: T) -> T:
        """Return the zero value with the same shape as `value`."""
        raise NotImplementedError

    def addInPlace(self, value1: T, value2: T) -> T:
        """Return the sum of two values. May modify and return `value1`."""
        raise NotImplementedError


class AddingAccumulatorParam(AccumulatorParam[Any]):
    """An AccumulatorParam that adds numbers with `+`."""

    def __init__(self, zero_value: complex) -> None:
        self.zero_value = zero_value

    def zero(self, value: Any) -> Any:
        return self.zero_value

    def addInPlace(self, value1: Any, value2: Any) -> Any:
        return value1 + value2


INT_ACCUMULATOR_PARAM = AddingAccumulatorParam(0)
FLOAT_ACCUMULATOR_PARAM = AddingAccumulatorParam(0.0)
COMPLEX_ACCUMULATOR_PARAM = AddingAccumulatorParam(0.0j)

_ids = itertools.count()
_lock = threading.Lock()
_registered: weakref.WeakValueDictionary[int, Accumulator[Any]] = weakref.WeakValueDictionary()
_task_accumulators: dict[int, Accumulator[Any]] = {}


class Accumulator[T]:
    """A variable that tasks can only add to and the driver can read.

    Create one with `SparkContext.accumulator`.
    """

    def __init__(self, aid: int, value: T, accum_param: AccumulatorParam[T]) -> None:
        self.aid = aid
        self.accum_param = accum_param
        self._value = value
        # In a worker, the value is reset to zero on its first use in each task.
        self._in_task = False
        self._zero: T = value

    def __reduce__(self) -> tuple[Any, ...]:
        zero = self.accum_param.zero(self._value)
        return _restore, (self.aid, zero, self.accum_param)

    @property
    def value(self) -> T:
        """The accumulated value. Raises RuntimeError if accessed inside a task."""
        if self._in_task:
            raise RuntimeError("Accumulator.value cannot be accessed inside tasks")
        return self._value

    @value.setter
    def value(self, value: T) -> None:
        if self._in_task:
            raise RuntimeError("Accumulator.value cannot be accessed inside tasks")
        self._value = value

    def add(self, term: T) -> None:
        """Add `term` to the value. `+=` does the same."""
        if self._in_task and self.aid not in _task_accumulators:
            _task_accumulators[self.aid] = self
            self._value = self.accum_param.zero(self._zero)
        self._value = self.accum_param.addInPlace(self._value, term)

    def __iadd__(self, term: T) -> Accumulator[T]:
        self.add(term)
        return self

    def __str__(self) -> str:
        return str(self._value)

    def __repr__(self) -> str:
        return f"Accumulator<id={self.aid}, value={self._value}>"


def create[T](value: T, accum_param: AccumulatorParam[T] | None) -> Accumulator[T]:
    """Create and register an accumulator in the driver.

    Raises TypeError if `accum_param` is None and `value` is not a number.
    """
    param: Any = accum_param
    if param is None:
        if isinstance(value, int):
            param = INT_ACCUMULATOR_PARAM
        elif isinstance(value, float):
            param = FLOAT_ACCUMULATOR_PARAM
        elif isinstance(value, complex):
            param = COMPLEX_ACCUMULATOR_PARAM
        else:
            raise TypeError(f"No default accumulator param for type {type(value)}")
    result = Accumulator(next(_ids), value, param)
    with _lock:
        _registered[result.aid] = result
    return result


def merge(updates: Mapping[int, Any]) -> None:
    """Apply one task's updates in the driver, skipping garbage-collected accumulators.

    Exceptions from the user's `addInPlace` propagate.
    """
    for aid, update in updates.items():
        with _lock:
            found = _registered.get(aid)
            if found is not None:
                found.add(update)


def _restore(aid: int, zero: Any, param: AccumulatorParam[Any]) -> Accumulator[Any]:
    with _lock:
        here = _registered.get(aid)
        if here is None:
            # Held weakly, so it lives as long as the stage functions that use it.
            here = _registered[aid] = Accumulator(aid, zero, param)
            here._zero = zero
            here._in_task = True
        return here


def begin_task() -> None:
    """Reset the worker's accumulator updates before a task starts."""
    _task_accumulators.clear()


def task_updates() -> dict[int, Any]:
    """Return the current task's updates by accumulator id."""
    return {aid: each._value for aid, each in _task_accumulators.items()}
