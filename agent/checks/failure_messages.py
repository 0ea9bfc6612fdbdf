"""Result messages for command probes."""

from __future__ import annotations

from typing import Final

from agent.core.state.records import Exit
from mesos_py.errors import shortened

_MAX_OUTPUT: Final = 200


def describe_exit(exit: Exit, output: str, reason: str = "") -> str:
    """Describe a probe's exit, with the kill reason and, on failure, its last line of output."""
    text = exit.text("the command")
    if reason:
        text = f"{text}, since {reason}"
    last = next((line for line in reversed(output.splitlines()) if line.strip()), "")
    if not last or exit.code == 0:
        return text
    shown = "".join(char if char.isprintable() else " " for char in last.strip())
    return f"{text}: {shortened(shown, _MAX_OUTPUT)}"
