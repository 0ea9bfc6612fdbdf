"""The job scheduler's process, and the socket pair that it inherits as its standard input."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import subprocess
import sys
from pathlib import Path
from typing import Final

from mesos_py.errors import Unavailable
from mesos_py.http import recordio
from mesos_py.v1.jobs_pb2 import Input, Output

# -P keeps the working directory off the import path.
COMMAND: Final = (sys.executable, "-P", "-m", "master.jobs")
# The job scheduler process counts as hung if it takes longer than this to answer one message.
ROUND_TIMEOUT_S: Final = 60.0
_TIMEOUT_STEPS: Final = 10
_MAX_OUTPUT_BYTES: Final = 1 << 30
_READ_BYTES: Final = 64 * 1024


class Child:
    """One job scheduler process. Call `close` to kill it."""

    def __init__(self) -> None:
        """Start the process. Raises OSError."""
        self._socket, theirs = socket.socketpair()
        with theirs:
            try:
                # A separate session shields the child from Ctrl-C, which the master handles.
                self._process = subprocess.Popen(
                    COMMAND,
                    env=_environment(),
                    stdin=theirs.fileno(),
                    stdout=subprocess.DEVNULL,
                    start_new_session=True,
                )
            except OSError:
                self._socket.close()
                raise
        self._socket.setblocking(False)
        self._reader = recordio.Reader(_MAX_OUTPUT_BYTES)
        self._round = 0
        self.pid = self._process.pid

    async def exchange(self, message: Input) -> Output:
        """Send a message and return the reply. Raises Unavailable if the child exits or hangs."""
        self._round = message.round = self._round + 1
        work = asyncio.create_task(self._exchange(message))
        try:
            # Split the timeout into short waits. If the master itself stalls, only one wait
            # expires, so the child is not mistaken for hung.
            for _ in range(_TIMEOUT_STEPS):
                await asyncio.wait([work], timeout=ROUND_TIMEOUT_S / _TIMEOUT_STEPS)
                if work.done():
                    return work.result()
            raise Unavailable(f"it did not respond for {ROUND_TIMEOUT_S:g} s")
        finally:
            work.cancel()
            await asyncio.gather(work, return_exceptions=True)

    async def idle(self, wake: asyncio.Event, until_s: float | None) -> None:
        """Wait for `wake`, the monotonic time `until_s` or the child's exit."""
        loop = asyncio.get_running_loop()
        timer = None if until_s is None else loop.call_at(until_s, wake.set)
        loop.add_reader(self._socket.fileno(), wake.set)
        try:
            await wake.wait()
        finally:
            loop.remove_reader(self._socket.fileno())
            if timer is not None:
                timer.cancel()

    def close(self) -> int:
        """Kill the process, which has no state of its own, and return its exit status."""
        self._process.kill()
        self._socket.close()
        return self._process.wait()

    async def _exchange(self, message: Input) -> Output:
        loop = asyncio.get_running_loop()
        try:
            await loop.sock_sendall(self._socket, recordio.framed(message.SerializeToString()))
            while data := await loop.sock_recv(self._socket, _READ_BYTES):
                records = self._reader.feed(data)
                # Yield between reads, so that a large reply does not stall the event loop.
                await asyncio.sleep(0)
                if records:
                    output = Output.FromString(records[0])
                    if len(records) > 1 or output.round != self._round:
                        raise Unavailable("it responded out of turn")
                    return output
        except ConnectionError:
            pass
        raise Unavailable("it exited")


class Spares:
    """A source of job scheduler processes, which starts the first one ahead of need.

    The process takes longer to import its modules than a whole `mesos-py run true` takes. It reads
    no state until its first message, so a standby master can also keep one ready for a failover.
    """

    def __init__(self) -> None:
        self._spare: Child | None = None
        # If this fails, `take` tries again, and its caller reports the error.
        with contextlib.suppress(OSError):
            self._spare = Child()

    def take(self) -> Child:
        """Return a process that has had no message yet. Raises OSError."""
        spare, self._spare = self._spare, None
        return spare or Child()

    def close(self) -> None:
        if self._spare is not None:
            self.take().close()


def _environment() -> dict[str, str]:
    """Return an environment in which a `master.py` on PYTHONPATH does not hide our package."""
    if not (path := os.environ.get("PYTHONPATH")):
        return dict(os.environ)
    return {**os.environ, "PYTHONPATH": f"{Path(__file__).parents[2]}{os.pathsep}{path}"}
