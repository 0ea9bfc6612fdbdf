"""The processes that render templates, so that a slow template delays only its own job.

Each Unix user has a worker. Templates that have proved slow move to a second worker of that user.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import signal
import sys
from collections.abc import Container, Mapping, Sequence
from typing import Any, Final, NamedTuple
from weakref import WeakValueDictionary

from mesos_py.errors import Unavailable

_SLOW_S: Final = 0.2
_MAX_SLOW: Final = 1000
# The timeout for a worker's reply. The worker limits its own CPU time, so this timeout matters only
# if the worker is suspended or starved of CPU.
_SILENCE_S: Final = 120.0
_MAX_REPLY_BYTES: Final = 32 * 1024 * 1024


class Rendered(NamedTuple):
    """The output of a template, or why it has none."""

    output: str
    error: str


class _Worker:
    def __init__(self) -> None:
        self._lock = asyncio.Lock()
        self._process: asyncio.subprocess.Process | None = None

    async def ask(self, request: Mapping[str, object]) -> Any:
        async with self._lock:
            if self._process is None or self._process.returncode is not None:
                self._process = await _start()
            process = self._process
            assert process.stdin is not None
            assert process.stdout is not None
            try:
                process.stdin.write(json.dumps(request).encode() + b"\n")
                async with asyncio.timeout(_SILENCE_S):
                    if line := await process.stdout.readline():
                        return json.loads(line)
                    await process.wait()
            except OSError, ValueError:
                await self.close()
            if process.returncode == -signal.SIGXCPU:
                raise Unavailable("a single operation takes too much CPU time")
            raise Unavailable(f"the renderer ended with status {process.returncode}")

    async def close(self) -> None:
        process, self._process = self._process, None
        if process is not None:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
            await process.communicate(b"")


async def _start() -> asyncio.subprocess.Process:
    inherited = {k: os.environ[k] for k in ("PYTHONPATH", "LD_LIBRARY_PATH") if k in os.environ}
    return await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", "-X", "utf8", "-m", "agent.templates"),
        # A fixed hash seed makes templates iterate over sets in the same order in every worker.
        env=inherited | {"PYTHONHASHSEED": "0"},
        cwd="/",
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        start_new_session=True,
        limit=_MAX_REPLY_BYTES,
    )


class Workers:
    """The agent's template rendering processes. Must be used on the event loop."""

    def __init__(self) -> None:
        self._workers: dict[tuple[str, bool], _Worker] = {}
        self._slow: dict[int, None] = {}
        self._turns: WeakValueDictionary[int, asyncio.Lock] = WeakValueDictionary()

    async def render(
        self, user: str, texts: Sequence[str], values: Mapping[str, object]
    ) -> list[Rendered]:
        """Render the templates of one task.

        Do not cancel a call, unless the workers are about to be shut down with `close`.
        """
        key = hash((user, *texts))
        # Instances of one job have the same `key`. Queue them for the worker one at a time, so that
        # a large job does not delay the user's other jobs.
        async with self._turns.setdefault(key, asyncio.Lock()):
            worker = self._workers.setdefault((user, key in self._slow), _Worker())
            try:
                results, cpu_s = await worker.ask({"texts": texts, **values})
            except (OSError, Unavailable) as error:
                results, cpu_s = [("", str(error))] * len(texts), _SLOW_S
            self._slow.pop(key, None)
            if cpu_s >= _SLOW_S:
                self._slow[key] = None
                if len(self._slow) > _MAX_SLOW:
                    del self._slow[next(iter(self._slow))]
        return [Rendered(*each) for each in results]

    async def close(self, keep: Container[str] = ()) -> None:
        """Stop the worker processes of every user who is not in `keep`."""
        unused = [self._workers.pop(key) for key in list(self._workers) if key[0] not in keep]
        await asyncio.gather(*(each.close() for each in unused))
