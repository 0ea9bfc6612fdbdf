"""The uses of prctl(2), which tie the lives of processes together.

As a script, `prctl.py [--term] PID PROGRAM ...` runs a program until its parent PID exits, even if
the parent dies of SIGKILL. With --term, the program gets SIGTERM, so that it can clean up. The
script runs without the package on its path, so this module imports only the standard library.
"""

import ctypes
import os
import signal
import sys
from collections.abc import Sequence

TETHER = (sys.executable, "-I", "-S", __file__)
_PR_SET_PDEATHSIG = 1
_PR_SET_CHILD_SUBREAPER = 36
# Looked up now, because the dynamic loader is not safe to use after a fork.
_SIGKILL = 9
# Clients on other systems import this module, but do not call it.
if sys.platform == "linux":
    _prctl = ctypes.CDLL(None, use_errno=True).prctl


def become_subreaper() -> None:
    """Make this process adopt its orphaned descendants instead of init. Raises OSError."""
    _set("PR_SET_CHILD_SUBREAPER", _PR_SET_CHILD_SUBREAPER, 1)


def set_parent_death_signal(number: int = _SIGKILL) -> None:
    """Ask for a signal when the thread that started this process exits. Raises OSError."""
    _set("PR_SET_PDEATHSIG", _PR_SET_PDEATHSIG, number)


def _set(name: str, option: int, value: int) -> None:
    if _prctl(option, *map(ctypes.c_ulong, (value, 0, 0, 0))) != 0:
        number = ctypes.get_errno()
        raise OSError(number, f"prctl({name}): {os.strerror(number)}")


def tethered(argv: Sequence[str], *, term: bool = False) -> list[str]:
    """Return a command that runs `argv` until the calling thread exits."""
    return [*TETHER, *(["--term"] if term else []), str(os.getpid()), *argv]


def main() -> None:
    term = sys.argv[1] == "--term"
    parent, *argv = sys.argv[2 if term else 1 :]
    set_parent_death_signal(signal.SIGTERM if term else signal.SIGKILL)
    if os.getppid() != int(parent):
        sys.exit("the parent process has exited")
    os.execvp(argv[0], argv)


if __name__ == "__main__":
    main()
