"""The web farm scheduler, which connects the `Farm` core to the master and the balancer."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import secrets
import signal
import time
from collections.abc import AsyncGenerator, Iterator, Sequence
from dataclasses import dataclass
from typing import Final, cast

from frameworks.webfarm.cluster_queries import ClusterQueries
from frameworks.webfarm.core.balancer import Balancer, Reading
from frameworks.webfarm.core.farm import Action, Farm, FarmRules, Instance
from frameworks.webfarm.core.policy import SAMPLES, Limits, Meter, Policy
from frameworks.webfarm.core.report import Report
from frameworks.webfarm.core.rollout import Rollout
from frameworks.webfarm.core.server import LINGER_S, PORT_IN_USE, Server
from frameworks.webfarm.state import Record, Request, StateDirectory
from frameworks.webfarm.supervisor import supervise_balancer
from mesos_py import (
    InverseOffer,
    Offer,
    Resources,
    Room,
    SchedulerClient,
    TaskStatus,
    UnitLabels,
    asked_back,
    command_task,
    is_preempted,
    is_terminal,
    short_name,
)
from mesos_py.election import ELECTION_TIMEOUT_S
from mesos_py.errors import InvalidValue, MesosPyError, Refused, Unavailable
from mesos_py.model.task_states import (
    TASK_ERROR,
    TASK_FAILED,
    TASK_FINISHED,
    TASK_KILLING,
    TASK_RUNNING,
)
from mesos_py.pools.core.demand import DemandReporter
from mesos_py.resources import dynamic_ports
from mesos_py.resources.usable import usable
from mesos_py.scheduler.outcomes import code_of, is_framework_removed, is_unhealthy
from mesos_py.telemetry import logs
from mesos_py.v1.scheduler_pb2 import Event
from mesos_py.v1.types_pb2 import FrameworkID, FrameworkInfo
from mesos_py.version import VERSION

log = logs.get("webfarm")
Capability = FrameworkInfo.Capability

ROUND_S: Final = 0.5
# Shorter interval while instances start or stop, since each transition takes a round.
FAST_ROUND_S: Final = 0.1
CONNECT_S: Final = 10.0
# Declined offers are revived whenever the demand changes.
REFUSE_S: Final = 3600.0
# Must exceed LINGER_S plus Apache's graceful shutdown timeout (core/server.py).
KILL_GRACE_S: Final = 20.0
# Filter duration for maintenance inverse offers, long enough to vacate the machine.
MAINTENANCE_FILTER_S: Final = 600.0
_MAX_PORT_CANDIDATES: Final = 256
# After an unusable offer, the farm's resource requests exclude that agent for this long.
_AVOID_S: Final = 600.0
# Periodic reconciliation recovers lost status updates.
_RECONCILE_S: Final = 15.0
# Agents only report failed checks: on their own they would all kill at the same time.
_NEVER_KILL: Final = 2**31 - 1
_FAULTS: Final = frozenset({TASK_FAILED, TASK_ERROR, TASK_FINISHED})


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """The wrapper's settings. An empty `site` keeps the deployed site or the default page."""

    master: str
    name: str
    role: str
    user: str
    site: str
    period_s: float
    failover_s: float
    limits: Limits
    rules: FarmRules


