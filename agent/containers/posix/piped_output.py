"""The agent's side of the pipes between tasks and their logs, which the warden normally copies."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Collection, Sequence
from pathlib import Path

from agent.os_level import log_pipes
from mesos_py.telemetry import logs

log = logs.get("agent.containers")


class PipedOutput:
    """Copies the output of containers that have lost their warden."""

    def __init__(self, work_dir: str, on_stall: Callable[[str], None]) -> None:
        self._on_stall = on_stall
        self._work_dir = work_dir
        self._adopted: log_pipes.LogPipes | None = None

    def recover(self, known: Collection[str]) -> None:
        """Delete the pipes that belong to none of the `known` containers, as after a reboot."""
        for path in Path(self._work_dir, log_pipes.DIRECTORY).glob("*"):
            if path.stem not in known:
                with contextlib.suppress(OSError):
                    path.unlink()

    def adopt(self, container_id: str, sandbox: Sequence[str]) -> None:
        """Copy the output of a container that no warden knows. Does nothing if it has no pipes."""
        if not any(
            Path(self._work_dir, each).exists() for each in log_pipes.paths_of(container_id)
        ):
            return
        try:
            if self._adopted is None:
                self._adopted = log_pipes.LogPipes(self._work_dir, self._on_stall)
                asyncio.get_running_loop().add_reader(self._adopted, self._adopted.copy)
            self._adopted.adopt(container_id, sandbox)
        except OSError as error:
            # The other containers must still be recovered.
            log.error("cannot copy a task's output", container=container_id, error=error)

    def finish(self, container_id: str) -> None:
        """Copy the last output of an adopted container that has exited."""
        if self._adopted is not None:
            self._adopted.finish(container_id)

    def close(self) -> None:
        if self._adopted is not None:
            asyncio.get_running_loop().remove_reader(self._adopted)
            self._adopted.close()
            self._adopted = None
