"""Nested containers, launched through the operator API inside task and executor containers.

A nested container shares its parent's resources and isolation, and is killed when the parent exits.
It is not checkpointed, so it is also killed when the agent exits.
"""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import partial
from typing import Final, Protocol

from agent.containers.images.runtime import ImageRuntime
from agent.containers.nested.leftovers import discard_output
from agent.containers.nested.nested_processes import NestedProcesses
from agent.containers.nested.session import Session
from agent.containers.supervisor.client import Supervisors
from agent.core.state.agent_state import AgentState
from agent.core.state.device_edits import groups_in
from agent.core.state.effects import Signal
from agent.core.state.records import Executor, Exit
from agent.core.tasks import nested
from agent.core.tasks.nested import ContainerPath, NestedPolicy, NestedSpec, ParentContext
from agent.isolation.runner import IsolatorRunner
from agent.os_level import temp_dirs
from agent.os_level.spawn import StartRequest
from agent.os_level.users import User, Users
from agent.sandboxes.collector import remove_directory
from mesos_py.errors import Conflict, InvalidValue, MesosPyError, NotFound, Refused, Unavailable
from mesos_py.security.authorization.launches import effective_user
from mesos_py.telemetry import logs
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.agent_operator_pb2 import Response

log = logs.get("agent.nested")

# Limits per top-level container on running and on remembered exited nested containers.
MAX_RUNNING: Final = 100
MAX_ENDED: Final = 100
# Generous, because a user lookup can take 30 seconds if a directory server is down.
START_LIMIT_S: Final = 60.0
_FIELD: Final = "container_id"
_KILL: Final = int(signal.SIGKILL)
_SIGNALS: Final = frozenset({0, *map(int, signal.valid_signals())})


@dataclass(slots=True, eq=False)
class _Container:
    names: ContainerPath
    parent: ParentContext
    # The requested user, or "" for its parent's.
    user: str
    # The user, environment and sandbox that its children inherit. Set during launch.
    context: ParentContext | None = None
    pid: int = 0
    # Exit status of its own processes. Its children may still be running.
    exit: Exit | None = None
    # A signal requested during launch. It aborts the launch, or is sent right after it.
    pending: int = 0
    exited: asyncio.Future[Exit] = field(default_factory=asyncio.Future)
    session: Session | None = None
    # Whether the launch timed out and was reported as failed.
    abandoned: bool = False
    # Whether this launch created the directory. An abandoned launch must not delete the files of an
    # earlier container with the same id.
    owns_directory: bool = False

    @property
    def alive(self) -> bool:
        return not self.exited.done()

    def end(self, exit: Exit) -> None:
        self.exited.set_result(exit)
        if self.session is not None:
            self.session.mark_exited()


class Host(Protocol):
    """The part of the launcher that nested containers use."""

    users: Users
    isolator_runner: IsolatorRunner
    nested_processes: NestedProcesses
    images: ImageRuntime | None
    supervisors: Supervisors

    def flush(self) -> None: ...


