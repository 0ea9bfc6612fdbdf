"""The steps of a launch before the warden starts the process: fetch, pull and prepare.

Preparation and isolator calls run in threads. Preparation is skipped if there are no isolators or
volumes and the user is cached.
"""

from __future__ import annotations

import asyncio
from functools import partial

from agent.containers.events import ProbedContainerEvents, requester_of
from agent.containers.posix.containers import STOPPED, Containers, Phase, TrackedContainer
from agent.containers.start_requests import start_request
from agent.containers.supervisor.plans import build_plan
from agent.core.state.effects import ContainerSpec
from agent.core.tasks import sidecars
from agent.core.tasks.nested import terminal_size
from agent.fetcher.fetcher import Fetcher
from agent.isolation.base import NOTHING, Preparation
from agent.isolation.runner import isolator_container
from agent.os_level import sandbox
from agent.os_level.users import User, Users
from agent.os_level.volume_links import SandboxDir
from agent.sandboxes.temporary import TempDirs
from agent.sharing.requester import Requester
from agent.venvs import steps
from agent.volumes.links import VolumeLinks
from mesos_py.errors import MesosPyError
from mesos_py.model.images import has_image
from mesos_py.model.task_input import STDIN_LABEL
from mesos_py.model.task_output import PIPED_LABEL
from mesos_py.telemetry import logs
from mesos_py.v1 import types_pb2 as pb

log = logs.get("agent.containers")


