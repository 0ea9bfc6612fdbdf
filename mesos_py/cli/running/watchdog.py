"""Remove the framework of a `mesos-py run` process that was killed.

The master cannot tell a dead client from a suspended client, so it waits for the failover timeout
in both cases. A local watchdog process can tell the difference, because its pipe from the client
closes only when the client dies.
"""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
from typing import Final

# Wait in a shell, because an idle Python interpreter would add time and memory to every run.
_SCRIPT: Final = 'read -r line; exec "$@"'
_TEARDOWN_S: Final = 10.0


class Watchdog:
    """A child process that runs `mesos-py teardown` if its parent dies.

    The constructor raises OSError.
    """

    def __init__(self, master: str, framework_id: str) -> None:
        teardown = [sys.executable, "-P", "-m", "mesos_py.cli", "teardown", "--", framework_id]
        self._process = subprocess.Popen(
            ["/bin/sh", "-c", _SCRIPT, "watchdog", *teardown],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            # Pass the address in the environment. It can contain a password, and other users can
            # read command lines.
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
