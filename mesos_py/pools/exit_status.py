"""Human-readable descriptions of the exit codes of Linux processes, for clients on any system."""

from __future__ import annotations

import signal
from typing import Final

from mesos_py.base.linux_signals import SIGNALS

KILLED: Final = -SIGNALS["SIGKILL"]
_NAMES: Final = {number: name for name, number in SIGNALS.items()}


def describe_exit(code: int) -> str:
    """Describe a `subprocess` return code, in which a negative value is a signal."""
    if code < 0:
        return f"was killed by {_signal(-code)}"
    if code - 128 in _NAMES:
        return f"ended with exit code {code} (of a shell, for {_signal(code - 128)})"
    hints = {126: " (cannot be executed)", 127: " (not found)"}
    return f"ended with exit code {code}{hints.get(code, '')}"


def memory_hint(code: int) -> str:
    """Return an out-of-memory hint if the process was killed by SIGKILL, else ""."""
    killed = code == KILLED
    return "; was the machine or the worker out of memory?" if killed else ""


def _signal(number: int) -> str:
    name = _NAMES.get(number, f"signal {number}")
    if offset := name.partition("+")[2]:
        return f"signal {number} (real-time signal {offset})"
    text = signal.strsignal(getattr(signal, name)) if hasattr(signal, name) else ""
    return f"{name} ({text.lower()})" if text else name
