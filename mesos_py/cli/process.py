"""A fast start and exit for commands that scripts call thousands of times."""

from __future__ import annotations

import atexit
import gc
import os
import sys
from typing import NoReturn


def pause_gc() -> None:
    """Disable garbage collection, which takes a tenth of the import time and frees little."""
    gc.disable()


def resume_gc() -> None:
    """Undo `pause_gc`. Call this after the imports, and before any long-running work.

    `gc.freeze` excludes the imported modules from all collections, including the one at exit.
    """
    if not gc.isenabled():
        gc.freeze()
        gc.enable()


def exit_now(code: int) -> NoReturn:
    """Run the `atexit` handlers, flush the output and exit without tearing down the interpreter.

    Threads are not joined and objects are not finalized, so the caller must have closed its files.
    """
    atexit._run_exitfuncs()
    try:
        for stream in (sys.stdout, sys.stderr):
            if stream is not None and not stream.closed:
                stream.flush()
    except OSError:
        # Fall back to a normal exit, which reports the lost output and changes the exit code.
        sys.exit(code)
    os._exit(code)
