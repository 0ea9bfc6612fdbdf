"""A script, `tether.py [--term] PID PROGRAM ...`, that ties a program to its parent's lifetime.

PID must be the parent. PR_SET_PDEATHSIG kills the program even if the parent dies of SIGKILL.
With --term, the program gets SIGTERM instead, so that it can clean up.
"""

import ctypes
import os
import signal
import sys
from collections.abc import Sequence

TETHER = (sys.executable, "-I", "-S", __file__)
_PR_SET_PDEATHSIG = 1


def tethered(argv: Sequence[str], *, term: bool = False) -> list[str]:
    """Return a command that runs `argv` until the calling thread exits."""
    return [*TETHER, *(["--term"] if term else []), str(os.getpid()), *argv]


def main() -> None:
    term = sys.argv[1] == "--term"
    parent, *argv = sys.argv[2 if term else 1 :]
    number = signal.SIGTERM if term else signal.SIGKILL
    if ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_PDEATHSIG, number) != 0:
        sys.exit(f"prctl: {os.strerror(ctypes.get_errno())}")
    if os.getppid() != int(parent):
        sys.exit("the parent process has exited")
    os.execvp(argv[0], argv)


if __name__ == "__main__":
    main()
