"""Resolution of an image's name to the manifest for this machine."""

from __future__ import annotations

import asyncio
import contextlib
import os
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from agent.containers.images.store.concurrency import RegistrySlots
from agent.containers.images.store.core import manifests
from agent.containers.images.store.core.logins import Login
from agent.containers.images.store.core.manifests import Manifest
from agent.containers.images.store.core.platforms import Platform, platform_of
from agent.containers.images.store.core.references import Reference
from agent.containers.images.store.retries import with_retries
from agent.containers.images.store.tools import Tools
from agent.sharing.requester import Requester
from mesos_py.errors import InvalidValue, Unavailable

MANIFEST_TIMEOUT_S: Final = 60.0
_MAX_REQUESTS: Final = 16


@dataclass(frozen=True)
class Resolved:
    """The result of resolving an image name.

    Attributes:
        manifest: The manifest for this machine's platform.
        address: The manifest's reference in the registry.
        source_digest: The digest of the index or manifest that the name refers to.
    """

    manifest: Manifest
    address: Reference
    source_digest: str


def host_platform() -> Platform:
    flags = ""
    with contextlib.suppress(OSError), Path("/proc/cpuinfo").open() as lines:
        flags = next((line for line in lines if line.startswith("flags")), "")
    return platform_of(os.uname().machine, flags.split())


class Resolver:
    """Fetches image manifests.

    Manifests have their own concurrency limit, so that checking a cached image does not wait for
    layer downloads.
    """

    def __init__(self, tools: Tools, platform: Platform, timeout_s: float) -> None:
        self._tools = tools
        self._platform = platform
        self._timeout_s = timeout_s
        self._slots = RegistrySlots(4, 32)

    async def resolve(self, name: Reference, login: Login | None, requester: Requester) -> Resolved:
        """Fetch an image's manifest, which also proves that the credentials give access.

        Raises MesosPyError, OSError or TimeoutError.
        """
        async with self._slots.hold(name, requester), asyncio.timeout(self._timeout_s):
            requester.report_wait(f"pulling image '{name}': fetching its manifest")
            return await self._search(name, login)

    async def digest(self, name: Reference, login: Login | None, requester: Requester) -> str:
        """Return the digest that a tag points to, with one request. Raises MesosPyError or OSError.

        The caller must limit the time.
        """
        async with self._slots.hold(name, requester):
            return manifests.digest_of(await self._tools.manifest(name, login))

    async def _search(self, name: Reference, login: Login | None) -> Resolved:
        """Find the manifest for this platform, searching nested image indexes depth first."""
        pending, source_digest = [name], ""
        for _ in range(_MAX_REQUESTS):
            address = pending.pop(0)
            data = await self._fetch(address, login)
            digest = address.digest or manifests.digest_of(data)
            source_digest = source_digest or digest
            try:
                entries = manifests.select_entries(data, self._platform)
            except InvalidValue:
                if pending:
                    continue
                raise
            if not entries:
                return Resolved(manifests.parse_manifest(data), name.at(digest), source_digest)
            pending[:0] = map(name.at, entries)
        raise InvalidValue("index", source_digest, f"nests {_MAX_REQUESTS} or more indexes")

    async def _fetch(self, address: Reference, login: Login | None) -> bytes:
        try:
            async with asyncio.timeout(MANIFEST_TIMEOUT_S):
                data = await with_retries(lambda: self._tools.manifest(address, login))
        except TimeoutError:
            raise Unavailable(f"no manifest arrived within {MANIFEST_TIMEOUT_S:g} s") from None
        algorithm = address.digest.partition(":")[0]
        if algorithm and address.digest != manifests.digest_of(data, algorithm):
            raise InvalidValue("manifest", address.digest, "does not match its digest")
        return data
