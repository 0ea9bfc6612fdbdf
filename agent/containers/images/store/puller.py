"""Pull images by downloading and unpacking the layers that the store lacks."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from weakref import WeakValueDictionary

from agent.containers.images.store import unpack
from agent.containers.images.store.archives import ArchiveTooLarge
from agent.containers.images.store.cache import Cache
from agent.containers.images.store.concurrency import RegistrySlots, Slots, in_thread, watched
from agent.containers.images.store.core import manifests
from agent.containers.images.store.core.catalog import Layer, Proof, Record
from agent.containers.images.store.core.logins import Login
from agent.containers.images.store.core.manifests import LayerSource
from agent.containers.images.store.core.platforms import Platform
from agent.containers.images.store.directory import disk_usage
from agent.containers.images.store.downloads import Downloads
from agent.containers.images.store.flush import flush_trees
from agent.containers.images.store.resolver import Resolved
from agent.containers.images.store.staging import StagingArea
from agent.containers.images.store.tools import Tools
from agent.sharing.requester import Requester
from mesos_py.base.human_units import format_size
from mesos_py.errors import InvalidValue
from mesos_py.telemetry import logs

log = logs.get("agent.images")


@dataclass
class _Group:
    """Concurrent pulls with the same manifest, repository and credentials.

    Only the pull that holds `lock` downloads the image.
    """

    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    jobs: list[_Job] = field(default_factory=list)
    step: str = "downloading"

    def report(self, step: str) -> None:
        self.step = step
        for each in self.jobs:
            each.report(step)


@dataclass(eq=False)
class _Job:
    """The state of one image pull. `layers` and `trees` list the unpacked layers, lowest first."""

    proof: Proof
    requester: Requester
    downloads: Downloads
    group: _Group
    layers: list[Layer] = field(default_factory=list)
    trees: list[Path] = field(default_factory=list)

    def report(self, step: str) -> None:
        self.requester.report_wait(f"pulling image '{self.proof.reference}': {step}")


class Puller:
    """Fetches images. Methods raise MesosPyError, OSError or TimeoutError."""

    def __init__(
        self,
        tools: Tools,
        cache: Cache,
        platform: Platform,
        *,
        max_pulls: int,
        max_bytes: int,
        timeout_s: float,
    ) -> None:
        self._tools = tools
        self._cache = cache
        self._directory = cache.directory
        self._platform = platform
        self._timeout_s = timeout_s
        self.area = StagingArea(cache, max_bytes)
        self._slots = RegistrySlots(max(1, max_pulls // 2), max_pulls)
        self._same_base = Slots(1)
        self._groups: WeakValueDictionary[Proof, _Group] = WeakValueDictionary()

    @contextlib.asynccontextmanager
    async def staged(
        self, resolved: Resolved, proof: Proof, login: Login | None, requester: Requester
    ) -> AsyncIterator[tuple[Record, Path | None]]:
        """Pull an image, and yield its record and the directory that holds its new layers.

        The layers are already flushed to disk. The directory is None if the store already has the
        image.
        """
        manifest, catalog = resolved.manifest, self._cache.catalog
        if stored := catalog.readable(manifest.digest, proof):
            yield stored, None
            return
        self.area.check_size(sum(each.size for each in set(manifest.layers)))
        log.info("pulling", image=str(proof.reference), digest=manifest.digest)
        downloads = Downloads(self._tools, resolved.address, login, self._timeout_s)
        group = self._groups.setdefault(proof.at(manifest.digest), _Group())
        job = _Job(proof, requester, downloads, group)
        async with self._slots.hold(proof.reference, requester), contextlib.aclosing(downloads):
            job.report("downloading")
            data = await downloads.read(manifest.config)
            config = manifests.parse_config(data, self._platform)
            sources = manifests.parse_layers(manifest, data)
            async with self._turn(job, sources):
                if stored := catalog.readable(manifest.digest, proof):
                    yield stored, None
                    return
                async with self._stage_layers(job, sources) as staging:
                    size = sum(each.size_bytes for each in job.layers)
                    yield Record(manifest.digest, config, size, layers=tuple(job.layers)), staging

    @contextlib.asynccontextmanager
    async def _turn(self, job: _Job, sources: Sequence[LayerSource]) -> AsyncIterator[None]:
        """Wait for running pulls that fetch the same data.

        If several pulls of one tenant lack the same base layer, they run one at a time, so the
        layer is downloaded once.

        Pulls of different tenants share only the `_Group` lock. Waiting for that lock loses no
        time, because its holder is already making the requests that the waiting pull would make.
        """
        reusable = self._cache.catalog.reusable_layers([each.id for each in sources], job.proof)
        base = sources[min(len(reusable), len(sources) - 1)].id
        key = (job.requester.tenant, job.proof.reference.registry, base)
        job.report(job.group.step)
        job.group.jobs.append(job)
        try:
            queued = partial(job.report, "queued behind this user's pull of the same layers")
            async with self._same_base.hold(key, queued), job.group.lock:
                yield
        finally:
            job.group.jobs.remove(job)

    @contextlib.asynccontextmanager
    async def _stage_layers(self, job: _Job, sources: Sequence[LayerSource]) -> AsyncIterator[Path]:
        job.layers += self._cache.catalog.reusable_layers([each.id for each in sources], job.proof)
        job.trees += (self._directory.layer_path(each.id) for each in job.layers)
        missing = sources[len(job.layers) :]
        download_bytes = sum(blob.size for blob in {each.blob for each in missing})
        with self._cache.pin_layers([each.id for each in job.layers]):
            async with self.area.create(job.requester.tenant, download_bytes) as staging:
                job.group.report(f"downloading {format_size(download_bytes)}")
                await self.area.supervise(staging, self._fetch(job, missing, staging.path))
                await in_thread(flush_trees, [staging.path / each.id for each in missing])
                yield staging.path

    async def _fetch(self, job: _Job, missing: Sequence[LayerSource], staging: Path) -> None:
        blobs = {staging / each.blob.digest: each.blob for each in missing}
        await job.downloads.save(blobs)
        await job.downloads.aclose()
        await in_thread(_distribute, staging, missing)
        for number, source in enumerate(missing, 1):
            job.group.report(f"unpacking layer {number} of {len(missing)}")
            await self._unpack(job, source, staging)

    async def _unpack(self, job: _Job, source: LayerSource, staging: Path) -> None:
        work, tree = _work_dir(staging, source), staging / source.id
        lower_bytes = sum(each.size_bytes for each in job.layers)
        try:
            await watched(
                self._tools.unpack(work, source, job.trees, self.area.max_bytes - lower_bytes),
                self.area.watch_size(work / unpack.TREE, lower_bytes),
            )
        except ArchiveTooLarge:
            raise self.area.too_large() from None
        size = await in_thread(_take_tree, work / unpack.TREE, tree)
        self.area.check_size(lower_bytes + size)
        await in_thread(self._directory.delete, work)
        job.layers.append(Layer(source.id, size))
        job.trees.append(tree)


def _work_dir(staging: Path, source: LayerSource) -> Path:
    return staging / f"{source.id}.work"


def _distribute(staging: Path, sources: Sequence[LayerSource]) -> None:
    """Hard-link each blob into the work directory of every layer that uses it.

    Several layers can use the same blob. With one link per layer, the blob's space is freed only
    after the last of those layers is done with it.
    """
    for each in sources:
        (work := _work_dir(staging, each)).mkdir()
        (work / unpack.BLOB).hardlink_to(staging / each.blob.digest)
    for digest in {each.blob.digest for each in sources}:
        (staging / digest).unlink()


def _take_tree(tree: Path, target: Path) -> int:
    """Move an unpacked layer, and return its size."""
    if tree.is_symlink() or not tree.is_dir():
        raise InvalidValue("layers", "/", "a layer deletes or replaces the root directory")
    return disk_usage(tree.rename(target))
