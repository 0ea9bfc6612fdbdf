"""The names and numbers of Linux signals."""

from __future__ import annotations

from typing import Final

_STANDARD: Final = (
    "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT STOP "
    "TSTP TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS"
)
# Linux signal numbers are hard-coded, because the client's system may number them differently.
SIGNALS: Final = {
    **{f"SIG{name}": number for number, name in enumerate(_STANDARD.split(), 1)},
    "SIGRTMIN": 34,
    **{f"SIGRTMIN+{offset}": 34 + offset for offset in range(1, 31)},
}
