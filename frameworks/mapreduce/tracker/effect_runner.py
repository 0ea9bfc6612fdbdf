"""Execution of the core's effects through the scheduler driver."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable
from typing import Final

from frameworks.mapreduce.core.state.effects import (
    Commit,
    Decline,
    Effect,
    FinishJob,
    Journal,
    KillAttempt,
    Launch,
    ReleaseWorker,
    ReviveOffers,
    Send,
    SuppressOffers,
)
from frameworks.mapreduce.model.codec import encode
from frameworks.mapreduce.tracker.cleanup import sweep
from frameworks.mapreduce.tracker.cleanup.plan import CleanupPlan, WorkerKey
from frameworks.mapreduce.tracker.state.job_index import JobIndex
from frameworks.mapreduce.tracker.workers import Workers
from mesos_py import Offer, Resources, Room, SchedulerDriver, command_task
from mesos_py.errors import InvalidResources, InvalidValue, MesosPyError, TooLarge
from mesos_py.telemetry import logs

log = logs.get("mapreduce.tracker")

CLEANUP_RESOURCES: Final = Resources.of(cpus=0.01, mem=16)


class EffectRunner:
    """A runner of core effects, for use on the engine thread.

    File system effects go to `commit` and `finish`. `refused` receives each invalid Launch with its
    error, and `released` each worker that was asked to shut down.
    """

    def __init__(
        self,
        driver: SchedulerDriver,
        workers: Workers,
        index: JobIndex,
        cleanup: CleanupPlan,
        *,
        commit: Callable[[Commit], None],
        finish: Callable[[FinishJob], None],
        refused: Callable[[Launch, str], None],
        released: Callable[[WorkerKey], None],
    ) -> None:
        self._driver = driver
        self._workers = workers
        self._index = index
        self._cleanup = cleanup
        self._commit = commit
        self._finish = finish
        self._refused = refused
        self._released = released
        # Whether the core wants offers, and the setting last sent to the master.
        self._wanted = False
        self._last_sent: bool | None = None
        self._cleanup_agents: frozenset[str] = frozenset()

    def execute(self, effects: Iterable[Effect]) -> None:
        """Execute one round's effects in order, batching declines."""
        declined: dict[float, list[str]] = defaultdict(list)
        for effect in effects:
            if isinstance(effect, Decline):
                declined[effect.refuse_s].append(effect.offer_id)
            elif isinstance(effect, Launch):
                self._launch(effect)
            elif isinstance(effect, (ReviveOffers, SuppressOffers)):
                # Decline first, so that a revive also clears these filters.
                self._decline_all(declined)
                self._update_offer_demand(effect)
            else:
                self._other(effect)
        self._decline_all(declined)
        self._update_offer_demand(None)

    def decline(self, offer_ids: list[str], refuse_s: float) -> None:
        self._driver.decline_offers(offer_ids, refuse_s)

    def _decline_all(self, declined: dict[float, list[str]]) -> None:
        for refuse_s, offer_ids in declined.items():
            self.decline(offer_ids, refuse_s)
        declined.clear()

    def clean(self, offer: Offer) -> bool:
        """Launch any cleanup tasks that fit the offer, and return whether it was used."""
        agent_id = offer.agent_id.value
        if agent_id not in self._cleanup_agents:
            return False
        slots = _cleanup_slots(offer)
        commands = self._cleanup.commands(agent_id, len(slots))
        tasks = [
            command_task(
                one.task_id,
                one.task_id,
                offer,
                sweep.command(one.task_id, one.worker_id, one.job_id),
                resources=resources,
            )
            for one, resources in zip(commands, slots, strict=False)
        ]
        if tasks:
            self._driver.launch_tasks(offer, tasks, 0.0)
        return bool(tasks)

    # --- Internals -------------------------------------------------------------------------------

    def _other(self, effect: Effect) -> None:
        if isinstance(effect, KillAttempt):
            one = self._index.live.get(effect.attempt)
            self._driver.kill_task(effect.attempt, None if one is None else one.agent_id)
        elif isinstance(effect, Send):
            data = encode(effect.message)
            self._driver.send_framework_message(effect.worker_id, effect.agent_id, data)
        elif isinstance(effect, ReleaseWorker):
            self._driver.shutdown_executor(effect.worker_id, effect.agent_id)
            self._workers.gone(effect.worker_id)
            self._released((effect.agent_id, effect.worker_id))
        elif isinstance(effect, Commit):
            self._commit(effect)
        elif isinstance(effect, FinishJob):
            self._finish(effect)
        else:
            assert isinstance(effect, Journal), effect

    def _launch(self, launch: Launch) -> None:
        try:
            tasks = self._workers.tasks(launch)
            self._driver.launch_tasks(launch.offer_ids, tasks, launch.refuse_s)
        except (InvalidValue, TooLarge) as error:
            log.warning("launch refused", agent=launch.agent_id, error=error.message)
            self._decline_launch(launch)
            self._refused(launch, error.message)

    def _decline_launch(self, launch: Launch) -> None:
        try:
            self.decline(list(launch.offer_ids), launch.refuse_s)
        except MesosPyError as error:
            log.warning("failed to decline offers", error=error.message)

    def _update_offer_demand(self, effect: ReviveOffers | SuppressOffers | None) -> None:
        """Revive or suppress offers, based on the needs of the core and of cleanup."""
        if effect is not None:
            self._wanted = isinstance(effect, ReviveOffers)
        cleanup_agents = frozenset(self._cleanup.agents_needing_tasks())
        fresh = bool(cleanup_agents - self._cleanup_agents)
        self._cleanup_agents = cleanup_agents
        wanted = self._wanted or bool(cleanup_agents)
        if wanted != self._last_sent or (wanted and (fresh or isinstance(effect, ReviveOffers))):
            self._driver.set_needs_offers(wanted)
            self._last_sent = wanted


def _cleanup_slots(offer: Offer) -> list[Resources]:
    """Split an offer into the resources for up to 100 cleanup tasks, with one entry per task."""
    try:
        room = Room(offer)
    except InvalidResources:
        return []
    slots: list[Resources] = []
    while len(slots) < 100 and (taken := room.take_any(CLEANUP_RESOURCES)) is not None:
        slots.append(taken)
    return slots
