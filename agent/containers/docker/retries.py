"""Unlimited retries of dockerd calls, with exponential backoff."""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Awaitable, Callable, Coroutine
from typing import Final, Self

from agent.containers.docker.engine import Engine, EngineError, EngineRejected, EngineUnreachable
from mesos_py.base.backoff import next_delay_s
from mesos_py.telemetry import logs

log = logs.get("agent.docker")

# Initial and maximum retry delay.
RETRY_S: Final = 0.1
MAX_RETRY_S: Final = 10.0
# Number of "removal already in progress" responses to tolerate before warning.
QUIET_CONFLICTS: Final = 5


class Attempts:
    """Endless async iterator that yields immediately and then after doubling delays."""

    def __init__(
        self, max_delay_s: float = MAX_RETRY_S, failed: Callable[[], None] = lambda: None
    ) -> None:
        """Create the iterator. `failed` is called before each delay."""
        self._pause_s = 0.0
        self._max_delay_s = max_delay_s
        self._failed = failed

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> None:
        if self._pause_s:
            self._failed()
            await asyncio.sleep(self._pause_s)
        self._pause_s = next_delay_s(self._pause_s, self._max_delay_s, first_s=RETRY_S)


async def retry_forever[T](call: Callable[[], Awaitable[T]]) -> T:
    """Retry a dockerd call until it succeeds, and return its result."""
    async for _ in Attempts():
        try:
            return await call()
        except EngineError as error:
            log.warning("dockerd call failed; retrying", error=error)
    raise AssertionError


class ContainerRemover:
    """Removes containers, retrying until dockerd confirms it.

    `pending` holds the unconfirmed removals. `remove` adds to it synchronously, because the
    returned coroutine may be cancelled before it starts. `orphans` is the subset for which an
    attempt has failed.
    """

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self.pending: set[str] = set()
        self.orphans: set[str] = set()

    async def remove_unknown(self, agent_id: str, container_id: str) -> None:
        """Remove a container that may or may not have been created.

        It is found by label, because its name could belong to an unrelated container.
        """
        find = functools.partial(
            self._engine.find_by_labels, agent_id=agent_id, container_id=container_id
        )
        for docker_id, _ in await retry_forever(find):
            await self.remove(docker_id)

    def remove(self, docker_id: str) -> Coroutine[None, None, None]:
        """Record the removal and return a coroutine that completes when it is confirmed."""
        self.pending.add(docker_id)
        return self._remove(docker_id)

    async def _remove(self, docker_id: str) -> None:
        conflicts_left = QUIET_CONFLICTS
        async for _ in Attempts():
            try:
                await self._engine.remove(docker_id)
                break
            except EngineRejected as error:
                if error.not_found:
                    break
                conflicts_left -= error.conflict
                if error.conflict and conflicts_left >= 0:
                    continue  # removal already in progress
                log.warning("dockerd rejected removal", docker_id=docker_id, error=error)
            except EngineUnreachable as silent:
                log.warning("dockerd did not respond to removal", docker_id=docker_id, error=silent)
            self.orphans.add(docker_id)
        self.orphans.discard(docker_id)
        self.pending.discard(docker_id)
