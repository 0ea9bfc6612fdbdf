"""Process management for the default executor's tasks."""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Callable
from pathlib import Path

from agent.core.resources.sandbox_paths import secrets_of
from agent.core.state.device_edits import groups_in
from agent.core.state.records import Exit
from agent.core.state.volume_mounts import mounts_in
from agent.default_executor import description
from agent.default_executor.fetching import TaskFetcher
from agent.default_executor.temporary import MemberTempDirs
from agent.default_executor.traversal import allow_traversal
from agent.os_level import sandbox, volume_links
from agent.os_level.processes import Processes, leads_session
from agent.os_level.signalling.ordered_stops import Order, OrderedStops
from agent.os_level.signalling.targets import Target
from agent.os_level.spawn import Spawner, StartError, StartRequest
from agent.os_level.users import User, Users
from agent.os_level.volume_links import SandboxDir
from agent.volumes.links import VolumeLinks
from agent.volumes.secrets import SecretStore
from mesos_py.base.prctl import become_subreaper
from mesos_py.base.procfs import start_ticks
from mesos_py.errors import MesosPyError
from mesos_py.v1 import types_pb2 as pb


class TaskProcesses:
    """Starts, signals and reaps task processes. Must run on the main thread's event loop."""

    def __init__(
        self,
        directory: str,
        work_dir: str,
        fetcher: TaskFetcher,
        started: Callable[[str], None],
        failed: Callable[[str, str], None],
        ended: Callable[[str, Exit], None],
    ) -> None:
        """Create the manager. `directory` is the executor's sandbox."""
        self._directory = directory
        self._volumes = VolumeLinks(work_dir)
        self._secrets = SecretStore(work_dir)
        self._temp_dirs = MemberTempDirs(work_dir, Path(directory).name)
        # Users other than the sandbox's owner that tasks have run as.
        self._guests: set[int] = set()
        self._fetcher = fetcher
        self._started = started
        self._failed = failed
        self._ended = ended
        self._users = Users()
        # Keep tasks in our session, so that the warden can find them if we die.
        self._spawner = Spawner(directory, sessions=False)
        # Fetcher subprocesses are our children too.
        self._processes = Processes(
            shared=True, marker=description.MARKER, others=self._may_be_fetcher
        )
        self._stops = OrderedStops()
        self._stop_timer: asyncio.TimerHandle | None = None
        # Fetches in progress, by task id.
        self._preparing: dict[str, asyncio.Task[None]] = {}
        become_subreaper()
        loop = asyncio.get_running_loop()
        loop.add_signal_handler(signal.SIGCHLD, self._reap)

    def start(
        self, task: pb.TaskInfo, environment: Callable[[], dict[str, str]], user: str
    ) -> None:
        """Fetch the task's URIs, then start it. `environment` may raise InvalidValue."""
        task_id = task.task_id.value
        if not task.command.uris:
            self._launch(task, environment, user)
            return
        fetch = self._fetcher.fetch(task, user, self._users)
        waiting = asyncio.get_running_loop().create_task(fetch)
        self._preparing[task_id] = waiting

        def fetched(done: asyncio.Task[None]) -> None:
            del self._preparing[task_id]
            # Reap children that were skipped because they might have been the fetcher.
            asyncio.get_running_loop().call_soon(self._reap)
            error = None if done.cancelled() else done.exception()
            if done.cancelled():
                self._failed(task_id, "stopped while fetching URIs")
            elif error is None:
                self._launch(task, environment, user)
            else:
                text = error.message if isinstance(error, MesosPyError) else repr(error)
                self._failed(task_id, text)

        waiting.add_done_callback(fetched)

    def _launch(
        self, task: pb.TaskInfo, environment: Callable[[], dict[str, str]], user_name: str
    ) -> None:
        task_id = task.task_id.value
        try:
            user = self._users.find(user_name)
            self._allow_traversal(user)
            self._link_volumes(task, user)
            executable, argv = description.program_of(task)
            request = StartRequest(
                id=task_id,
                exe=executable,
                argv=argv,
                env=user.environment(self._temp_dirs.create(task_id, user) | environment()),
                sandbox=list(description.sandbox_of(task)),
                owner=(user.uid, user.gid),
                user=user.with_groups(groups_in(os.environ)).switch,
                enter=[],
                namespaces=[],
                rlimits=[],
            )
            pid = self._spawner.start(request)
        except MesosPyError as error:
            self._abort(task_id, error.message)
        except (StartError, OSError) as error:
            self._abort(task_id, str(error))
        else:
            self._processes.add(task_id, pid)
            self._started(task_id)

    def _abort(self, task_id: str, message: str) -> None:
        self._secrets.remove(self._secrets_owner(task_id))
        self._temp_dirs.remove(task_id)
        self._failed(task_id, message)

    def _secrets_owner(self, task_id: str) -> tuple[str, ...]:
        # A sandbox is named after its container.
        return Path(self._directory).name, sandbox.TASKS, task_id

    def _allow_traversal(self, user: User) -> None:
        """Make the executor's sandbox traversable if the task runs as a different user."""
        if user.uid not in (0, Path(self._directory).stat().st_uid):
            self._guests.add(user.uid)
            allow_traversal(self._directory, self._guests)

    def _link_volumes(self, task: pb.TaskInfo, user: User) -> None:
        """Link the task's volumes into its sandbox. Raises InvalidValue or OSError."""
        links, volumes = description.links_of(task), mounts_in(task.resources)
        secrets = secrets_of("container", task.container)
        if not (links or volumes or secrets):
            return
        parts = description.sandbox_of(task)
        where = "/".join((self._directory, *parts))
        with (
            sandbox.open_root(self._directory) as root,
            sandbox.closing(sandbox.create(root, parts, user.uid, user.gid)) as here,
        ):
            # As in Mesos, shared directories belong to the owner of the executor's sandbox.
            owner = os.fstat(root)
            parent = SandboxDir(root, self._directory, owner.st_uid, owner.st_gid)
            directory = SandboxDir(here, where, user.uid, user.gid)
            self._volumes.link(volumes, directory)
            volume_links.link_all(links, directory, parent)
            self._secrets.link(self._secrets_owner(task.task_id.value), secrets, directory)

    def _may_be_fetcher(self, pid: int) -> bool:
        """Return whether `pid` may be a fetcher subprocess, which asyncio reaps."""
        return bool(self._preparing) and leads_session(pid)

    def signal(self, task_id: str, number: int) -> None:
        waiting = self._preparing.get(task_id)
        if waiting is not None:
            waiting.cancel()
        else:
            self._processes.signal(task_id, number)

    def stop(self, task_id: str, order: Order) -> None:
        """Stop a task gracefully, sending the signal to its program before any child processes."""
        pid = dict(self._processes.running()).get(task_id)
        if pid is None:
            self.signal(task_id, order.number)
            return
        self._processes.spare(task_id)
        self._stops.begin(Target(task_id, pid, start_ticks(pid)), order)
        self._advance_stops()

    def _advance_stops(self) -> None:
        if self._stop_timer is not None:
            self._stop_timer.cancel()
        self._stops.advance()
        if (wait_s := self._stops.wait_s()) is not None:
            self._stop_timer = asyncio.get_running_loop().call_later(wait_s, self._advance_stops)

    def _reap(self) -> None:
        for task_id, status, _ in self._processes.reap():
            self._stops.end(task_id)
            unknown = "" if status is not None else "the process was reaped elsewhere"
            self._secrets.remove(self._secrets_owner(task_id))
            self._temp_dirs.remove(task_id)
            self._ended(task_id, Exit(status, unknown))
        if (delay_s := self._processes.rescan_s) is not None:
            asyncio.get_running_loop().call_later(delay_s, self._reap)
