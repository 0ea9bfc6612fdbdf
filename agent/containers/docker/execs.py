"""Execution of check commands in running containers (`docker exec`)."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple

from agent.containers.docker.engine import Engine, EngineError, EngineUnreachable
from mesos_py.base import syscalls

# Only the tail of the output is kept.
_MAX_OUTPUT: Final = 4096
# Output can end before dockerd records the exit code, so poll for it.
_TRIES: Final = 20
_RETRY_S: Final = 0.05


class ExecResult(NamedTuple):
    """Exit code (None if unknown) and trailing output of an exec."""

    code: int | None
    output: str


class ExecRunner:
    """Runs commands in containers, using one connection and no thread per command."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine

    async def run(
        self, docker_id: str, argv: list[str], environment: Mapping[str, str]
    ) -> ExecResult:
        """Run a command as the container's user, with `environment` added to its own.

        Cancellation kills the command. Raises EngineError.
        """
        exec_id = await self._engine.create_exec(docker_id, argv, environment)
        output = b""
        try:
            async with contextlib.aclosing(self._engine.start_exec(exec_id)) as chunks:
                async for chunk in chunks:
                    output = (output + chunk)[-_MAX_OUTPUT:]
        except asyncio.CancelledError, EngineUnreachable:
            # The command must not outlive its probe.
            await asyncio.shield(asyncio.ensure_future(self._kill(docker_id, exec_id)))
            raise
        code: int | None = None
        for _ in range(_TRIES):
            code, _pid = await self._engine.inspect_exec(exec_id)
            if code is not None:
                break
            await asyncio.sleep(_RETRY_S)
        return ExecResult(code, output.decode("utf-8", "replace"))

    async def _kill(self, docker_id: str, exec_id: str) -> None:
        """Kill an exec, retrying because dockerd reports its pid only after a short delay."""
        for _ in range(_TRIES):
            with contextlib.suppress(EngineError):
                code, pid = await self._engine.inspect_exec(exec_id)
                if code is not None:
                    return
                if pid:
                    await asyncio.to_thread(_kill, pid, docker_id)
            await asyncio.sleep(_RETRY_S)


def _kill(pid: int, docker_id: str) -> None:
    """Kill a host pid if it belongs to the container. Docker has no API to kill an exec."""
    with contextlib.suppress(OSError):
        pidfd = syscalls.pidfd_open(pid)
        try:
            if docker_id in Path(f"/proc/{pid}/cgroup").read_text():
                syscalls.pidfd_send_signal(pidfd, signal.SIGKILL)
        finally:
            os.close(pidfd)
