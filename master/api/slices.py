"""Long work of the master's event loop, a little at a time: see mesos_py.base.time_slicing."""

from __future__ import annotations

from mesos_py.base.time_slicing import SLICE_S, Pace, sliced

__all__ = ["SLICE_S", "Pace", "sliced"]
