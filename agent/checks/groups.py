"""Command probes for tasks that the default executor or runc started.

The warden knows the settings of the executor or runc process, but not of the tasks inside. This
module supplies each task's user, directory and environment.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Final, Protocol

from agent.checks.command import CommandProbes, probe_id
from agent.checks.prober import ProbeEvents, cancel_and_wait
from agent.core.state.agent_state import AgentState
from agent.core.state.check_state import Outcome
from agent.core.state.device_edits import groups_in
from agent.core.state.effects import StartProbe
from agent.core.state.records import Executor, Task
from agent.core.tasks import check_schedule, environment
from agent.core.tasks.launch import argv_of
from agent.core.tasks.nested import NestedSpec
from agent.default_executor import description
from agent.isolation.base import Preparation
from agent.isolation.runner import IsolatorRunner
from agent.os_level import temp_dirs
from agent.os_level.spawn import StartRequest
from agent.os_level.users import User, Users
from mesos_py.errors import MesosPyError, Unavailable
from mesos_py.telemetry import logs
from mesos_py.v1 import types_pb2 as pb

log = logs.get("agent.checks")

# A hung user database (such as LDAP) blocks one thread per lookup, and the default thread pool can
# have as few as five.
MAX_LOOKUPS: Final = 3


class Images(Protocol):
    """The part of ImageRuntime that GroupProbes uses."""

    def __contains__(self, container_id: str) -> bool: ...

    def exec_request(
        self, container_id: str, request: StartRequest, command: NestedSpec
    ) -> StartRequest: ...


class Host(Protocol):
    """The part of the launcher that GroupProbes uses."""

    users: Users
    isolator_runner: IsolatorRunner
    probes: CommandProbes

    @property
    def images(self) -> Images | None: ...

    def flush(self) -> None: ...


class GroupProbes:
    """Runs command probes for tasks in task groups or images.

    Probes for other tasks are delegated to `CommandProbes`.
    """

    def __init__(self, state: AgentState, host: Host, events: ProbeEvents) -> None:
        self._s = state
        self._host = host
        self._events = events
        # Probes not yet sent to the warden.
        self._starting: dict[tuple[str, str], asyncio.Task[None]] = {}
        # User lookups in progress, shared between probes.
        self._lookups: dict[str, asyncio.Task[User]] = {}
        self._lookup_slots = asyncio.Semaphore(MAX_LOOKUPS)

    def probe(
        self, container_id: str, kind: str, number: int, command: pb.CommandInfo, timeout_s: float
    ) -> None:
        executor = self._s.containers.get(container_id)
        if executor is None or not (executor.default or container_id in (self._host.images or ())):
            self._host.probes.probe(container_id, kind, number, command, timeout_s)
            return
        key = (container_id, kind)
        start = self._start(container_id, kind, number, command, timeout_s)
        task = self._starting[key] = asyncio.create_task(start)
        task.add_done_callback(lambda done: self._forget(key, done))

    def stop_probe(self, container_id: str, kind: str) -> None:
        starting = self._starting.pop((container_id, kind), None)
        if starting is not None:
            starting.cancel()
        self._host.probes.stop_probe(container_id, kind)

    async def close(self) -> None:
        """Cancel pending probes and user lookups."""
        await cancel_and_wait([*self._starting.values(), *self._lookups.values()])

    def _forget(self, key: tuple[str, str], done: asyncio.Task[None]) -> None:
        if self._starting.get(key) is done:
            del self._starting[key]

    async def _start(
        self, container_id: str, kind: str, number: int, command: pb.CommandInfo, timeout_s: float
    ) -> None:
        try:
            if self._s.containers[container_id].default:
                template = await self._task_template(container_id, kind, timeout_s)
            else:
                template = await self._runc_request(container_id, kind, command)
                command = pb.CommandInfo(
                    shell=False, value=template["exe"], arguments=template["argv"]
                )
        except Exception as error:
            if not isinstance(error, MesosPyError | OSError):
                log.exception("probe failed", container=container_id, kind=kind)
            # The probe never ran, so the result is inconclusive.
            text = error.message if isinstance(error, MesosPyError) else str(error)
            self._events.probe_ended(container_id, kind, number, Outcome(None, None, text))
            self._events.flush_container_events()
            return
        self._host.probes.probe(container_id, kind, number, command, timeout_s, template)
        self._host.flush()

    async def _runc_request(
        self, container_id: str, kind: str, command: pb.CommandInfo
    ) -> StartRequest:
        executor, images = self._s.containers[container_id], self._host.images
        assert images is not None
        extra = await self._host.isolator_runner.join(container_id, executor.pid or 0)
        request = _template(probe_id(container_id, kind), executor.sandbox, User(0, 0, None), extra)
        spec = NestedSpec(*argv_of(command), environment.command_variables(command), "", None)
        return await asyncio.to_thread(images.exec_request, container_id, request, spec)

    async def uid_of(self, probe: StartProbe) -> int:
        """Return the user ID of the task that a probe checks. Raises Unavailable or Refused."""
        _, user = await self._checked_task(probe.container_id, probe.kind, probe.timeout_s)
        return user.uid

    async def _checked_task(
        self, container_id: str, kind: str, timeout_s: float
    ) -> tuple[Task, User]:
        """Return the task that has the check `kind`, and the task's user."""
        executor = self._s.containers.get(container_id)
        found = check_schedule.find_check(executor, kind) if executor is not None else None
        if executor is None or found is None:
            raise Unavailable("its task has ended")
        task, _ = found
        if not task.info.command.user and executor.framework.owner is None:
            # The framework record was corrupt. Never fall back to the agent's user.
            raise Unavailable("its user is not known")
        name = description.user_of(task.info, executor.framework.info)
        return task, await self._user(name, timeout_s)

    async def _task_template(self, container_id: str, kind: str, timeout_s: float) -> StartRequest:
        """Build a start request with the user, directory and environment of the checked task."""
        task, user = await self._checked_task(container_id, kind, timeout_s)
        executor = task.executor
        user = user.with_groups(groups_in(executor.device_env))
        extra = await self._host.isolator_runner.join(container_id, executor.pid or 0)
        where = (*executor.sandbox, *description.sandbox_of(task.info))
        template = _template(container_id, where, user, extra)
        temporary = temp_dirs.parts_of(container_id, task.key[1])
        template["env"] = temp_dirs.variables(self._s.settings.work_dir, temporary, user)
        template["env"] |= self._environment(executor, task, extra.environment)
        return template

    async def _user(self, name: str, timeout_s: float) -> User:
        """Look up a user, raising Unavailable after half of the probe's timeout.

        Giving up early keeps a slow lookup from counting as a failed check.
        """
        lookup = self._lookups.get(name)
        if lookup is None:
            lookup = self._lookups[name] = asyncio.create_task(self._look_up(name))
            lookup.add_done_callback(lambda done: self._looked_up(name, done))
        # Threads cannot be cancelled, so the lookup continues after a timeout.
        await asyncio.wait([lookup], timeout=timeout_s / 2 or None)
        if not lookup.done():
            raise Unavailable(f"lookup of user {name!r} timed out")
        return lookup.result()

    async def _look_up(self, name: str) -> User:
        async with self._lookup_slots:
            return await asyncio.to_thread(self._host.users.find, name)

    def _looked_up(self, name: str, done: asyncio.Task[User]) -> None:
        del self._lookups[name]
        if not done.cancelled():
            done.exception()  # mark as retrieved, in case no waiter is left

    def _environment(
        self, executor: Executor, task: Task, isolator_env: Mapping[str, str]
    ) -> dict[str, str]:
        info = executor.info
        assert info is not None
        given = environment.for_executor(self._s, executor, info, task.info)
        return description.environment_of(
            task.info, {**given, **isolator_env}, info, self._s.info.ip
        )


def _template(name: str, sandbox: tuple[str, ...], user: User, extra: Preparation) -> StartRequest:
    return StartRequest(
        id=name,
        exe="",
        argv=[],
        env={},
        sandbox=list(sandbox),
        owner=(user.uid, user.gid),
        user=user.switch,
        enter=list(extra.enter),
        namespaces=list(extra.namespaces),
        rlimits=list(extra.rlimits),
    )
