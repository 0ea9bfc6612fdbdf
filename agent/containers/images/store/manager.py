"""The image store's interface: hands images to containers, and shares pulls between them."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from agent.containers.images.flags import read_gc_config
from agent.containers.images.store.cache import Cache
from agent.containers.images.store.concurrency import in_thread
from agent.containers.images.store.core import references
from agent.containers.images.store.core.catalog import ANONYMOUS, Proof, Record
from agent.containers.images.store.core.logins import Login, decode_config, select_login
from agent.containers.images.store.core.manifests import ImageConfig
from agent.containers.images.store.core.references import (
    Reference,
    parse_reference,
    parse_registry_url,
)
from agent.containers.images.store.directory import StoreDirectory
from agent.containers.images.store.migrate import migrate
from agent.containers.images.store.puller import Puller
from agent.containers.images.store.resolver import Resolver, host_platform
from agent.containers.images.store.retries import DENIED
from agent.containers.images.store.staging import Displaced, MakeRoom, is_no_space
from agent.containers.images.store.tools import Tools
from agent.sharing.requester import NOBODY, Requester
from agent.sharing.stored import Stored
from mesos_py.config import textfiles
from mesos_py.errors import MesosPyError, Refused, Unavailable
from mesos_py.model.image_lookups import TIMEOUT_S as LOOKUP_TIMEOUT_S
from mesos_py.telemetry import logs
from mesos_py.telemetry.metrics import Metrics

__all__ = ["Image", "ImageConfig", "ImageStore"]

log = logs.get("agent.images")


@dataclass(frozen=True)
class Image:
    """An unpacked image. Containers share `layers`, so nothing may write to them."""

    digest: str
    # Lower directories for overlayfs, lowest first.
    layers: tuple[Path, ...]
    config: ImageConfig
    # The digest that the image's name resolved to. It identifies the index of a multi-platform
    # image, or the manifest of any other image.
    source_digest: str = field(default="", compare=False)


@dataclass(eq=False)
class _Pull:
    """An image pull, shared by all launches with the same tenant, image name and credentials."""

    tenant: str
    proof: Proof
    login: Login | None
    # For a pull by digest, the tag that the digest was resolved from, if any.
    tag: Reference | None
    task: asyncio.Task[Image] = field(init=False)
    # The image's digest, or "" until the manifest has been downloaded.
    digest: str = ""
    # Set when a newer pull of the same name has stored its result.
    superseded: bool = False
    waiters: list[Requester] = field(default_factory=list)
    step: str = ""

    def report(self, step: str) -> None:
        if step != self.step:
            self.step = step
            for each in list(self.waiters):
                each.report_wait(step)


class ImageStore:
    """The images in WORK_DIR/images. All methods but `stored` run on the event loop."""

    def __init__(self, flags: Mapping[str, Any], work_dir: str, metrics: Metrics) -> None:
        self._registry = parse_registry_url(flags["docker_registry"])
        self._docker_config = flags["docker_config"]
        self._policy = flags["docker_pull_policy"]
        self._timeout_s = flags["docker_pull_timeout_s"]
        insecure = set(map(references.parse_registry_url, flags["image_insecure_registries"]))
        if flags["docker_registry"].startswith("http://"):
            insecure.add(self._registry)
        self._directory = StoreDirectory(Path(work_dir).absolute() / "images")
        self._tools = Tools(self._directory.root / "home", insecure)
        self._cache = Cache(
            self._directory,
            read_gc_config(flags["image_gc_config"]),
            self._registry,
            self._pinned,
            metrics,
        )
        platform = host_platform()
        self._resolver = Resolver(self._tools, platform, self._timeout_s)
        self._puller = Puller(
            self._tools,
            self._cache,
            platform,
            max_pulls=flags["image_max_pulls"],
            max_bytes=flags["image_max_size_bytes"],
            timeout_s=self._timeout_s,
        )
        self._puller.area.guards_reserve = flags["enforce_container_disk_quota"]
        self._salt = ""
        # The digest of each container's image, by container id. The digest is "" while the
        # container waits for its image.
        self._pins: dict[str, str] = {}
        # `_pulls` holds the pulls that are running or still have waiters. `_joinable` holds the
        # pulls that a new launch may share.
        self._pulls: set[_Pull] = set()
        self._joinable: dict[tuple[str, Proof], _Pull] = {}
        self._collector: asyncio.Task[None] | None = None
        self._hits = metrics.counter(
            "image_cache_hits_total", "Launches that got their image without contacting a registry"
        )
        self._results = metrics.counter(
            "image_pulls_total",
            "Image pulls by result: downloaded, verified (only a manifest was needed) or failed",
            ("result",),
        )
        for result in ("downloaded", "verified", "failed"):
            self._results.labels(result)
        self._pull_time = metrics.counter(
            "image_pull_seconds_total",
            "Time that downloaded images took to queue, download and unpack",
        )
        metrics.watch("image_pulls_active", "Running and queued pulls", lambda: len(self._pulls))

    async def start(self, pins: Mapping[str, str]) -> None:
        """Open the store. Raises MesosPyError.

        `pins` maps the id of each recovered container to the digest of its image.
        """
        self._pins.update(pins)
        try:
            await in_thread(migrate, self._directory.root)
            self._salt = await in_thread(self._directory.open)
            await in_thread(self._tools.prepare)
            for record, used_at in await in_thread(self._directory.load):
                self._cache.catalog.put(record, used_at)
        except OSError as error:
            raise Unavailable(f"cannot open the image store: {self._explain(error)}") from None
        if isinstance(self._docker_config, Path):
            await in_thread(_read_config, self._docker_config)
        self._collector = asyncio.create_task(self._cache.watch())

    @property
    def pull_policy(self) -> str:
        return str(self._policy)

    async def acquire(
        self,
        container_id: str,
        name: str,
        *,
        credentials: bytes | None,
        cached: bool,
        may_pull: bool = True,
        tag: str = "",
        patience_s: float | None = None,
        requester: Requester = NOBODY,
    ) -> Image:
        """Return an image, and protect it from garbage collection until `release` is called.

        `credentials` is the task's Docker config.json. If `cached` is false, the registry is always
        contacted. Raises Refused if the registry is needed but `may_pull` is false, or another
        MesosPyError on failure. A failed call needs no `release`.

        If `name` has a digest, `tag` can give the name that the digest was resolved from. If
        `patience_s` is set, the call fails unless the manifest arrives within that time.
        """
        reference = parse_reference(name, self._registry)
        policy = self._policy if cached else "always"
        self._pins.setdefault(container_id, "")
        try:
            login = await self._login(reference, credentials)
            if self._collector is None:
                raise Unavailable("the image store is not running")
            proof = self._proof(reference, login)
            if policy != "always" and (record := self._cache.catalog.find(proof)):
                self._hits.inc()
                image = self._image(record, record.source_digest(proof))
            elif policy == "never" or not may_pull:
                raise Refused(
                    f"image {name!r} is not on this agent for these credentials, "
                    "and pulling is disabled"
                )
            else:
                tagged = parse_reference(tag, self._registry) if tag else None
                wanted = _Pull(requester.tenant, proof, login, tagged)
                image = await self._join(wanted, requester, patience_s, fresh=policy == "always")
            if container_id not in self._pins:
                raise Refused(f"the container was destroyed while it waited for image {name!r}")
            self._pins[container_id] = image.digest
        finally:
            if self._pins.get(container_id) == "":
                del self._pins[container_id]
        self._cache.touch(image.digest, requester.tenant)
        return image

    async def has(self, name: str, *, credentials: bytes | None) -> bool:
        """Return whether `acquire` would find a stored image. Raises MesosPyError."""
        reference = parse_reference(name, self._registry)
        proof = self._proof(reference, await self._login(reference, credentials))
        return self._cache.catalog.find(proof) is not None

    async def look_up(self, name: str, *, credentials: bytes | None, requester: Requester) -> str:
        """Ask the registry for the digest of a tag. Raises MesosPyError or OSError.

        The caller must check the pull policy and limit the time.
        """
        reference = parse_reference(name, self._registry)
        login = await self._login(reference, credentials)
        return await self._resolver.digest(reference, login, requester)

    def release(self, container_id: str) -> None:
        """Unpin a container's image, if it has one."""
        self._cache.touch(self._pins.pop(container_id, ""))

    def stored(self) -> list[Stored]:
        """Return the directories of layers and running pulls, with their tenants. Thread-safe."""
        return [*self._puller.area.stored(), *self._cache.stored()]

    def is_on_disk_of(self, path: Path) -> bool:
        return self._directory.root.stat().st_dev == path.stat().st_dev

    def get_room_from(self, make_room: MakeRoom) -> None:
        """Set the callback that frees disk space when a pull does not fit."""
        self._puller.area.make_room = make_room

    async def shrink(self, is_short: Callable[[], bool]) -> bool:
        """Remove unused images until enough of the disk is free and `is_short` returns false.

        Returns whether the store has become smaller.
        """
        try:
            return self._collector is not None and await self._cache.shrink(is_short)
        except OSError as error:
            log.error("image garbage collection failed", error=error)
            return False

    async def prune(self, excluded: Iterable[str]) -> None:
        """Remove unused images, unless listed in `excluded` or in `--image-gc-config`.

        Raises MesosPyError.
        """
        kept = [parse_reference(name, self._registry) for name in excluded]
        if self._collector is None:
            raise Unavailable("the image store is not running")
        try:
            await self._cache.prune(kept)
        except OSError as error:
            raise Unavailable(f"cannot prune images: {self._explain(error)}") from None

    async def close(self) -> None:
        """Stop garbage collection and all pulls, and wait for their cleanup."""
        if self._collector is None:
            return
        tasks = [self._collector, *(each.task for each in self._pulls)]
        self._collector = None
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
        await self._cache.save_uses()

    def _image(self, record: Record, source_digest: str) -> Image:
        return Image(record.digest, self._directory.trees(record), record.config, source_digest)

    def _proof(self, reference: Reference, login: Login | None) -> Proof:
        return Proof(reference, login.fingerprint(self._salt) if login else ANONYMOUS)

    def _pinned(self) -> set[str]:
        return {*self._pins.values(), *(each.digest for each in self._pulls)}

    async def _login(self, reference: Reference, credentials: bytes | None) -> Login | None:
        if credentials is not None:
            source = "image.docker.config"
            return select_login(decode_config(credentials, source), reference, source)
        config = self._docker_config
        if isinstance(config, Path):
            # Read the file for each launch, so that the operator can replace a token.
            config = await in_thread(_read_config, config)
        return None if config is None else select_login(config, reference, "--docker-config")

    async def _join(
        self, wanted: _Pull, requester: Requester, patience_s: float | None, *, fresh: bool
    ) -> Image:
        """Start the pull `wanted` or join an equal one, and return its image.

        The caller must pin the image before its next `await`, or the image could be
        garbage-collected.
        """
        proof = wanted.proof
        pull = self._joinable.get((wanted.tenant, proof))
        # A `fresh` request cannot join a pull that has already resolved the tag, because the tag
        # may have moved since.
        if pull is None or (fresh and pull.digest):
            pull = self._start_pull(wanted)
        pull.waiters.append(requester)
        try:
            if pull.step:
                requester.report_wait(pull.step)
            await asyncio.wait([pull.task], timeout=patience_s)
            if not (pull.task.done() or pull.digest):
                raise Unavailable(f"no manifest arrived within {patience_s:g} s")
            await asyncio.wait([pull.task])
        finally:
            pull.waiters.remove(requester)
            if not pull.waiters:
                pull.task.cancel()
                self._forget(pull)
        if pull.task.cancelled():
            raise Unavailable(f"cannot pull image '{proof.reference}': the agent is stopping")
        return pull.task.result()

    def _start_pull(self, pull: _Pull) -> _Pull:
        self._joinable[pull.tenant, pull.proof] = pull
        pull.task = asyncio.create_task(self._run(pull))
        pull.task.add_done_callback(lambda _: self._forget(pull))
        self._pulls.add(pull)
        return pull

    def _forget(self, pull: _Pull) -> None:
        if self._joinable.get((pull.tenant, pull.proof)) is pull:
            del self._joinable[pull.tenant, pull.proof]
        if pull.task.done() and not pull.waiters:
            self._pulls.discard(pull)

    async def _run(self, pull: _Pull) -> Image:
        try:
            with contextlib.suppress(Displaced):  # Retry once if another tenant filled the disk.
                return await self._pull(pull)
            return await self._pull(pull)
        except TimeoutError:
            reason = (
                f"timed out after {self._timeout_s:g} s without progress (--docker-pull-timeout)"
            )
        except (MesosPyError, OSError) as error:
            reason = self._explain(error)
        name = str(pull.proof.reference)
        self._results.labels("failed").inc()
        log.warning("pull failed", image=name, error=reason)
        anonymous = " without credentials" if not pull.login and DENIED.search(reason) else ""
        raise Unavailable(f"cannot pull image {name!r}{anonymous}: {reason}", image=name)

    async def _pull(self, pull: _Pull) -> Image:
        reference, requester = pull.proof.reference, Requester(pull.tenant, pull.report)
        resolved = await self._resolver.resolve(reference, pull.login, requester)
        earlier = [
            each for each in self._pulls - {pull} if each.proof == pull.proof and each.digest
        ]
        pull.digest = resolved.manifest.digest
        proof = replace(pull.proof, source=resolved.source_digest)
        started = time.monotonic()
        async with self._puller.staged(resolved, proof, pull.login, requester) as (record, staging):
            # Pulls that resolved this tag earlier may finish later. Mark them, so that they do not
            # point the tag back to an older image.
            for each in earlier:
                each.superseded = True
            if pull.superseded:
                proof = proof.at(proof.source)
            elif pull.tag and await self._points_to(pull.tag, proof.source, pull):
                # Store the image under its tag too, for launches that cannot reach the registry.
                proof = replace(proof, reference=pull.tag)
            record = await self._cache.add(record, proof, pull.tenant, staging)
        self._results.labels("downloaded" if staging else "verified").inc()
        if staging:
            self._pull_time.inc(time.monotonic() - started)
            log.info("pulled", image=str(reference), size_bytes=record.size_bytes)
        return self._image(record, proof.source)

    async def _points_to(self, tag: Reference, digest: str, pull: _Pull) -> bool:
        with contextlib.suppress(MesosPyError, OSError):
            async with asyncio.timeout(LOOKUP_TIMEOUT_S):
                requester = Requester(pull.tenant)
                return await self._resolver.digest(tag, pull.login, requester) == digest
        return False

    def _explain(self, error: Exception) -> str:
        if is_no_space(error):
            return f"not enough free disk space or inodes in {self._directory.root}"
        return str(error)


def _read_config(directory: Path) -> Any:
    path = directory / "config.json"
    text = textfiles.read_text("docker-config", path)
    return textfiles.parse_json("docker-config", text, source=str(path))
