"""Call sites in the user's program, used to name jobs and RDDs."""

from __future__ import annotations

import os
import sys
from pathlib import Path

_PACKAGE_DIR = f"{Path(__file__).parents[1]}{os.sep}"


def caller() -> tuple[str, str]:
    """Return the API method that the user called and its location: ("count", "script.py:12")."""
    frame = sys._getframe(1)
    name = frame.f_code.co_name
    while frame.f_back is not None and frame.f_code.co_filename.startswith(_PACKAGE_DIR):
        name = frame.f_code.co_name
        frame = frame.f_back
    return name, f"{Path(frame.f_code.co_filename).name}:{frame.f_lineno}"


def call_site() -> str:
    """Return the user's call site for display, such as "map at script.py:12"."""
    name, where = caller()
    return f"{name} at {where}"