class Wrapper:
    """The scheduler that manages a farm for the duration of one `mesos-py webfarm up`."""

    def __init__(
        self, settings: Settings, state: StateDirectory, balancer: Balancer, server: Server
    ) -> None:
        """Restore the farm from the state directory, if it has one. Raises InvalidValue."""
        self._settings = settings
        self._state = state
        self._balancer = balancer
        self._server = server
        record = state.record() or Record(rollout=Rollout.first(settings.site), asked=settings.site)
        record.master = settings.master
        self._record = record
        self._policy = Policy(settings.limits, record.wanted)
        self._farm = Farm(settings.rules, record.rollout, self._policy.servers)
        self._meter = Meter()
        self._measure_s = 0.0
        self._reconcile_s = 0.0
        self._outcome = record.rollout.outcome
        self._report = Report(settings.limits.target)
        self._queries = ClusterQueries(settings.master)
        self._demand = 0
        self._closing = False
        self._finished = asyncio.Event()
        # Concurrent rounds could assign the same instance to two slots.
        self._round_lock = asyncio.Lock()
        # A restart with an unchanged --site must not undo a later `deploy`.
        if settings.site and settings.site != record.asked:
            record.rollout.begin(settings.site)
            record.asked = settings.site
        server.command("", 1, record.rollout.site)  # Validates the site.
        self._client = self._new_client()
        self._reporter = DemandReporter(self._client.request_resources)
        self._was_subscribed = False

    def _new_client(self) -> SchedulerClient:
        settings, record = self._settings, self._record
        return SchedulerClient(
            FrameworkInfo(
                id=FrameworkID(value=record.framework_id) if record.framework_id else None,
                name=settings.name,
                role=settings.role,
                user=settings.user,
                failover_timeout=settings.failover_s,
                checkpoint=True,
                # Gives notice of external kills while the instance still serves.
                capabilities=[Capability(type=Capability.TASK_KILLING_STATE)],
            ),
            settings.master,
            connect_timeout_s=None if record.framework_id else CONNECT_S,
            election_timeout_s=ELECTION_TIMEOUT_S,
            on_disconnected=lambda why: log.warning("master lost", why=why),
        )

    # --- Lifecycle -------------------------------------------------------------------------------

    async def run(self) -> None:
        """Manage the farm until a signal, a `down` request or a fatal error.

        SIGTERM and SIGINT leave the balancer and the instances running.
        """
        now_s = self._now_s()
        for instance in self._record.instances:
            self._farm.adopt(instance, now_s)
        taken_over = await self._balancer.start()
        log.info(
            "farm started",
            balancer="taken over" if taken_over else "started",
            instances=len(self._record.instances),
            wanted=self._farm.wanted,
            version=VERSION,
        )
        try:
            await self._supervise()
        except* Refused as group:
            # A teardown while we are subscribed is an operator's decision.
            if self._was_subscribed or not all(map(is_framework_removed, group.exceptions)):
                raise
            self._forget_framework()
            await self._supervise()

    def _forget_framework(self) -> None:
        log.warning("framework was removed, registering again", id=self._record.framework_id)
        for instance in self._farm.instances:
            self._farm.ended(instance.task_id, self._now_s(), fault=False, why="framework removed")
        self._record.framework_id = ""
        self._save()
        self._client = self._new_client()
        self._reporter = DemandReporter(self._client.request_resources)

    async def _supervise(self) -> None:
        with self._signals():
            async with self._client, asyncio.TaskGroup() as group:
                guarded = supervise_balancer(self._balancer, self._report)
                workers = [
                    group.create_task(work)
                    for work in (self._handle_events(), self._rounds(), guarded, self._explain())
                ]
                await self._finished.wait()
                for worker in workers:
                    worker.cancel()
                await asyncio.gather(*workers, return_exceptions=True)
                if self._closing:
                    await self._balancer.close()
                    # The balancer has stopped, so the instances need no grace period.
                    for instance in self._farm.instances:
                        self._client.kill_task(instance.task_id, instance.agent_id, grace_s=0)
                self._client.stop(failover=not self._closing)
        if self._closing:
            self._state.clear()

    @contextlib.contextmanager
    def _signals(self) -> Iterator[None]:
        loop = asyncio.get_running_loop()
        for number in (signal.SIGINT, signal.SIGTERM):
            loop.add_signal_handler(number, self._finished.set)
        try:
            yield
        finally:
            for number in (signal.SIGINT, signal.SIGTERM):
                loop.remove_signal_handler(number)

    # --- Master events ---------------------------------------------------------------------------

    async def _handle_events(self) -> None:
        iterator = cast("AsyncGenerator[Event]", aiter(self._client))
        async with contextlib.aclosing(iterator) as events:
            async for event in events:
                match event.type:
                    case Event.SUBSCRIBED:
                        self._subscribed()
                    case Event.OFFERS:
                        await self._on_offers(event.offers.offers)
                    case Event.INVERSE_OFFERS:
                        await self._on_inverse_offers(event.inverse_offers.inverse_offers)
                    case Event.UPDATE:
                        await self._on_update(event.update.status)
                    case Event.REFUSED:
                        log.warning("call refused", why=event.refused.message)

    def _subscribed(self) -> None:
        self._was_subscribed = True
        self._record.framework_id = self._client.framework_id
        self._save()
        self._reconcile()
        # Reset the demand so that offers are requested again if needed.
        self._demand = 0
        self._update_demand()

    def _reconcile(self) -> None:
        """Request the status of all instances, to detect those that have terminated."""
        self._reconcile_s = self._now_s() + _RECONCILE_S
        known = [(each.task_id, each.agent_id) for each in self._farm.instances]
        self._client.reconcile_tasks(known, until_answered=True)

    async def _on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in sorted(offers, key=lambda each: self._farm.is_used(each.agent_id.value)):
            refuse_s = await self._try_launch(offer)
            if refuse_s is not None:
                self._client.decline_offers(offer, refuse_s)
        self._update_demand()

    async def _try_launch(self, offer: Offer) -> float | None:
        """Launch an instance on the offer and return None, or return how long to decline it."""
        now_s, agent_id = self._now_s(), offer.agent_id.value
        self._farm.pool.offered(agent_id)
        if not self._farm.to_start(now_s) or offer.HasField("max_task_duration"):
            return REFUSE_S
        if offer.HasField("unavailability"):
            self._farm.pool.avoid(agent_id, now_s + _AVOID_S)
            return REFUSE_S
        refuse_s = self._farm.refusal_s(agent_id, now_s)
        if refuse_s is not None:
            return min(refuse_s, REFUSE_S)
        capacity = Room(offer)
        if (taken := capacity.take_any(self._settings.rules.each)) is None:
            return REFUSE_S
        try:
            address = await self._queries.address(agent_id, offer.hostname)
        except Unavailable as error:
            log.warning("skipping agent", host=offer.hostname, why=str(error))
            self._farm.pool.avoid(agent_id, now_s + self._queries.retry_s)
            return self._queries.retry_s
        port = self._farm.pick_port(address, _ports(usable(capacity.left)))
        if port is None:
            self._farm.pool.avoid(agent_id, now_s + _AVOID_S)
            return REFUSE_S
        taken_port = capacity.take_any(Resources.of(ports=[(port, port)]))
        assert taken_port is not None
        self._launch(offer, taken + taken_port, address, port, now_s)
        return None

    def _launch(
        self, offer: Offer, resources: Resources, address: str, port: int, now_s: float
    ) -> None:
        rollout = self._farm.rollout
        instance = Instance(
            f"web-{rollout.version}-{secrets.token_hex(4)}",
            offer.agent_id.value,
            offer.hostname,
            address,
            port,
            rollout.version,
        )
        command, uris = self._server.command(address, port, rollout.site)
        health = self._server.health(port)
        health.consecutive_failures = _NEVER_KILL
        task = command_task(
            f"{self._settings.name}-{rollout.version}",
            instance.task_id,
            offer,
            command,
            resources=resources,
            kill_grace_s=KILL_GRACE_S,
            labels={"webfarm.version": str(rollout.version), "webfarm.at": instance.at},
            uris=uris,
            health=health,
            unit=UnitLabels(service=self._settings.name, min_ready=self._settings.limits.minimum),
        )
        self._farm.begin(instance, now_s)
        # Persist before launching, so that a restarted wrapper reconciles the task.
        self._save()
        self._client.launch_tasks(offer, task, REFUSE_S)
        log.info("instance launched", task=instance.task_id, host=offer.hostname, at=instance.at)

    async def _on_update(self, status: TaskStatus) -> None:
        task_id, now_s = status.task_id.value, self._now_s()
        if not is_terminal(status.state):
            if task_id not in self._farm:
                log.warning("killing task that belongs to no known instance", task=task_id)
                self._client.kill_task(status.task_id, status.agent_id)
            elif status.state == TASK_RUNNING:
                if status.HasField("healthy"):
                    self._farm.record_health(
                        task_id, now_s, healthy=status.healthy, why=status.message
                    )
                    if not status.healthy:
                        log.warning("instance is unhealthy", task=task_id, why=status.message)
                        self._report.last_error = f"{task_id} is unhealthy: {status.message}"
                if self._farm.running(task_id):
                    await self._round()
            elif status.state == TASK_KILLING:
                await self._evict([task_id], LINGER_S / 2, status.message or "task is being killed")
            return
        fault = (status.state in _FAULTS or is_unhealthy(status)) and not is_preempted(status)
        why = status.message or short_name(status.state)
        port_in_use = status.state == TASK_FAILED and code_of(status) == PORT_IN_USE
        if port_in_use:
            why = "its port is in use"
        gone = self._farm.ended(task_id, now_s, fault=fault, why=why, site=not port_in_use)
        if gone is None:
            return
        log.info("instance ended", task=task_id, at=gone.at, host=gone.hostname, why=why)
        if fault:
            self._report.last_error = f"{gone.task_id} on {gone.hostname} ({gone.at}): {why}"
        self._save()
        # Its agent may be used again.
        self._demand = 0
        await self._round()

    async def _on_inverse_offers(self, offers: Sequence[InverseOffer]) -> None:
        for offer in offers:
            asked = asked_back(offer)
            if asked is not None:
                self._client.accept_inverse_offers(offer)
                # Allow half of the time for replacements to start and half for draining.
                within_s = max(0.0, asked.deadline_s - time.time()) / 2
                await self._evict(
                    asked.task_ids, within_s, f"resources are being revoked: {asked.reason}"
                )
            else:
                self._client.accept_inverse_offers(offer, MAINTENANCE_FILTER_S)
                agent_id = offer.agent_id.value
                self._farm.pool.avoid(agent_id, self._now_s() + _AVOID_S)
                present = [e.task_id for e in self._farm.instances if e.agent_id == agent_id]
                left_s = offer.unavailability.start.nanoseconds / 1e9 - time.time()
                within_s = max(0.0, left_s - self._settings.rules.drain_s)
                await self._evict(present, within_s, "machine is scheduled for maintenance")

    async def _evict(self, task_ids: Sequence[str], within_s: float, why: str) -> None:
        if self._farm.evict(task_ids, self._now_s(), within_s):
            log.info("evicting instances", tasks=list(task_ids), within_s=within_s, why=why)
            self._demand = 0
            await self._round()

    # ---- Rounds --------------------------------------------------------------------

    async def _rounds(self) -> None:
        while True:
            try:
                self._apply_request(self._state.request())
            except InvalidValue as error:
                self._report.last_error = str(error)
            await self._round()
            if self._client.connected and self._now_s() >= self._reconcile_s:
                self._reconcile()
            await asyncio.sleep(ROUND_S if self._farm.is_settled else FAST_ROUND_S)

    def _apply_request(self, request: Request | None) -> None:
        if request is None or request.number <= self._record.handled:
            return
        if request.down:
            self._closing = True
            self._finished.set()
            return
        rollout = self._farm.rollout
        try:
            self._server.command("", 1, request.site)
            rollout.begin(request.site)
        except InvalidValue as error:
            rollout.outcome, rollout.why = "failed", str(error)
        self._record.handled = request.number
        self._save()
        self._demand = 0

    async def _round(self) -> None:
        async with self._round_lock:
            await self._run_round()

    async def _run_round(self) -> None:
        try:
            reading = await self._balancer.read()
        except MesosPyError as error:
            self._report.last_error = str(error)
            self._sample_load(None)
            self._write_status(None)
            return
        self._sample_load(reading)
        await self._execute_all(self._farm.round(self._now_s(), reading))
        self._record_rollout()
        self._update_demand()
        self._write_status(reading)

    def _record_rollout(self) -> None:
        rollout = self._farm.rollout
        if rollout.outcome != self._outcome:
            self._outcome = rollout.outcome
            log.info("deployment", now=rollout.outcome, site=rollout.site, why=rollout.why)
            self._save()

    def _sample_load(self, reading: Reading | None) -> None:
        now_s = self._now_s()
        if now_s < self._measure_s:
            return
        # Schedule from the due time so that round timing does not reduce the sample rate.
        self._measure_s = max(now_s, self._measure_s + self._settings.period_s / SAMPLES)
        rate = None
        if reading is not None:
            rate = self._meter.read(now_s, reading.epoch, reading.sessions)
        decision = self._policy.decide(now_s, rate)
        self._report.record_sample(rate, decision)
        if decision.servers != self._farm.wanted:
            log.info("resizing farm", why=decision.why)
            self._farm.wanted = decision.servers
            self._demand = 0
            self._save()

    async def _execute_all(self, actions: Sequence[Action]) -> None:
        for action in actions:
            try:
                await self._execute(action)
            except MesosPyError as error:
                # The next round issues the action again.
                self._report.last_error = str(error)
                log.warning("action failed", what=action.kind, why=str(error))

    async def _execute(self, action: Action) -> None:
        instance = action.instance
        if action.kind == "kill" and instance is not None:
            grace_s = 0.0 if action.idle else None
            self._client.kill_task(instance.task_id, instance.agent_id, grace_s=grace_s)
        elif action.kind == "put" and instance is not None:
            await self._balancer.put(action.slot, instance.address, instance.port)
        elif action.kind == "open":
            await self._balancer.open(action.slot)
        elif action.kind == "hold":
            await self._balancer.hold(action.slot)
        elif action.kind == "free":
            await self._balancer.free(action.slot)
        if instance is not None:
            log.debug("order", what=action.kind, slot=action.slot, task=instance.task_id)

    # --- Demand, persistence and status ----------------------------------------------------------

    def _update_demand(self) -> None:
        """Report the demand, reviving offers when it grows and suppressing them at zero."""
        now_s = self._now_s()
        more = self._farm.to_start(now_s)
        if more > self._demand:
            self._client.set_needs_offers(True)
        elif not more and self._demand:
            self._client.set_needs_offers(False)
        self._demand = more
        # Demand updates are rate-limited. If this update is deferred, the next round sends it.
        self._reporter.update(lambda: self._farm.needs(now_s), now_s)
        each = self._settings.rules.each
        self._client.state_waiting([("web servers", each, more)] if more else [])
        self._report.missing = more

    async def _explain(self) -> None:
        """Periodically fetch the master's reasons why pending instances get no offers."""
        while True:
            await asyncio.sleep(2.0)
            self._report.waits = (
                await self._queries.reasons(self._client.framework_id)
                if self._report.missing and self._client.connected
                else []
            )

    def _save(self) -> None:
        self._record.wanted = self._farm.wanted
        self._record.instances = self._farm.instances
        self._state.save(self._record)

    def _write_status(self, reading: Reading | None) -> None:
        status = self._report.of(self._farm, reading, self._now_s())
        status |= {"master": self._settings.master, "framework_id": self._client.framework_id}
        status["handled"] = self._record.handled
        self._state.write_status(status)

    def _now_s(self) -> float:
        return asyncio.get_running_loop().time()


def _ports(resources: Resources) -> list[int]:
    """Return the first `_MAX_PORT_CANDIDATES` port numbers in `resources`."""
    numbers = itertools.chain.from_iterable(
        range(low, high + 1)
        for low, high in dynamic_ports.preferred(resources.ranges.get("ports", ()))
    )
    return list(itertools.islice(numbers, _MAX_PORT_CANDIDATES))
