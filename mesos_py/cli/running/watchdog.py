"""Teardown of the framework of a killed `mesos-py run`.

The master cannot tell a dead client from a suspended one, and waits out the failover timeout for
both. A local process can: the client's end of a pipe closes only when the client dies.
"""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
from typing import Final

# A shell waits, because an idle interpreter would cost every run time and memory.
_SCRIPT: Final = 'read -r line; exec "$@"'
_TEARDOWN_S: Final = 10.0


class Watchdog:
    """A process that runs `mesos-py teardown` if this one dies. Raises OSError."""

    def __init__(self, master: str, framework_id: str) -> None:
        teardown = [sys.executable, "-P", "-m", "mesos_py.cli", "teardown", "--", framework_id]
        self._process = subprocess.Popen(
            ["/bin/sh", "-c", _SCRIPT, "watchdog", *teardown],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            # The address can contain a password, which an argument would show to other users.
            env={**os.environ, "MESOS_PY_MASTER": master},
            # Signals for the client's process group must not reach the watchdog.
            start_new_session=True,
        )

    def close(self, *, teardown: bool = False) -> None:
        """Kill the watchdog. If `teardown` is true, first let it remove the framework."""
        with self._process as process:
            if teardown:
                with contextlib.suppress(subprocess.TimeoutExpired):
                    process.communicate(timeout=_TEARDOWN_S)
            process.kill()
