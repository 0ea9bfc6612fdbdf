"""The scheduler process: it connects the engine to the master and to the queue's socket."""

from __future__ import annotations

import asyncio
import contextlib
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, TypeVar

from frameworks.flow.core.planner import Planner
from frameworks.flow.core.policies.base import Policy
from frameworks.flow.service.api import listening
from frameworks.flow.service.engine import Engine
from frameworks.flow.service.loop import SchedulingLoop
from frameworks.flow.service.store import Store
from frameworks.flow.solvers.race import Solver
from mesos_py.base import gc_tuning
from mesos_py.base.atomic_files import DirectoryLock
from mesos_py.base.signals import on_ending_signals
from mesos_py.errors import Conflict, InvalidValue, Refused
from mesos_py.scheduler import SchedulerClient
from mesos_py.scheduler.outcomes import is_framework_removed
from mesos_py.telemetry import logs
from mesos_py.v1.types_pb2 import FrameworkInfo
from mesos_py.version import VERSION

T = TypeVar("T")
log = logs.get("flow")

FAILOVER_S: Final = 7 * 24 * 3600.0


@dataclass(frozen=True)
class Settings:
    """The options of `flow serve`."""

    master: str
    state_dir: Path
    policy_name: str
    policy: Policy
    name: str
    role: str
    user: str
    rack_attribute: str
    incremental: bool
    solver_timeout_s: float


def serve(settings: Settings) -> None:
    """Run the queue until SIGINT or SIGTERM. Its tasks keep running afterwards."""
    with contextlib.ExitStack() as stack:
        stack.callback(_lock(settings.state_dir).release)
        log.info("flow scheduler starting", version=VERSION)
        store = stack.enter_context(contextlib.closing(Store(settings.state_dir)))
        worker = stack.enter_context(ThreadPoolExecutor(1, "flow-engine"))
        # Closed before the worker, which may be waiting for it.
        solver = stack.enter_context(contextlib.closing(Solver(settings.solver_timeout_s)))
        if settings.incremental:
            solver.compile()
        planner = Planner(settings.policy, settings.role, settings.rack_attribute)
        engine = Engine(planner, store, solver)
        gc_tuning.settle()
        # A round releases the GIL in hundreds of NumPy calls, and must not wait 5 ms after each.
        sys.setswitchinterval(0.0005)
        asyncio.run(_Server(settings, engine, store, worker).run())


def _lock(directory: Path) -> DirectoryLock:
    try:
        directory.mkdir(0o700, parents=True, exist_ok=True)
        return DirectoryLock(directory)
    except OSError as error:
        raise InvalidValue("--state-dir", str(directory), error.strerror or str(error)) from None
    except InvalidValue as error:
        raise InvalidValue("--state-dir", str(directory), error.reason) from None
    except Conflict as error:
        pid = error.fields["pid"]
        raise Conflict(f"--state-dir: {directory} is in use by process {pid}") from None


class _Server:
    def __init__(
        self, settings: Settings, engine: Engine, store: Store, worker: ThreadPoolExecutor
    ) -> None:
        self._settings, self._engine, self._store, self._worker = settings, engine, store, worker
        self._client: SchedulerClient | None = None
        self._loop = SchedulingLoop(engine, self._call)
        self._stopping = asyncio.Event()

    async def run(self) -> None:
        settings = self._settings
        with on_ending_signals(lambda _: self._stopping.set()):
            async with listening(settings.state_dir, self._engine, self._request, self._facts):
                log.info(
                    "accepting jobs", state_dir=settings.state_dir, policy=settings.policy_name
                )
                try:
                    await self._subscribe(await self._call(self._store.framework_id))
                except Refused as error:
                    if self._loop.subscribed or not is_framework_removed(error):
                        raise
                    log.warning("the master has removed the framework; registering a new one")
                    await self._subscribe(await self._call(self._store.renew_framework_id))

    async def _call(self, function: Callable[..., T], *args: Any) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._worker, function, *args)

    async def _request(self, function: Callable[..., T], *args: Any, changes: bool = False) -> T:
        result = await self._call(function, *args)
        if changes:
            self._loop.wake()
        return result

    def _facts(self) -> dict[str, Any]:
        client = self._client
        return {
            "policy": self._settings.policy_name,
            "connected": client is not None and client.connected,
            "framework_id": "" if client is None else client.framework_id,
        }

    async def _subscribe(self, framework_id: str) -> None:
        settings = self._settings
        info = FrameworkInfo(
            name=settings.name, user=settings.user, role=settings.role, failover_timeout=FAILOVER_S
        )
        info.id.value = framework_id
        info.capabilities.add(type=FrameworkInfo.Capability.GPU_RESOURCES)
        info.capabilities.add(type=FrameworkInfo.Capability.RESERVATION_REFINEMENT)
        client = self._client = SchedulerClient(
            info,
            settings.master,
            implicit_acknowledgements=False,
            on_disconnected=lambda why: log.warning("lost the master", reason=why),
        )
        client.set_needs_offers(False)
        client.watch_cell()
        async with client:
            await self._loop.run(client, until=self._stopping.wait())
            # An empty queue has no use for its framework, which would linger for a week.
            idle = client.connected and not len(self._engine.queue.planner.tasks)
            if idle and (idle := await self._call(self._release_framework)):
                log.info("the queue is empty; removing the framework")
            client.stop(failover=not idle)

    def _release_framework(self) -> bool:
        if self._engine.queue.launched:
            return False
        self._store.renew_framework_id()
        return True
