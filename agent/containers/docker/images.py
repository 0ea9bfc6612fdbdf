"""Pulling of Docker images, subject to the pull policy and timeout."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Any, Final, NamedTuple, TypeVar

from agent.containers.docker.engine import THREADS, Engine, EngineRejected, EngineUnreachable
from agent.containers.docker.settings import DockerSettings
from agent.sharing.requester import NOBODY, Requester
from agent.sharing.slots import FairSlots
from mesos_py.errors import Refused, Unavailable
from mesos_py.model.image_digests import (
    REFRESH_PATIENCE_S,
    explain_pin,
    pinned_name,
    repository_of,
)
from mesos_py.telemetry import logs
from mesos_py.v1.types_pb2 import ContainerInfo

log = logs.get("agent.docker")

T = TypeVar("T")

# Each pull occupies an `Engine` thread while it looks up credentials, so leave half of the threads
# for other calls.
MAX_PULLS: Final = THREADS // 2
LOG_INTERVAL_S: Final = 10.0
RETRY_S: Final = 1.0
_DONE: Final = ("Pull complete", "Already exists")
_MB: Final = 2**20


class Progress:
    """Summary of dockerd's progress messages for one pull."""

    def __init__(self) -> None:
        self._layers: dict[str, str] = {}
        self._bytes: dict[str, int] = {}

    def take(self, line: Mapping[str, Any]) -> None:
        layer, status = str(line.get("id", "")), str(line.get("status", ""))
        if not layer or status.startswith("Pulling from"):
            return
        self._layers[layer] = status
        detail = line.get("progressDetail")
        if status == "Downloading" and isinstance(detail, Mapping):
            self._bytes[layer] = int(detail.get("current") or 0)

    def __str__(self) -> str:
        done = sum(status in _DONE for status in self._layers.values())
        fetched_mb = sum(self._bytes.values()) / _MB
        return f"{done} of {len(self._layers)} layers done, {fetched_mb:.1f} MB downloaded"


class LocalImage(NamedTuple):
    """An image that dockerd has.

    `name` is the name to create containers from. `digest` is "" for a locally built image.
    """

    name: str
    digest: str


