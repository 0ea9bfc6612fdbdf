"""Whether a shell script has set a trap for a signal.

Usually a shell has a signal handler only if the script has set a trap. In three cases the handler
exists anyway, so the script's text must be searched:

- The command of a task in an image starts with `TERM_TRAP`.
- bash always handles SIGINT.
- With a trap on EXIT, bash handles every fatal signal.
"""

from __future__ import annotations

import contextlib
import os
import re
import signal
import stat
from typing import Final

from agent.os_level.signalling.process_facts import catches, program_name, read
from agent.os_level.stopping import Process

# This trap is prepended to shell commands that run in images. When the whole process group gets
# SIGTERM, the trap makes the shell wait for its children. It replaces exit status 0 with 143 (128 +
# SIGTERM), to show that the script was interrupted.
TERM_TRAP: Final = "trap 'set -- $(($? ? $? : 143)); wait; exit $1' TERM; "

_SETS_TERM_TRAP: Final = re.compile(rb"\btrap\b[^;\n]{0,200}(TERM|\b15\b)", re.IGNORECASE)
# Matches quoted text and subshells, where a `trap` does not apply to the outer shell.
_NESTED: Final = re.compile(rb"'[^']*'|\"[^\"]*\"|\([^()]*\)")
_MAX_SCRIPT_BYTES: Final = 65536
# The descriptor from which bash reads a script file.
_BASH_SCRIPT_FD: Final = 255


def has_trap(shell: Process, number: int, *, if_unsure: bool = True) -> bool:
    """Return whether the user's script has set a trap for the signal `number`."""
    if not catches(shell, number):
        return False
    command_line = read(shell, "cmdline")[:_MAX_SCRIPT_BYTES]
    _, has_prefix, command = command_line.partition(TERM_TRAP.encode())
    if has_prefix and number == signal.SIGTERM:
        return bool(_SETS_TERM_TRAP.search(_NESTED.sub(b"", command)))
    has_exit_trap = catches(shell, signal.SIGVTALRM)
    if program_name(shell) != b"bash" or not (has_exit_trap or number == signal.SIGINT):
        return True
    script = command_line + _script_file(shell)
    if b"trap" not in script:
        # The script itself sets no trap. If the shell has an EXIT trap anyway, a sourced file set
        # it, and that file may trap this signal too.
        return has_exit_trap and if_unsure
    return _names_signal(script, number)


def has_only_our_trap(process: Process) -> bool:
    """Return whether a process is the shell of an image's command, which would defer SIGTERM."""
    return TERM_TRAP.encode() in read(process, "cmdline") and not has_trap(process, signal.SIGTERM)


def _names_signal(script: bytes, number: int) -> bool:
    """Return whether a script mentions the signal by name, or by number in a `trap` command."""
    name = next((each.name[3:] for each in signal.Signals if each == number), "RTMIN")
    pattern = rf"\b(SIG)?{name}\b|\btrap\b[^\n]{{0,200}} {number}\b(?!>)"
    return bool(re.search(pattern.encode(), script, re.IGNORECASE))


def _script_file(shell: Process) -> bytes:
    """Return the first bytes of the script that bash is running, or b"" if it cannot be read.

    Only a regular file is read.
    """
    with contextlib.suppress(OSError):
        # Use O_PATH to check the file type first. The task controls this descriptor, and opening a
        # device or pipe could have side effects.
        handle = os.open(f"/proc/{shell.pid}/fd/{_BASH_SCRIPT_FD}", os.O_PATH | os.O_CLOEXEC)
        try:
            found = os.fstat(handle)
            if stat.S_ISREG(found.st_mode):
                with open(f"/proc/self/fd/{handle}", "rb", buffering=0) as file:  # noqa: PTH123
                    return file.read(min(found.st_size, _MAX_SCRIPT_BYTES))
        finally:
            os.close(handle)
    return b""
