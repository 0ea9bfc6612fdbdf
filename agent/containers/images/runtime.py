"""Run images on runc, as ordinary containers of the posix launcher.

    pull -> prepare the isolators -> mount and write the bundle -> the warden starts `runc run`

runc stays in the foreground as the container's main process, inside the task's cgroups and network.
Signals, exit codes, terminals and recovery therefore work as they do for any other process.

Each set-up step and sidecar in an image has a bundle of its own, which the task's supervisor runs.
"""

from __future__ import annotations

import asyncio
import io
import os
import shutil
from collections.abc import Awaitable, Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any, Final

from agent.containers import conventions
from agent.containers.images import mounts, oci
from agent.containers.images.builder import BundleBuilder, identity_of
from agent.containers.images.bundle import Bundle, bundle_ids
from agent.containers.images.store.manager import Image, ImageStore
from agent.containers.images.versions import acquire_image
from agent.containers.supervisor.protocol import NAME_VARIABLE
from agent.containers.users.accounts import Identity
from agent.containers.users.handover import SANDBOX_GID, open_to_group
from agent.core.recovery import SavedContainer
from agent.core.state.effects import ContainerSpec
from agent.core.tasks import sidecars
from agent.core.tasks.environment import CONTAINER_ID, DEFAULT_PATH
from agent.core.tasks.images import SANDBOX, as_mesos
from agent.core.tasks.nested import NestedSpec
from agent.isolation.base import Preparation
from agent.os_level import sandbox
from agent.os_level.spawn import StartRequest
from agent.os_level.users import User
from agent.sharing.requester import NOBODY, Requester
from mesos_py.base.image_tools import install_advice, uses_dnf
from mesos_py.errors import HostNotReady, InvalidValue
from mesos_py.model.images import has_image, image_name
from mesos_py.model.sidecars import MAIN
from mesos_py.telemetry import logs
from mesos_py.telemetry.metrics import Metrics

log = logs.get("agent.images")

type Prepared = tuple[User, Preparation]

INIT_PROGRAM: Final = "tini-static"
# Bounds of the delay between checks that runc has started a container.
_MIN_POLL_S: Final = 0.003
_MAX_POLL_S: Final = 0.25
_MOUNT_GRACE_S: Final = 10.0


@dataclass
class _Container:
    # The runc bundles, keyed by MAIN or by the name of a set-up step or sidecar. MAIN is absent if
    # the main command has no image.
    bundles: dict[str, Bundle] = field(default_factory=dict)
    preparing: asyncio.Task[Prepared] | None = None
    pulled: bool = False
    # An open file for each bundle's mount namespace. The file keeps the namespace alive until runc
    # or the supervisor holds its own reference.
    namespaces: dict[str, io.FileIO] = field(default_factory=dict)
    # The callback that reports the container's start. It is set from the launch of runc until runc
    # has started the container.
    on_started: Callable[[], None] | None = None

    @property
    def bundle(self) -> Bundle:
        return self.bundles[MAIN]

    def close_namespaces(self) -> None:
        for each in self.namespaces.values():
            each.close()


