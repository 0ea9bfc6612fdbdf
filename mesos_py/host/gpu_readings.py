"""Read the host's GPUs through the child process in `mesos_py.host.nvml`, with timeouts."""

from __future__ import annotations

import asyncio
import contextlib
import json
import sys
from asyncio.subprocess import DEVNULL, PIPE, Process
from typing import Any, Final

from mesos_py.errors import Unavailable

NO_LIBRARY: Final = "NVIDIA's driver is not installed"
NOT_LOADED: Final = "NVIDIA's driver is not loaded"
UPGRADED: Final = "NVIDIA's libraries and the loaded driver differ in version; reboot the host"
_MAX_LINE_BYTES: Final = 16 << 20
_EXIT_WAIT_S: Final = 1.0


class NvmlChild:
    """The child process, which is started on demand and killed when it hangs."""

    def __init__(self, interval_s: float, timeout_s: float) -> None:
        self._interval_s, self._timeout_s = interval_s, timeout_s
        self._process: Process | None = None
        self._is_killed = False

    async def read(self) -> dict[str, Any]:
        """Wait for the next reading. Raises Unavailable, after which a call starts a new child."""
        try:
            output = await self._output()
            async with asyncio.timeout(self._interval_s + self._timeout_s):
                line = await output.readline()
            reading: dict[str, Any] = json.loads(line)
        except TimeoutError:
            reading = {"error": f"the driver did not answer within {self._timeout_s:g} s"}
        except ValueError:
            reading = {"error": "the reader crashed; try `python -m mesos_py.host.nvml 0`"}
        except OSError as error:
            reading = {"error": f"the reader cannot start: {error}"}
        if "error" in reading:
            await self.close()
            raise Unavailable(reading["error"])
        return reading

    async def _output(self) -> asyncio.StreamReader:
        if self._is_killed and self._process is not None and self._process.returncode is None:
            # A process that waits in the driver survives SIGKILL. Do not add more of them.
            raise TimeoutError
        if self._is_killed or self._process is None:
            self._process = await asyncio.create_subprocess_exec(
                *(sys.executable, "-P", "-m", "mesos_py.host.nvml", str(self._interval_s)),
                stdin=DEVNULL,
                stdout=PIPE,
                stderr=DEVNULL,
                limit=_MAX_LINE_BYTES,
                start_new_session=True,
            )
            self._is_killed = False
        assert self._process.stdout is not None
        return self._process.stdout

    async def close(self) -> None:
        """Kill the child, and wait only briefly for its exit."""
        self._is_killed = True
        if self._process is not None:
            with contextlib.suppress(ProcessLookupError, TimeoutError):
                self._process.kill()
                async with asyncio.timeout(_EXIT_WAIT_S):
                    await self._process.wait()
