"""The wrapper's main loop, which runs scheduler events and engine rounds on one thread."""

from __future__ import annotations

import contextlib
import queue
import threading
import time
from collections.abc import Callable, Sequence
from typing import Final

from frameworks.torque import state_file
from frameworks.torque.backend import Backend
from frameworks.torque.cluster import reserved_size, role_limit, to_size
from frameworks.torque.core.records import NOTHING
from frameworks.torque.engine import ClusterInfo, Engine
from frameworks.torque.options import TorqueOptions
from mesos_py import (
    FrameworkInfo,
    MasterInfo,
    MesosPyError,
    Offer,
    Refused,
    Resources,
    Scheduler,
    SchedulerDriver,
    TaskStatus,
)
from mesos_py.operator import OperatorClient
from mesos_py.resources.usable import for_role, usable
from mesos_py.scheduler.outcomes import is_framework_removed
from mesos_py.telemetry import logs
from mesos_py.wait_reasons import findings_of

log = logs.get("torque")

STATE_FILE: Final = "wrapper.json"
STATUS_FILE: Final = "status.json"
# Interval between operator API queries while jobs are waiting.
_QUERY_INTERVAL_S: Final = 5.0
_QUERY_TIMEOUT_S: Final = 5.0
_UNAVAILABLE_STATES: Final = frozenset({"gone", "unreachable"})

Event = Callable[[Engine, float], None]


class _Callbacks(Scheduler):
    """Scheduler callbacks that queue each event for the engine's thread."""

    def __init__(self, events: queue.SimpleQueue[Event | None]) -> None:
        self._events = events
        self.was_registered = False

    def registered(
        self, driver: SchedulerDriver, framework_id: str, master_info: MasterInfo
    ) -> None:
        self.was_registered = True
        self._events.put(lambda engine, _: engine.subscribed(framework_id))

    def reregistered(self, driver: SchedulerDriver, master_info: MasterInfo) -> None:
        framework_id = driver.framework_id
        self._events.put(lambda engine, _: engine.subscribed(framework_id))

    def disconnected(self, driver: SchedulerDriver) -> None:
        self._events.put(lambda engine, now_s: engine.disconnected())

    def resource_offers(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> None:
        listed = list(offers)
        self._events.put(lambda engine, now_s: engine.offered(listed, now_s))

    def offer_rescinded(self, driver: SchedulerDriver, offer_id: str) -> None:
        self._events.put(lambda engine, now_s: engine.rescinded(offer_id))

    def status_update(self, driver: SchedulerDriver, status: TaskStatus) -> None:
        saved = TaskStatus()
        saved.CopyFrom(status)
        self._events.put(lambda engine, now_s: engine.status(saved, now_s))

    def guarantee_changed(self, driver: SchedulerDriver, share: Resources) -> None:
        self._events.put(lambda engine, now_s: None)

    def error(self, driver: SchedulerDriver, message: str) -> None:
        self._events.put(None)


class Wrapper:
    """The scheduler that starts the batch server and manages its nodes."""

    def __init__(self, options: TorqueOptions, backend: Backend) -> None:
        self._options = options
        self._backend = backend
        self._events: queue.SimpleQueue[Event | None] = queue.SimpleQueue()
        self._next_query_s = 0.0
        self._stopping = False

    def stop(self) -> None:
        """Make `run` return, leaving the server and nodes running. Thread- and signal-safe."""
        self._stopping = True
        self._events.put(None)

    def run(self, ready: Callable[[], None]) -> None:
        """Run until `stop`, calling `ready` once the batch server responds.

        Raises MesosPyError if the server cannot start, the master permanently rejects the
        framework, or the state is unusable.
        """
        self._backend.start()
        ready()
        saved = state_file.read(self._options.state_dir / STATE_FILE)
        while not self._stopping:
            callbacks = _Callbacks(self._events)
            try:
                self._drive(saved, callbacks)
                return
            except Refused as error:
                expired, saved.framework_id = saved.framework_id, ""
                if is_framework_removed(error):
                    saved.nodes.clear()
                saved.save()
                # A teardown while we are subscribed is an operator's decision.
                if callbacks.was_registered or not (expired and is_framework_removed(error)):
                    raise
                log.warning("framework was removed, registering again", id=expired)
                self._events = queue.SimpleQueue()

    def _drive(self, saved: state_file.WrapperState, callbacks: _Callbacks) -> None:
        framework = self._framework(saved.framework_id)
        driver = SchedulerDriver(callbacks, framework, self._options.master)
        engine = Engine(self._options, self._backend, saved, driver, time.monotonic())
        driver.start()
        try:
            self._rounds(engine, driver)
        finally:
            driver.stop(failover=True)
            driver.join()

    def _framework(self, framework_id: str) -> FrameworkInfo:
        options = self._options
        info = FrameworkInfo(
            name=options.name,
            user=options.user,
            roles=[options.role],
            failover_timeout=options.failover_s,
            checkpoint=True,
        )
        if framework_id:
            info.id.value = framework_id
        return info

    def _rounds(self, engine: Engine, driver: SchedulerDriver) -> None:
        """Run a round after events and at each poll interval, until stopped or the driver exits."""
        next_s = time.monotonic()
        while not driver.join(0):
            with contextlib.suppress(queue.Empty):
                event = self._events.get(timeout=max(0.0, next_s - time.monotonic()))
                if event is None:
                    return
                event(engine, time.monotonic())
                if not self._events.empty():
                    continue
            engine.round(time.monotonic(), time.time())
            engine.view.write(self._options.state_dir / STATUS_FILE)
            next_s = time.monotonic() + self._options.poll_s
            if engine.needs_cluster_info and time.monotonic() >= self._next_query_s:
                self._next_query_s = time.monotonic() + _QUERY_INTERVAL_S
                threading.Thread(
                    target=self._fetch_cluster_info,
                    args=[engine.framework_id],
                    name="torque cluster info",
                    daemon=True,
                ).start()

    def _fetch_cluster_info(self, framework_id: str) -> None:
        """Fetch agent sizes, the role limit and explain findings, and queue them for the engine."""
        try:
            with OperatorClient(self._options.master, timeout_s=_QUERY_TIMEOUT_S) as master:
                totals = [
                    for_role(Resources.from_proto("agent", row.total_resources), self._options.role)
                    for row in master.agents()
                    if row.state not in _UNAVAILABLE_STATES
                ]
                limit = role_limit(self._options.role, master.roles())
                findings = findings_of(master.explain(framework_id))
        except MesosPyError as error:
            log.debug("failed to fetch cluster information", why=error.message)
            return
        sizes = [to_size(usable(total)) for total in totals]
        found = ClusterInfo(sizes, limit, findings, sum(map(reserved_size, totals), NOTHING))

        def store(engine: Engine, now_s: float) -> None:
            engine.cluster_info = found

        self._events.put(store)