class NestedContainers:
    """Manages the agent's nested containers. Must be used from the event loop."""

    def __init__(
        self,
        state: AgentState,
        launcher: Host,
        kill_container: Callable[[str, Signal], None],
        is_docker: Callable[[str], bool],
        allowed: NestedPolicy = NestedPolicy.OWN_USER,
        start_limit_s: float = START_LIMIT_S,
    ) -> None:
        """Create the manager. `kill_container` is called to kill a top-level container."""
        self._s = state
        self._launcher = launcher
        self._kill_container = kill_container
        self._is_docker = is_docker
        self._allowed = allowed
        self._start_limit_s = start_limit_s
        # Keyed by top-level container id, in order of launch or exit.
        self._by_root: dict[str, dict[ContainerPath, _Container]] = {}
        # Futures for callers that wait on a top-level container.
        self._awaited: dict[str, asyncio.Future[Exit]] = {}
        self._starting: set[asyncio.Task[None]] = set()
        # Containers whose directories are being removed.
        self._removing: set[ContainerPath] = set()

    # --- Commands --------------------------------------------------------------------------------

    async def launch(
        self, container_id: pb.ContainerID, spec: NestedSpec, session: Session | None = None
    ) -> bool:
        """Launch a nested container. Return False if it is already running.

        With a `session`, it uses its parent's sandbox and environment, which suits debugging.

        Raises:
            InvalidValue: The request is invalid, or the process cannot be started.
            Refused: Nested containers are disabled.
            Conflict: An earlier container with this id is still being cleaned up.
            Unavailable: The launch timed out. If the process starts later, it is killed.
        """
        if self._allowed is NestedPolicy.OFF:
            raise Refused("nested containers are disabled on this agent (--nested-containers)")
        names = nested.container_path(_FIELD, container_id)
        if len(names) == 1:
            raise InvalidValue(
                f"{_FIELD}.parent", "", "is required: standalone containers are not supported"
            )
        known = self._find(names)
        if known is not None and known.alive:
            if known.abandoned:
                raise _busy(names, "a timed-out launch with this id is still being cleaned up")
            return False
        self._require_not_removed(names)
        executor, parent = self._parent(names)
        self._require_capacity(names[0])
        container = _Container(names, parent, spec.user, session=session)
        family = self._by_root.setdefault(names[0], {})
        family.pop(names, None)
        family[names] = container
        # Use a separate task, so that the launch completes even if the caller is cancelled.
        starting = asyncio.create_task(self._start(container, executor, spec))
        self._starting.add(starting)
        starting.add_done_callback(self._started)
        await asyncio.wait([starting], timeout=self._start_limit_s)
        if not starting.done():
            self._abandon(container)
            text = f"it has not started within {self._start_limit_s:g} s"
            raise Unavailable(_failed(names, text).message, container=nested.format_path(names))
        starting.result()
        return True

    async def open_session(self, container_id: pb.ContainerID, spec: NestedSpec) -> Session | None:
        """Launch a container with attached stdio. Return None if it is already running.

        The caller must pass a returned session to `end_session`. Raises as `launch` does.
        """
        # Validate before opening any descriptors.
        names = nested.container_path(_FIELD, container_id)
        try:
            session = Session(spec.terminal, has_leftovers=spec.joins_task)
        except OSError as error:
            raise Unavailable(f"cannot open a session: {error.strerror}") from None
        try:
            launched = await self.launch(container_id, spec, session)
        except BaseException:
            self._end_session(names, session)
            raise
        if not launched:
            self._end_session(names, session)
            return None
        return session

    def end_session(self, container_id: pb.ContainerID, session: Session) -> None:
        """Kill the session's container and release the session once its client has left."""
        self._end_session(nested.container_path(_FIELD, container_id), session)

    def _end_session(self, names: ContainerPath, session: Session) -> None:
        container = self._find(names)
        if container is not None and container.session is session and container.alive:
            self._signal(container, _KILL)
            self._launcher.flush()
            session.detach()
        else:
            session.close()
            session.close_child_fds()

    def session(self, container_id: pb.ContainerID) -> Session:
        """Return a running container's session. Raises NotFound, or InvalidValue if it has none."""
        names = nested.container_path(_FIELD, container_id)
        if len(names) > 1:
            container = self._known(names)
            if container.alive and container.session is not None:
                return container.session
            if not container.alive:
                raise _unknown(names, "has already exited")
        elif names[0] not in self._s.containers:
            raise _unknown(names)
        text = "is not a session: its output goes to files and it has no stdin"
        raise InvalidValue(_FIELD, nested.format_path(names), text)

    async def wait(self, container_id: pb.ContainerID) -> Exit:
        """Wait for a container to exit and return its status. Raises NotFound."""
        names = nested.container_path(_FIELD, container_id)
        if len(names) > 1:
            return await asyncio.shield(self._known(names).exited)
        if names[0] not in self._s.containers:
            raise _unknown(names)
        loop = asyncio.get_running_loop()
        return await asyncio.shield(self._awaited.setdefault(names[0], loop.create_future()))

    def kill(self, container_id: pb.ContainerID, number: int = _KILL) -> None:
        """Signal all of a container's processes. Raises NotFound or InvalidValue."""
        names = nested.container_path(_FIELD, container_id)
        if number not in _SIGNALS:
            raise InvalidValue("signal", number, "is not a valid signal")
        if len(names) == 1:
            self._kill_root(names, number)
            return
        container = self._known(names)
        if not container.alive:
            raise _unknown(names, "has already exited")
        self._signal(container, number)
        self._launcher.flush()

    async def remove(self, container_id: pb.ContainerID) -> None:
        """Delete an exited nested container's record and directory, if they exist.

        Raises NotFound for an unknown root container, InvalidValue for a top-level container, and
        Conflict if the container is running or already being removed.
        """
        names = nested.container_path(_FIELD, container_id)
        executor = self._s.containers.get(names[0])
        if executor is None:
            raise _unknown(names)
        self._require_not_removed(names)
        if len(names) == 1:
            text = "belongs to a task or an executor; the agent removes it automatically"
            raise InvalidValue(_FIELD, nested.format_path(names), text)
        family = self._by_root.get(names[0], {})
        subtree = [each for each in family.values() if each.names[: len(names)] == names]
        if any(each.alive for each in subtree):
            raise _busy(names, "is still running")
        for each in subtree:
            del family[each.names]
        parts = executor.sandbox
        for name in names[1:]:
            parts = nested.nested_sandbox(parts, name)
        await asyncio.shield(self._start_removal(names, parts))

    # --- Queries ---------------------------------------------------------------------------------

    def user_of(self, names: ContainerPath) -> str | None:
        """Return the user of a container or of its nearest known ancestor, if there is one."""
        executor = self._s.containers.get(names[0]) if names else None
        if executor is None:
            return None
        for length in range(len(names), 1, -1):
            if (found := self._find(names[:length])) is not None:
                return effective_user(found.user, found.parent.user)
        return executor.user

    def list_running(
        self, is_visible: Callable[[str | None], bool] = lambda _: True
    ) -> list[Response.GetContainers.Container]:
        """List the running nested containers whose user passes `is_visible`.

        As in Mesos, only the status carries the full id.
        """
        return [
            Response.GetContainers.Container(
                container_id=pb.ContainerID(value=each.names[-1]),
                container_status=pb.ContainerStatus(
                    container_id=nested.id_of(each.names), executor_pid=each.pid
                ),
            )
            for family in self._by_root.values()
            for each in family.values()
            if each.alive and each.pid and is_visible(self.user_of(each.names))
        ]

    # --- Events ----------------------------------------------------------------------------------

    def on_root_exited(self, container_id: str, exit: Exit) -> None:
        """Handle the exit of a top-level container, ending all containers nested in it."""
        awaited = self._awaited.pop(container_id, None)
        if awaited is not None and not awaited.done():
            awaited.set_result(exit)
        for each in self._by_root.pop(container_id, {}).values():
            if each.alive:
                self._signal(each, _KILL)
                each.end(each.exit or Exit(None, "its parent container exited"))

    # --- Helpers ---------------------------------------------------------------------------------

    def _find(self, names: ContainerPath) -> _Container | None:
        return self._by_root.get(names[0], {}).get(names)

    def _known(self, names: ContainerPath) -> _Container:
        found = self._find(names)
        if found is None:
            raise _unknown(names)
        return found

    def _parent(self, names: ContainerPath) -> tuple[Executor, ParentContext]:
        """Return the root executor and the parent's context. Raise InvalidValue if unusable."""
        executor = self._s.containers.get(names[0])
        if len(names) > 2 and executor is not None:
            above = self._find(names[:-1])
            if above is None or not above.alive or above.context is None:
                raise _no_parent(names, "does not exist")
            if not above.pid:
                raise _no_parent(names, "has not started yet")
            if above.exit is not None:
                # Its children were already killed, so a new one would be missed.
                raise _no_parent(names, "is terminating")
            if above.session is not None:
                # A session borrows its parent's sandbox, so child directories could collide.
                raise _no_parent(names, "is a session, which cannot have nested containers")
            return executor, above.context
        if executor is None:
            raise _no_parent(names, "does not exist")
        if self._is_docker(names[0]):
            raise _no_parent(names, "is a Docker container, which cannot have nested containers")
        if executor.pid is None:
            raise _no_parent(names, "has not started yet")
        if (
            (images := self._launcher.images)
            and names[0] in images
            and images.is_starting(names[0])
        ):
            raise _no_parent(
                names, f"has not started yet; it is {executor.wait_reason or 'starting'}"
            )
        return executor, nested.parent_context(self._s, executor)

    def _require_not_removed(self, names: ContainerPath) -> None:
        if names in self._removing:
            raise _busy(names, "is being removed")

    def _require_capacity(self, root_id: str) -> None:
        running = sum(each.alive for each in self._by_root.get(root_id, {}).values())
        if running >= MAX_RUNNING:
            text = f"has reached the limit of {running} running nested containers"
            raise InvalidValue(f"{_FIELD}.parent", root_id, text)

    async def _start(self, container: _Container, executor: Executor, spec: NestedSpec) -> None:
        session = container.session
        try:
            request = await self._request(container, executor, spec)
            if container.pending:
                raise _failed(container.names, "stopped before it was started")
            stdio = session.stdio(*request["owner"]) if session is not None else None
            if session is not None and session.has_input_pipe:
                # Copy the request, because the reader of leftover output is started from it too.
                request = request.copy()
                request["holds_input"] = True
                session.on_input_end = partial(self._end_input, request["id"])
            starting = self._launcher.nested_processes.start(
                request, container.names[0], stdio, lambda exit: self._ended(container, exit)
            )
            self._launcher.flush()
            container.pid = await starting
        except Exception as error:
            self._finish(container, Exit(None, "it was not started"), forget=True)
            if isinstance(error, InvalidValue):
                raise
            reason = error.message if isinstance(error, MesosPyError) else str(error)
            raise _failed(container.names, reason) from None
        finally:
            if session is not None:
                session.close_child_fds()
        self._send_pending(container)

    def _end_input(self, warden_id: str) -> None:
        self._launcher.nested_processes.end_input(warden_id)
        self._launcher.flush()

    def _send_pending(self, container: _Container) -> None:
        """Deliver a signal that was requested during the launch."""
        if container.pending:
            self._signal(container, container.pending)
            self._launcher.flush()

    async def _request(
        self, container: _Container, executor: Executor, spec: NestedSpec
    ) -> StartRequest:
        names, parent = container.names, container.parent
        user = await asyncio.to_thread(self._user, spec.user, parent.user)
        # The task's owner wrote the entry script, so no other user may run it.
        if effective_user(spec.user, parent.user) == executor.user:
            spec = nested.through_entry_script(spec, executor)
        user = user.with_groups(groups_in(executor.device_env))
        pid = self._launcher.supervisors.program_pid(names[0]) or executor.pid or 0
        extra = await self._launcher.isolator_runner.join(names[0], pid)
        session = container.session is not None
        parts = parent.sandbox if session else nested.nested_sandbox(parent.sandbox, names[-1])
        if session:
            given = {**extra.environment, **spec.environment}
            environment = nested.session_environment(names, parent, given)
        else:
            directory = "/".join((self._s.settings.work_dir, *parts))
            container.owns_directory = await asyncio.to_thread(_is_missing, directory)
            given = {**extra.environment, **spec.environment, **executor.device_env}
            environment = nested.nested_environment(names, directory, given)
        container.context = ParentContext(spec.user or parent.user, environment, parts)
        temporary = temp_dirs.variables(
            self._s.settings.work_dir, temp_dirs.parts_of(names[0]), user
        )
        request = StartRequest(
            id=nested.warden_id_of(names),
            exe=spec.executable,
            argv=spec.argv,
            env=user.environment(temporary | environment),
            sandbox=list(parts),
            owner=(user.uid, user.gid),
            user=user.switch,
            enter=list(extra.enter),
            namespaces=list(extra.namespaces),
            rlimits=list(extra.rlimits),
        )
        if spec.terminal is not None:
            request["terminal"] = True
        if container.session is not None and spec.joins_task:
            warden = self._launcher.nested_processes, self._launcher.flush
            container.session.hand_over = partial(discard_output, *warden, names[0], request)
        if (images := self._launcher.images) is None or names[0] not in images:
            # In an image, the container's init process adopts such programs instead.
            request["keeps_orphans"] = spec.joins_task
            return request
        own_user = user if spec.user or effective_user(parent.user) != executor.user else None
        beneath = parts[len(executor.sandbox) :]
        return await asyncio.to_thread(
            images.exec_request, names[0], request, spec, own_user, beneath
        )

    def _user(self, spec: str, parent: str) -> User:
        """Resolve the user to run as. Blocks; raises Refused, or InvalidValue if not allowed."""
        user = self._launcher.users.find(spec or parent)
        if self._allowed is not NestedPolicy.ANY_USER and user != self._launcher.users.find(parent):
            text = "must be the parent container's user (--nested-containers)"
            raise InvalidValue("command.user", spec, text)
        return user

    def _started(self, starting: asyncio.Task[None]) -> None:
        self._starting.discard(starting)
        if not starting.cancelled():
            starting.exception()  # mark as retrieved, in case the caller has left

    def _kill_root(self, names: ContainerPath, number: int) -> None:
        if names[0] not in self._s.containers:
            raise _unknown(names)
        if number not in (Signal.TERM, Signal.KILL):
            text = "must be 15 or 9 for the container of a task or an executor"
            raise InvalidValue("signal", number, text)
        # Go through the core, which escalates from SIGTERM to SIGKILL.
        self._kill_container(names[0], Signal(number))

    def _signal(self, container: _Container, number: int) -> None:
        if container.pid:
            self._launcher.nested_processes.signal(nested.warden_id_of(container.names), number)
        elif container.pending != _KILL:
            container.pending = number

    def _ended(self, container: _Container, exit: Exit) -> None:
        """Handle the exit of a container's own processes by killing its children."""
        if not container.alive:
            return
        container.exit = exit
        if container.session is not None:
            # A quick exit is reported before `_start` has resumed.
            container.session.close_child_fds()
        descendants = list(self._live_descendants(container.names))
        for each in descendants:
            self._signal(each, _KILL)
        self._launcher.flush()
        if not descendants:
            self._finish(container, exit)

    def _finish(self, container: _Container, exit: Exit, *, forget: bool = False) -> None:
        """Record that a container and its children have exited, and finish a waiting parent."""
        if container.alive:
            container.end(exit)
        names = container.names
        family = self._by_root.get(names[0])
        if family is None or family.pop(names, None) is None:
            return
        if container.abandoned and container.owns_directory:
            self._start_removal(names, nested.nested_sandbox(container.parent.sandbox, names[-1]))
        if not forget and not container.abandoned:
            family[names] = container
            ended = [each.names for each in family.values() if not each.alive]
            for oldest in ended[:-MAX_ENDED]:
                del family[oldest]
        above = family.get(names[:-1])
        waits = above is not None and above.alive and not any(self._live_descendants(above.names))
        if above is not None and waits and above.exit is not None:
            self._finish(above, above.exit)

    def _live_descendants(self, names: ContainerPath) -> Iterator[_Container]:
        for each in self._by_root.get(names[0], {}).values():
            if each.alive and len(each.names) > len(names) and each.names[: len(names)] == names:
                yield each

    def _abandon(self, container: _Container) -> None:
        """Abandon a timed-out launch. Its id and slot stay in use until the attempt resolves."""
        container.abandoned = True
        log.warning(
            "nested container launch timed out", container=nested.format_path(container.names)
        )
        self._signal(container, _KILL)
        self._launcher.flush()

    def _start_removal(self, names: ContainerPath, parts: tuple[str, ...]) -> asyncio.Task[None]:
        """Remove a container's directory in the background, reserving its id until then."""
        self._removing.add(names)
        removing = asyncio.create_task(self._remove(names, parts))
        self._starting.add(removing)
        removing.add_done_callback(self._started)
        return removing

    async def _remove(self, names: ContainerPath, parts: tuple[str, ...]) -> None:
        try:
            await asyncio.to_thread(remove_directory, self._s.settings.work_dir, parts)
        except OSError as error:
            log.warning(
                "failed to remove directory", container=nested.format_path(names), error=error
            )
        finally:
            self._removing.discard(names)


def _is_missing(path: str) -> bool:
    """Return True only if the path definitely does not exist."""
    try:
        os.lstat(path)
    except OSError as error:
        return isinstance(error, FileNotFoundError)
    return False


def _unknown(names: ContainerPath, reason: str = "cannot be found") -> NotFound:
    return NotFound("container", nested.format_path(names), reason)


def _no_parent(names: ContainerPath, reason: str) -> InvalidValue:
    return InvalidValue(f"{_FIELD}.parent", nested.format_path(names[:-1]), reason)


def _busy(names: ContainerPath, reason: str) -> Conflict:
    text = nested.format_path(names)
    return Conflict(f"{_FIELD}: {text!r}: {reason}", container=text)


def _failed(names: ContainerPath, reason: str) -> InvalidValue:
    return InvalidValue(_FIELD, nested.format_path(names), f"cannot be launched: {reason}")