class ImageRuntime:
    """Manages the containers that run on runc. Call non-blocking methods on the event loop."""

    def __init__(self, flags: Mapping[str, Any], work_dir: str, metrics: Metrics) -> None:
        """Create the runtime. Raise MesosPyError if this host cannot run images."""
        if os.geteuid():
            raise InvalidValue("image-providers", "docker", "needs an agent that runs as root")
        self._runc = _find("image-runtime", str(flags["image_runtime"]), "runc")
        init = Path(_find("image-providers", INIT_PROGRAM, INIT_PROGRAM))
        self._work_dir = work_dir
        self._switch_user: bool = flags["switch_user"]
        self._builder = BundleBuilder(flags, work_dir, init)
        self._containers: dict[str, _Container] = {}
        self._removals = ThreadPoolExecutor(2, thread_name_prefix="bundles")
        self.store = ImageStore(flags, work_dir, metrics)

    def __contains__(self, container_id: str) -> bool:
        """Return whether a container's main command runs in an image."""
        return self.has_bundles(container_id) and MAIN in self._containers[container_id].bundles

    def has_bundles(self, container_id: str) -> bool:
        """Return whether a container's main command, a step or a sidecar runs in an image."""
        return container_id in self._containers

    def bundle_of(self, container_id: str, name: str = MAIN) -> Bundle:
        """Return the bundle of a container's main command, or of a step or sidecar."""
        suffix = "" if name == MAIN else sandbox.BUNDLE_SEPARATOR + name
        return Bundle(self._work_dir, container_id + suffix, self._runc)

    def _add_bundle(self, container_id: str, name: str) -> None:
        container = self._containers.setdefault(container_id, _Container())
        container.bundles[name] = self.bundle_of(container_id, name)

    async def start(self, saved: Sequence[SavedContainer]) -> None:
        """Pin the images of checkpointed containers, and delete all other bundles."""
        live, found = {each.container_id for each in saved}, bundle_ids(self._work_dir)
        for bundle_id in found | {each.container_id for each in saved if has_image(each.info)}:
            container_id, _, name = bundle_id.partition(sandbox.BUNDLE_SEPARATOR)
            if container_id in live:
                self._add_bundle(container_id, name or MAIN)
        kept = {b.path.name: b for each in self._containers.values() for b in each.bundles.values()}
        try:
            (await mounts.in_new_namespace(lambda: None)).close()
        except OSError as error:
            reason = f"needs Linux 5.12, cgroups and the right to mount: {error.strerror}"
            raise InvalidValue("image-providers", "docker", reason) from None
        for bundle_id in found - kept.keys():
            self._removals.submit(self.bundle_of(bundle_id).remove)
        await self.store.start({name: d for name, each in kept.items() if (d := each.digest())})

    def link_sockets(self, endpoint: str) -> None:
        """Give recovered executors the socket of the restarted agent."""
        for container_id, container in self._containers.items():
            try:
                if container_id in self and container.bundle.socket_dir.exists():
                    conventions.link_socket(endpoint, container.bundle.socket_dir)
            except OSError as error:
                log.error("cannot link the executor socket", container=container_id, error=error)

    async def cancel_launches(self) -> None:
        tasks = [each.preparing for each in self._containers.values() if each.preparing]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def close(self, *, keep: bool) -> None:
        """Close the image store. Unless `keep` is set, all containers must have exited."""
        for container_id, container in list(self._containers.items()):
            container.on_started = None
            if not keep:
                self.forget(container_id)
        self._containers.clear()
        await asyncio.to_thread(self._removals.shutdown)
        await self.store.close()

    # --- Launching -------------------------------------------------------------------------------

    def prepare(
        self,
        spec: ContainerSpec,
        isolate: Callable[[ContainerSpec], Awaitable[Prepared]],
        requester: Requester = NOBODY,
    ) -> asyncio.Task[Prepared]:
        """Start an asyncio task that pulls images, calls `isolate` and builds the runc bundles.

        `stop` cancels the returned task.
        """
        specs = _specs_in_images(spec)
        for name in specs:
            self._add_bundle(spec.container_id, name)
        container = self._containers[spec.container_id]

        async def work() -> Prepared:
            images = await self._acquire(container, specs, requester)
            container.pulled = True
            info = as_mesos(spec.container) if spec.container and MAIN in specs else spec.container
            user, extra = await isolate(replace(spec, container=info))
            main: Identity | None = None if MAIN in specs else identity_of(user)

            def build(name: str) -> None:
                nonlocal main
                bundle = container.bundles[name]
                main = self._builder.build(bundle, specs[name], images[name], user, extra, main)

            for name in specs:
                container.bundles[name].create()
                container.namespaces[name] = await mounts.in_new_namespace(partial(build, name))
            return user, extra

        container.preparing = asyncio.create_task(work())
        return container.preparing

    async def _acquire(
        self, container: _Container, specs: Mapping[str, ContainerSpec], requester: Requester
    ) -> dict[str, Image]:
        """Return the image of each bundle.

        Each image name is resolved only once. If two bundles use the same tag, they therefore get
        the same version.
        """
        by_reference: dict[str, Image] = {}
        images = {}
        for name, spec in specs.items():
            assert spec.container is not None
            info, holder = as_mesos(spec.container), container.bundles[name].path.name
            if (reference := image_name(info)) not in by_reference:
                by_reference[reference] = await acquire_image(self.store, holder, info, requester)
            images[name] = by_reference[reference]
        return images

    def run_request(self, request: StartRequest, name: str = MAIN) -> StartRequest:
        """Convert a prepared container's start request into a request that starts runc."""
        container = self._containers[request["id"]]
        bundle = container.bundles[name]
        command = bundle.run_command() if name == MAIN else bundle.rerun_command()
        request = self._runc_request(request, command)
        namespace = f"/proc/{os.getpid()}/fd/{container.namespaces[name].fileno()}"
        request["namespaces"] = [*request["namespaces"], namespace]
        return request

    def exec_request(
        self,
        container_id: str,
        request: StartRequest,
        command: NestedSpec,
        user: User | None = None,
        beneath: Sequence[str] = (),
    ) -> StartRequest:
        """Return a copy of `request` that runs `command` inside the container. Blocks.

        `user` replaces the container's user. `beneath` is the path of a nested sandbox.
        """
        bundle = self.bundle_of(container_id)
        directory = "/".join((SANDBOX, *beneath)) if beneath else ""
        variables = {"MESOS_SANDBOX": directory} if directory else {}
        variables |= {**command.environment, CONTAINER_ID: request["id"]}
        process = oci.exec_process(
            bundle.read_config()["process"],
            replace(command, environment=variables),
            identity_of(user) if user is not None and self._switch_user else None,
            directory,
        )
        if beneath and SANDBOX_GID in process["user"]["additionalGids"]:
            with (
                sandbox.open_root(self._work_dir) as root,
                sandbox.closing(sandbox.create(root, request["sandbox"], *request["owner"])) as fd,
            ):
                open_to_group(fd)
        argv = bundle.exec_command(request["id"], process, pass_output=oci.bypasses_pipes(command))
        return self._runc_request(request, argv)

    def _runc_request(self, given: StartRequest, argv: list[str]) -> StartRequest:
        request = given.copy()
        request.update({"exe": argv[0], "argv": argv, "user": None, "rlimits": []})
        # runc runs as root on the host, so it must get none of the task's variables.
        request["env"] = {
            "PATH": DEFAULT_PATH,
            CONTAINER_ID: given["id"],
            "MESOS_DIRECTORY": "/".join((self._work_dir, *given["sandbox"])),
            # Limit runc's threads, which count against the task's process limit.
            "GOMAXPROCS": "2",
            # Otherwise runc forwards the Go scheduler's SIGURG to the task.
            "GODEBUG": "asyncpreemptoff=1",
        }
        return request

    # --- Launcher events -------------------------------------------------------------------------

    def when_started(self, container_id: str, report: Callable[[], None]) -> None:
        """Call `report` once runc, which is now running, has started the container."""
        container, loop = self._containers[container_id], asyncio.get_running_loop()
        container.close_namespaces()
        container.on_started, began_s = report, loop.time()

        def poll() -> None:
            if container.on_started is not None and not self._report_start(container):
                loop.call_later(min(_MIN_POLL_S + (loop.time() - began_s) / 20, _MAX_POLL_S), poll)

        loop.call_later(_MIN_POLL_S, poll)

    def release_mounts(self, container_id: str) -> None:
        """Close the agent's handles to a container's mount namespaces.

        Call this once the container's supervisor keeps the namespaces alive.
        """
        self._containers[container_id].close_namespaces()

    def _report_start(self, container: _Container) -> bool:
        if not container.bundle.has_started():
            return False
        report, container.on_started = container.on_started, None
        if report is not None:
            report()
        return True

    def stop_signal(self, container_id: str) -> str:
        """Return the name of the STOPSIGNAL of a container's image, or "" if it has none."""
        return self._containers[container_id].bundle.stop_signal()

    def source_digest(self, container_id: str) -> str:
        """Return the digest that a container's image name resolved to, or "" if it is unknown."""
        return self.bundle_of(container_id).source_digest() if container_id in self else ""

    def is_starting(self, container_id: str) -> bool:
        return not self._containers[container_id].bundle.has_started()

    def start_failure(self, container_id: str) -> str:
        """Return why runc exited without starting the container, or "" if the container started."""
        container = self._containers[container_id]
        if self._report_start(container):
            return ""
        container.on_started = None
        return f"cannot start the container: {container.bundle.error() or 'runc exited early'}"

    def stop(self, container_id: str) -> None:
        """Cancel the container's preparation, if that is still in progress."""
        container = self._containers[container_id]
        if container.preparing is not None and not container.preparing.done():
            # After the pull, preparation runs in threads, which cannot be cancelled. Give the
            # threads time to finish creating files, and cancel only if they hang.
            if container.pulled:
                asyncio.get_running_loop().call_later(_MOUNT_GRACE_S, container.preparing.cancel)
            else:
                container.preparing.cancel()

    def forget(self, container_id: str) -> None:
        """Unpin an exited container's images, and delete its bundles in the background."""
        container = self._containers.pop(container_id)
        self._removals.submit(container.close_namespaces)
        for bundle in container.bundles.values():
            self.store.release(bundle.path.name)
            self._removals.submit(bundle.remove)


def _specs_in_images(spec: ContainerSpec) -> dict[str, ContainerSpec]:
    """Return the specs of a task's programs that run in images, by name.

    The main command comes first, followed by set-up steps and sidecars.
    """
    specs = {MAIN: spec} | {e.name: sidecars.spec_of(spec, e) for e in sidecars.processes_in(spec)}
    if len(specs) == 1:
        return specs
    return {
        name: replace(each, command_environment=each.command_environment | {NAME_VARIABLE: name})
        for name, each in specs.items()
        if has_image(each.container)
    }


def _find(flag: str, program: str, tool: str) -> str:
    found = shutil.which(program) or shutil.which(program, path=DEFAULT_PATH)
    if found is None:
        raise HostNotReady(
            flag, program, f"is not installed; {install_advice(tool, dnf=uses_dnf())}"
        )
    return str(Path(found).absolute())