class ImagePuller:
    """Makes images available to dockerd, sharing the limit on concurrent pulls among users."""

    def __init__(self, engine: Engine, settings: DockerSettings) -> None:
        self._engine = engine
        self._settings = settings
        self._slots = FairSlots(MAX_PULLS)
        # Lookups have their own limit, so that they do not wait for downloads.
        self._lookup_slots = FairSlots(MAX_PULLS)

    async def ensure(self, info: ContainerInfo, requester: Requester = NOBODY) -> LocalImage:
        """Pull a container's image if the policy requires it. Raises Refused or Unavailable."""
        policy = "always" if info.docker.force_pull_image else self._settings.pull_policy
        name = pinned_name(info.docker.image, info.image_digest)
        if policy != "always" and (found := await self._find_copy(info, requester)):
            # An image without a digest was built or loaded on this agent, and a pull must not
            # replace it.
            if info.refresh_image and "@" not in name and policy != "never" and found.digest:
                async with self._slot(name, requester):
                    await self._update_tag(name, requester)
                return await self._find(name, requester) or found
            return found
        if policy == "never":
            text = f"image {name!r} is not on this agent, and pulling is disabled"
            raise Refused(text, image=name)
        async with self._slot(name, requester):
            # Another launch may have pulled the image while this one was queued.
            if policy != "always" and (found := await self._find(name, requester)):
                return found
            progress = Progress()
            pull = partial(self._pull, name, requester, progress)
            try:
                await self._retry(name, requester, pull, progress)
            except (Refused, Unavailable) as error:
                if not info.image_digest:
                    raise
                kind = Refused if isinstance(error, Refused) else Unavailable
                raise kind(f"{error}; {explain_pin(info.docker.image)}", image=name) from None
            if info.image_digest:
                # A pull by digest sets no tag, which launches need if the registry goes down.
                await self._update_tag(info.docker.image, requester, info.image_digest)
        return await self._find(name, requester) or LocalImage(name, info.image_digest)

    async def current_digest(self, info: ContainerInfo, requester: Requester) -> str:
        """Return the digest that a pull would get now. Raises Refused or Unavailable.

        The caller must limit the time.
        """
        name = info.docker.image
        policy = "always" if info.docker.force_pull_image else self._settings.pull_policy
        if policy == "never":
            raise Refused("pulling is disabled")
        async with self._lookup_slots.hold(requester.tenant, lambda: None):
            try:
                # Ask the registry first, because that call validates the name.
                digest = await self._engine.registry_digest(name)
            except (EngineRejected, EngineUnreachable) as error:
                raise Unavailable(str(error)) from None
            found = None if policy == "always" else await self._find(name, requester)
        if found is not None and not found.digest:
            raise Refused("the agent's copy was built or loaded there")
        return digest

    async def _find_copy(self, info: ContainerInfo, requester: Requester) -> LocalImage | None:
        found = await self._find(pinned_name(info.docker.image, info.image_digest), requester)
        if found is not None or not info.image_digest:
            return found
        # Accept an image with the right tag and no digest. An offline agent may have received the
        # pinned image through `docker load`, which drops the digest.
        tagged = await self._find(info.docker.image, requester)
        return tagged if tagged is not None and not tagged.digest else None

    async def _find(self, name: str, requester: Requester) -> LocalImage | None:
        inspect = partial(self._engine.repo_digests, name)
        names = await self._retry(name, requester, inspect, "dockerd is not responding")
        if names is None:
            return None
        own = (each for each in names if _short_repository(each) == _short_repository(name))
        # Containers are created by digest, because another pull can move the tag at any time.
        exact = name if "@" in name else next(own, name)
        return LocalImage(exact, exact.partition("@")[2])

    async def _update_tag(self, name: str, requester: Requester, only_to: str = "") -> None:
        """Try once to pull a tag, and log a failure. The caller must hold a slot.

        With `only_to`, the tag is pulled only if it points to that digest.
        """
        try:
            # Give up early on a registry that hangs, because the launch can do without this pull.
            async with asyncio.timeout(REFRESH_PATIENCE_S):
                digest = await self._engine.registry_digest(name)
            if only_to in ("", digest):
                async with asyncio.timeout(self._settings.pull_timeout_s):
                    await self._pull(name, requester, Progress())
        except (EngineRejected, EngineUnreachable, TimeoutError) as error:
            log.warning("cannot refresh image; using the cached copy", image=name, error=error)

    def _slot(
        self, name: str, requester: Requester
    ) -> contextlib.AbstractAsyncContextManager[None]:
        reason = f"waiting to pull image {name!r} behind this user's other pulls"
        return self._slots.hold(requester.tenant, partial(requester.report_wait, reason))

    async def _retry(
        self,
        name: str,
        requester: Requester,
        call: Callable[[], Awaitable[T]],
        state: Progress | str,
    ) -> T:
        """Retry `call` until dockerd responds. On timeout, the error message includes `state`."""
        timeout_s = self._settings.pull_timeout_s
        try:
            async with asyncio.timeout(timeout_s):
                while True:
                    try:
                        return await call()
                    except EngineUnreachable as silent:
                        log.warning("pull interrupted", image=name, error=silent)
                        requester.report_wait(f"waiting for dockerd to provide image {name!r}")
                        await asyncio.sleep(RETRY_S)
        except EngineRejected as error:
            reason = str(error)
        except TimeoutError:
            reason = f"timed out after {timeout_s:g} s ({state})"
        raise Unavailable(f"cannot pull image {name!r}: {reason}", image=name)

    async def _pull(self, name: str, requester: Requester, progress: Progress) -> None:
        logged_s = time.monotonic()
        log.info("pulling", image=name)
        requester.report_wait(f"pulling image {name!r}")
        async with contextlib.aclosing(self._engine.pull(name)) as lines:
            async for line in lines:
                progress.take(line)
                if time.monotonic() - logged_s > LOG_INTERVAL_S:
                    logged_s = time.monotonic()
                    log.info("pulling", image=name, progress=str(progress))
        log.info("pulled", image=name, progress=str(progress))


def _short_repository(name: str) -> str:
    """Return a repository as dockerd lists it, without the prefixes of Docker Hub."""
    repository = repository_of(name).removeprefix("index.docker.io/").removeprefix("docker.io/")
    return repository.removeprefix("library/")
