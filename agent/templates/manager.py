"""Render a task's templates before its launch, and again at the request of its scheduler."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import Final, Protocol

from agent.containers.events import ContainerEvents
from agent.containers.posix.containers import STOPPED
from agent.core.state.agent_state import AgentState
from agent.core.state.effects import ContainerSpec, ExecutorKey, PrepareSuccessor, RefreshTemplates
from agent.core.state.records import Task
from agent.core.tasks import templates
from agent.os_level.signalling.targets import Target, notify_if_handled
from agent.services.manager import Services
from agent.templates.batches import Batches
from agent.templates.outputs import Outputs, content_of
from agent.templates.workers import Rendered, Workers
from mesos_py.errors import MesosPyError
from mesos_py.model.sidecars import MAIN
from mesos_py.model.stopping import SIGNALS
from mesos_py.model.successors import Prepare
from mesos_py.model.templates import EXECUTOR_ID, Refresh, Result, encode
from mesos_py.telemetry import logs

log = logs.get("agent.templates")

# The delays between attempts to signal a program. A starting or reloading program may need a moment
# to install its signal handler.
_SIGNAL_PAUSES_S: Final = (0.05, 0.1, 0.2, 0.4, 0.8, 1.6)
_REPORT_AFTER_S: Final = 0.05
_WORKER_LINGER_S: Final = 60.0

# Gets the files and images of a task that is not launched yet.
type Download = Callable[[Task], Awaitable[None]]


class Events(ContainerEvents, Protocol):
    """The methods of the agent's `Shell` that `Templates` calls."""

    def executor_message(self, key: ExecutorKey, data: bytes) -> None: ...


class Containers(Protocol):
    """The container operations that `Templates` uses."""

    def launch(self, spec: ContainerSpec) -> None: ...

    def notify(self, container_id: str, name: str) -> None: ...

    def signal_targets(self, container_id: str) -> dict[str, Target] | None: ...


@dataclass(eq=False)
class _Instance:
    task: Task
    outputs: Outputs
    # The latest request to re-render that has not been started. A newer request replaces it.
    pending: Refresh | None = None
    is_refreshing: bool = False


