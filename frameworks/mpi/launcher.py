"""Management of the MPI launcher (mpiexec) child process and its output."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import sys
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from frameworks.mpi.backends.base import Backend, Launch
from frameworks.mpi.core.streams import Chunk
from frameworks.mpi.requests import ProxyRequests
from mesos_py import MesosPyError
from mesos_py.base.prctl import tethered
from mesos_py.security import identity

_CHUNK: Final = 256 * 1024
# How long to wait for end of file, since descendants may keep the launcher's pipes open.
_DRAIN_S: Final = 2.0

OnText = Callable[[str, Chunk], Awaitable[None]]


class Launcher:
    """An MPI launcher process, which is killed if this process dies.

    `on_text` receives stdout and stderr chunks in order. Reading pauses until it returns.
    """

    def __init__(self, backend: Backend, launch: Launch, requests: ProxyRequests, on_text: OnText):
        self._backend = backend
        self._launch = launch
        self._requests = requests
        self._on_text = on_text
        self._process: asyncio.subprocess.Process | None = None
        self._pumps: list[asyncio.Task[None]] = []

    async def start(self, guard: Sequence[str]) -> None:
        """Start the launcher under a guard command. Raises MesosPyError if it is not installed."""
        argv = [*guard, *self._backend.argv(self._launch)]
        # Hydra sends its whole environment to the proxies, and ours may hold the user's login.
        inherited = {k: v for k, v in os.environ.items() if k not in identity.VARIABLES}
        self._process = await asyncio.create_subprocess_exec(
            *tethered(argv),
            stdin=_stdin(),
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
            # Use the attempt's temporary directory so that its files are always removed.
            env={**inherited, **self._backend.environment(), "TMPDIR": self._requests.directory},
            # Shield the launcher from Ctrl-C, which the runner handles.
            start_new_session=True,
        )
        assert self._process.stdout is not None
        assert self._process.stderr is not None
        self._pumps = [
            asyncio.create_task(self._stdout(self._process.stdout)),
            asyncio.create_task(self._pump("stderr", self._process.stderr)),
        ]

    async def wait(self) -> int:
        """Wait for the launcher to exit, drain its output and return its return code."""
        assert self._process is not None
        code = await self._process.wait()
        done, late = await asyncio.wait(self._pumps, timeout=_DRAIN_S)
        for pump in late:
            pump.cancel()
        await asyncio.gather(*late, return_exceptions=True)
        for pump in done:
            pump.result()
        return code

    async def kill(self) -> None:
        """Kill the launcher's process group and discard unread output. Idempotent."""
        if self._process is None:
            return
        if self._process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self._process.pid, signal.SIGKILL)
        for pump in self._pumps:
            pump.cancel()
        # Descendants may keep the pipes open, so limit the wait.
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_DRAIN_S):
                await self._process.wait()
        await asyncio.gather(*self._pumps, return_exceptions=True)

    async def _stdout(self, stream: asyncio.StreamReader) -> None:
        last = self._backend.last_printed
        while last is not None:
            line = await stream.readline()
            if not line:
                raise MesosPyError("the launcher exited before printing its proxy commands")
            proxy = self._backend.printed(line)
            if proxy is not None:
                self._requests.put(proxy)
            elif line.strip() == last:
                break
            else:
                await self._on_text("stdout", Chunk(None, line))
        await self._pump("stdout", stream)

    async def _pump(self, name: str, stream: asyncio.StreamReader) -> None:
        marks = self._backend.marks(self._launch, name)
        while data := await stream.read(_CHUNK):
            for text in marks.feed(data):
                await self._on_text(name, text)
        for text in marks.feed(b"", last=True):
            await self._on_text(name, text)


def _stdin() -> int | None:
    """Return None to inherit stdin, or DEVNULL if it is closed or this is a background job."""
    try:
        if sys.stdin is None or sys.stdin.closed:
            return asyncio.subprocess.DEVNULL
        if os.isatty(0) and os.tcgetpgrp(0) != os.getpgrp():
            return asyncio.subprocess.DEVNULL
    except OSError:
        return asyncio.subprocess.DEVNULL
    return None
