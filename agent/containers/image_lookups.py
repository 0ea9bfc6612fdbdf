"""Tell schedulers where an image's tag points, by asking the registry as a pull would."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Protocol

from agent.containers.images.versions import current_digest
from agent.containers.launcher import Launcher
from agent.core.state.effects import ExecutorKey, LookUpImage
from agent.core.tasks.images import as_mesos, validate
from agent.sharing.requester import Requester
from mesos_py.errors import MesosPyError, Refused, shortened
from mesos_py.model.image_lookups import EXECUTOR_ID, TIMEOUT_S, Answer, Lookup, encode_answer
from mesos_py.v1.types_pb2 import ContainerInfo

if TYPE_CHECKING:
    from agent.containers.docker.launcher import DockerLauncher


class Events(Protocol):
    """The methods of the agent's `Shell` that `ImageLookups` calls."""

    def executor_message(self, key: ExecutorKey, data: bytes) -> None: ...

    def flush_executor_events(self) -> None: ...


class ImageLookups:
    """Answers lookups with the runtime that would run the image. Must be used on the event loop."""

    def __init__(self, events: Events, posix: Launcher, docker: DockerLauncher | None) -> None:
        self._events, self._posix, self._docker = events, posix, docker
        self._running: set[asyncio.Task[None]] = set()

    def start(self, effect: LookUpImage) -> None:
        """Begin a lookup. Its answer is sent within TIMEOUT_S."""
        task = asyncio.create_task(self._answer(effect.framework_id, effect.lookup))
        self._running.add(task)
        task.add_done_callback(self._running.discard)

    async def close(self) -> None:
        """Cancel all lookups."""
        for each in self._running:
            each.cancel()
        await asyncio.gather(*self._running, return_exceptions=True)

    async def _answer(self, framework_id: str, lookup: Lookup) -> None:
        try:
            async with asyncio.timeout(TIMEOUT_S):
                answer = Answer(lookup.token, await self._digest(lookup))
        except TimeoutError:
            answer = Answer(lookup.token, problem=f"no answer within {TIMEOUT_S:g} s")
        except (MesosPyError, OSError) as error:
            answer = Answer(lookup.token, problem=shortened(str(error)))
        self._events.executor_message((framework_id, EXECUTOR_ID), encode_answer(answer))
        self._events.flush_executor_events()

    async def _digest(self, lookup: Lookup) -> str:
        # A user who cannot run tasks here must not use this agent's network and credentials.
        await asyncio.to_thread(self._posix.users.find, lookup.user)
        info, requester = lookup.container, Requester(lookup.user)
        if self._docker is not None and info.type == ContainerInfo.DOCKER:
            return await self._docker.images.current_digest(info, requester)
        if self._posix.images is None:
            raise Refused("images are not enabled on this agent")
        validate(info := as_mesos(info))
        return await current_digest(self._posix.images.store, info, requester)