class Templates:
    """Renders and refreshes the templates of an agent's tasks. Must be used on the event loop."""

    def __init__(
        self,
        state: AgentState,
        containers: Containers,
        events: Events,
        services: Services,
        download: Download,
    ) -> None:
        """Create the manager, and track the templates of the recovered tasks in `state`."""
        self._s, self._containers, self._events = state, containers, events
        self._services = services
        self._download = download
        # The token and the work of the latest `Prepare` request, by the running task's container.
        self._preparing: dict[str, tuple[str, asyncio.Task[None]]] = {}
        self._workers, self._batches = Workers(), Batches()
        self._instances: dict[str, _Instance] = {}
        # The running asyncio tasks, each with the Unix user that it works for.
        self._running: dict[asyncio.Task[None], str] = {}
        self._results: defaultdict[str, dict[str, Result]] = defaultdict(dict)
        self._sweep: asyncio.Task[None] | None = None
        for executor in state.containers.values():
            if (task := templates.task_of(executor)) is not None:
                self._recover(self._add(task))

    def launch(self, spec: ContainerSpec) -> None:
        """Launch a container, after rendering its templates if it has any."""
        executor = self._s.containers.get(spec.container_id)
        if executor is None or (task := templates.task_of(executor)) is None:
            self._containers.launch(spec)
        else:
            self._spawn(self._launch(self._add(task), spec), task.user)

    def refresh(self, effect: RefreshTemplates) -> None:
        """Render a running task's templates again, and report the result to its scheduler."""
        if (instance := self._instances.get(effect.container_id)) is None:
            return
        instance.pending = effect.refresh
        if not instance.is_refreshing:
            instance.is_refreshing = True
            self._spawn(self._refresh(instance), instance.task.user)

    def prepare(self, effect: PrepareSuccessor) -> None:
        """Prepare a running task's successor, and report the result to its scheduler."""
        container_id, request = effect.container_id, effect.request
        if earlier := self._preparing.get(container_id):
            token, work = earlier
            if token == request.token and not work.done():
                return
            work.cancel()
        executor = self._s.containers.get(container_id)
        for task in executor.tasks.values() if executor else ():
            work = self._spawn(self._prepare(replace(task, info=request.task), request), task.user)
            self._preparing[container_id] = request.token, work

    def forget(self, container_id: str) -> None:
        """Forget a container that has ended."""
        if preparing := self._preparing.pop(container_id, None):
            preparing[1].cancel()
        if (self._instances.pop(container_id, None) or preparing) and self._sweep is None:
            self._sweep = self._spawn(self._end_unused_workers())

    async def close(self) -> None:
        """Cancel all rendering, and stop the worker processes."""
        for each in self._running:
            each.cancel()
        await asyncio.gather(*self._running, return_exceptions=True)
        await self._workers.close()

    def _add(self, task: Task) -> _Instance:
        container_id = task.executor.container_id
        instance = _Instance(task, Outputs(self._s.settings.work_dir, task))
        self._instances[container_id] = instance
        return instance

    def _recover(self, instance: _Instance) -> None:
        try:
            instance.outputs.load()
        except (OSError, ValueError, MesosPyError) as error:
            log.warning("template record is unreadable", task=instance.task.key[1], error=error)
        instance.task.executor.rendered_env = instance.outputs.variables

    async def _launch(self, instance: _Instance, spec: ContainerSpec) -> None:
        task, failure = instance.task, ""
        self._events.container_waiting(spec.container_id, "rendering its templates")
        try:
            results = await self._render(task, task.info.templates.endpoints)
            spec = await self._batches.run(
                task.user, partial(instance.outputs.add_to, spec, results)
            )
        except MesosPyError as error:
            failure = error.message
        except OSError as error:
            failure = f"cannot store the rendered templates: {error.strerror}"
        # Check for a kill that arrived during rendering. The launcher ignored it, because the
        # container was not launched yet.
        if failure or task.executor.terminating:
            self._events.container_failed(spec.container_id, failure or STOPPED, never_ran=True)
        else:
            task.executor.rendered_env = instance.outputs.variables
            self._events.container_waiting(spec.container_id, "")
            self._containers.launch(spec)
        self._events.flush_container_events()

    async def _prepare(self, task: Task, request: Prepare) -> None:
        given, problem = task.info.templates, ""
        try:
            templates.validate(task.info)
            results = await self._render(task, given.endpoints) if given.templates else []
            for template, result in zip(given.templates, results, strict=True):
                content_of(template, result)
            if request.downloads:
                await self._download(task)
        except (MesosPyError, OSError) as error:
            problem = str(error)
        self._report(task, Result(request.token, problem=problem))

    async def _refresh(self, instance: _Instance) -> None:
        task, outputs = instance.task, instance.outputs
        try:
            while (refresh := instance.pending) is not None and task.executor.tasks:
                instance.pending = None
                results = await self._render(task, refresh.endpoints)
                try:
                    problem = await self._deliver(instance, results)
                except (OSError, ValueError, MesosPyError) as error:
                    problem = (
                        f"cannot store the rendered templates: {getattr(error, 'strerror', error)}"
                    )
                # Request a restart only if the endpoints changed. Otherwise, a template with
                # nondeterministic output would restart its task forever.
                outdated = outputs.outdated and refresh.endpoints != task.info.templates.endpoints
                self._report(task, Result(refresh.token, outdated, problem))
        finally:
            instance.is_refreshing = False

    async def _render(self, task: Task, endpoints: str) -> list[Rendered]:
        texts = [each.text for each in task.info.templates.templates]
        values = templates.values_of(self._s, task) | {"endpoints": endpoints}
        if task.info.templates.uses_addresses:
            values |= await self._services.for_templates()
        return await self._workers.render(task.user, texts, values)

    async def _deliver(self, instance: _Instance, results: list[Rendered]) -> str:
        """Write the rendered files and signal the task. Return an error message, or ""."""
        executor, outputs = instance.task.executor, instance.outputs
        loop = asyncio.get_running_loop()

        def send(targets: Mapping[str, Target] | None, name: str, sidecar: str) -> bool:
            if executor.terminating:
                return True  # A reload must not disturb a shutdown.
            if targets is not None:
                target = targets.get(sidecar or MAIN)
                return target is not None and notify_if_handled(target, SIGNALS[name])
            # The agent cannot inspect this container's processes, so send the signal through
            # dockerd without checking for a handler.
            loop.call_soon_threadsafe(self._containers.notify, executor.container_id, name)
            return True

        def work(targets: Mapping[str, Target] | None) -> str:
            problem = outputs.update(results)
            return outputs.send_signals(partial(send, targets)) or problem

        for pause_s in (*_SIGNAL_PAUSES_S, 0):
            targets = self._containers.signal_targets(executor.container_id)
            problem = await self._batches.run(instance.task.user, partial(work, targets))
            if not outputs.owed or instance.pending:
                break
            await asyncio.sleep(pause_s)
        return problem

    def _report(self, task: Task, result: Result) -> None:
        if not self._results:
            self._spawn(self._send_results())
        framework_id, task_id = task.key
        self._results[framework_id][task_id] = result

    async def _send_results(self) -> None:
        await asyncio.sleep(_REPORT_AFTER_S)
        while self._results:
            framework_id, results = self._results.popitem()
            self._events.executor_message((framework_id, EXECUTOR_ID), encode(results))
        self._events.flush_container_events()

    async def _end_unused_workers(self) -> None:
        await asyncio.sleep(_WORKER_LINGER_S)
        self._sweep = None
        users = {each.task.user for each in self._instances.values()}
        await self._workers.close(keep=users.union(self._running.values()))

    def _spawn(self, work: Coroutine[None, None, None], user: str = "") -> asyncio.Task[None]:
        running = asyncio.create_task(work)
        self._running[running] = user
        running.add_done_callback(self._running.pop)
        return running