class Launches:
    """Takes each new container as far as its start request."""

    def __init__(
        self,
        containers: Containers,
        events: ProbedContainerEvents,
        fetcher: Fetcher,
        users: Users,
        temp_dirs: TempDirs,
        *,
        private_volumes: bool,
    ) -> None:
        self._containers = containers
        self._work_dir = containers.work_dir
        self._warden = containers.warden
        self._images = containers.images
        self._events = events
        self._fetcher = fetcher
        self._users = users
        self._temp_dirs = temp_dirs
        self._private_volumes = private_volumes
        self._volumes = VolumeLinks(containers.work_dir)

    def launch(self, spec: ContainerSpec) -> None:
        """Begin launching a container. Call `flush` afterwards."""
        container = TrackedContainer(spec.container_id, spec.sandbox)
        self._containers.tracked[spec.container_id] = container
        if spec.needs_fetch:
            self._fetcher.begin(
                spec,
                self._users.find,
                lambda reason: self._fetched(container, spec, reason),
                self._requester(spec),
            )
        else:
            self._continue_launch(container, spec)

    def _requester(self, spec: ContainerSpec) -> Requester:
        return requester_of(spec, self._events)

    def _fetched(
        self, container: TrackedContainer, spec: ContainerSpec, reason: Exception | None
    ) -> None:
        if reason is None and container.signal is None:
            self._continue_launch(container, spec)
            self._warden.flush()
        else:
            self._abort_launch(container, reason)

    def _continue_launch(self, container: TrackedContainer, spec: ContainerSpec) -> None:
        if sidecars.uses_images(spec):
            # Without an image runtime, validation has already rejected the task.
            assert self._images is not None
            pulling = self._images.prepare(spec, self._prepare_in_thread, self._requester(spec))
            pulling.add_done_callback(partial(self._prepared, container, spec))
            return
        user = self._users.known(spec.user)
        plain = not (spec.volumes or spec.has_label(STDIN_LABEL)) and (
            spec.container is None
            or not (spec.container.volumes or spec.container.HasField("tty_info"))
        )
        if user is not None and not self._containers.isolator_runner.active and plain:
            self._request(container, spec, user, NOTHING)
            return
        self._prepare_in_thread(spec).add_done_callback(partial(self._prepared, container, spec))

    def _prepare_in_thread(self, spec: ContainerSpec) -> asyncio.Future[tuple[User, Preparation]]:
        return self._containers.isolator_runner.run(spec.container_id, lambda: self._prepare(spec))

    def _prepare(self, spec: ContainerSpec) -> tuple[User, Preparation]:
        """Resolve the user, link volumes and prepare the isolators.

        Blocks. Raises MesosPyError, OSError or any exception from an isolator.
        """
        user = self._users.find(spec.user)
        info = spec.container or pb.ContainerInfo()
        terminal_size("container.tty_info", info.tty_info)  # validates
        if spec.has_label(STDIN_LABEL):
            self._containers.stdin.prepare()
        has_mounts = info.volumes or spec.volumes or sidecars.uses_images(spec)
        if not (self._containers.isolator_runner.active or has_mounts):
            return user, NOTHING
        where = "/".join((self._work_dir, *spec.sandbox))
        with (
            sandbox.open_root(self._work_dir) as root,
            sandbox.closing(sandbox.create(root, spec.sandbox, user.uid, user.gid)) as here,
        ):
            if not has_image(info):
                directory = SandboxDir(here, where, user.uid, user.gid)
                self._volumes.link_all(spec, directory, private=self._private_volumes)
        if not self._containers.isolator_runner.active:
            return user, NOTHING
        return user, self._containers.isolator_runner.prepare(
            isolator_container(spec, where, user.uid, user.gid)
        )

    def _prepared(
        self,
        container: TrackedContainer,
        spec: ContainerSpec,
        done: asyncio.Future[tuple[User, Preparation]],
    ) -> None:
        if done.cancelled() and container.signal is None:
            return  # the agent is shutting down
        error = None if done.cancelled() else done.exception()
        if error is None and container.signal is None:
            self._report_digest(spec)
        # Check `container.signal` again: `_report_digest` runs the core's pending effects, which
        # may have killed the container.
        if error is None and container.signal is None:
            self._request(container, spec, *done.result())
            self._warden.flush()
            return
        self._abort_launch(container, error)

    def _report_digest(self, spec: ContainerSpec) -> None:
        if images := self._containers.images_of(spec.container_id):
            self._events.image_resolved(spec.container_id, images.source_digest(spec.container_id))
            self._events.flush_container_events()

    def _abort_launch(self, container: TrackedContainer, error: BaseException | None) -> None:
        """Fail a launch because of `error`, or because it was killed if `error` is None."""
        if error is None:
            text = STOPPED
        elif isinstance(error, MesosPyError):
            text = error.message
        else:
            text = f"cannot prepare the container: {type(error).__name__}: {error}"
        self._containers.fail(container.container_id, text, never_ran=True)
        self._events.flush_container_events()

    def _abort_soon(self, container: TrackedContainer, error: BaseException) -> None:
        # Defer the abort, because the core may still be running the effect that requested this
        # launch.
        asyncio.get_running_loop().call_soon(self._abort_launch, container, error)

    def _request(
        self, container: TrackedContainer, spec: ContainerSpec, user: User, extra: Preparation
    ) -> None:
        container.phase = Phase.STARTING
        if steps.is_wanted(spec):
            try:
                spec = steps.with_step(spec, self._work_dir, user)
            except (OSError, MesosPyError) as error:
                self._abort_soon(container, error)
                return
        temporary = self._temp_dirs.create(spec, user)
        request_for = partial(start_request, user=user, extra=extra, temporary=temporary)
        request = request_for(spec)
        if spec.container is not None and spec.container.HasField("tty_info"):
            size = spec.container.tty_info.window_size
            request["tty"] = (size.rows, size.columns)
        if spec.has_label(STDIN_LABEL):
            request["stdin"] = self._containers.stdin.reserve(spec.container_id)
        # The relay of a terminal would exit at a failed write to a log file.
        if spec.has_label(PIPED_LABEL) or "tty" in request or "stdin" in request:
            request["piped"] = True
        if (images := self._containers.images_of(spec.container_id)) is None:
            self._containers.probes.about_to_start(request, spec.holders)
        if sidecars.processes_in(spec):
            try:
                request = self._containers.supervisors.create(
                    request, build_plan(spec, request_for, self._images)
                )
            except (OSError, MesosPyError) as error:
                self._containers.supervisors.forget(spec.container_id)
                self._abort_soon(container, error)
                return
        elif images is not None:
            request = images.run_request(request)
        container.request = request
        self._warden.send(["start", request])
