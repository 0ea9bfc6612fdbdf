"""Execution of the core's effects through the scheduler driver."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable
from typing import Final

from frameworks.mapreduce.core.effects import (
    AnyOrder,
    AskOffers,
    Commit,
    Decline,
    FinishJob,
    Journal,
    KillAttempt,
    Launch,
    ReleaseWorker,
    Send,
    StopOffers,
)
from frameworks.mapreduce.model.codec import encode
from frameworks.mapreduce.tracker.cleanup import sweep
from frameworks.mapreduce.tracker.cleanup.plan import Cleaning, Spot
from frameworks.mapreduce.tracker.state.job_index import Roster
from frameworks.mapreduce.tracker.workers import Workers
from mesos_py import Offer, Resources, SchedulerDriver, command_task, resources_of
from mesos_py.errors import InvalidResources, InvalidValue, MesosPyError, TooLarge
from mesos_py.telemetry import logs

log = logs.get("mapreduce.tracker")

CLEANER: Final = Resources.of(cpus=0.01, mem=16)


class Carrier:
    """A runner of core effects, for use on the engine thread.

    File system effects go to `commit` and `finish`. `refused` receives each invalid Launch with its
    error, and `released` each worker that was asked to shut down.
    """

    def __init__(
        self,
        driver: SchedulerDriver,
        workers: Workers,
        roster: Roster,
        cleaning: Cleaning,
        *,
        commit: Callable[[Commit], None],
        finish: Callable[[FinishJob], None],
        refused: Callable[[Launch, str], None],
        released: Callable[[Spot], None],
    ) -> None:
        self._driver = driver
        self._workers = workers
        self._roster = roster
        self._cleaning = cleaning
        self._commit = commit
        self._finish = finish
        self._refused = refused
        self._released = released
        # Whether the core wants offers, and the setting last sent to the master.
        self._wanted = False
        self._asked: bool | None = None
        self._rooms_for: frozenset[str] = frozenset()

    def carry(self, orders: Iterable[AnyOrder]) -> None:
        """Execute one round's effects in order, batching declines."""
        declined: dict[float, list[str]] = defaultdict(list)
        for order in orders:
            if isinstance(order, Decline):
                declined[order.refuse_s].append(order.offer_id)
            elif isinstance(order, Launch):
                self._launch(order)
            elif isinstance(order, (AskOffers, StopOffers)):
                # Decline first, so that a revive also clears these filters.
                self._decline_all(declined)
                self._ask(order)
            else:
                self._other(order)
        self._decline_all(declined)
        self._ask(None)

    def decline(self, offer_ids: list[str], refuse_s: float) -> None:
        self._driver.decline_offers(offer_ids, refuse_s)

    def _decline_all(self, declined: dict[float, list[str]]) -> None:
        for refuse_s, offer_ids in declined.items():
            self.decline(offer_ids, refuse_s)
        declined.clear()

    def clean(self, offer: Offer) -> bool:
        """Launch any cleanup tasks that fit the offer, and return whether it was used."""
        agent_id = offer.agent_id.value
        if agent_id not in self._rooms_for:
            return False
        commands = self._cleaning.commands(agent_id, _fitting(offer))
        tasks = [
            command_task(
                one.task_id,
                one.task_id,
                offer,
                sweep.command(one.task_id, one.worker_id, one.job_id),
                resources=CLEANER,
            )
            for one in commands
        ]
        if tasks:
            self._driver.launch_tasks(offer, tasks, 0.0)
        return bool(tasks)

    # --- Internals -------------------------------------------------------------------------------

    def _other(self, order: AnyOrder) -> None:
        if isinstance(order, KillAttempt):
            one = self._roster.live.get(order.attempt)
            self._driver.kill_task(order.attempt, None if one is None else one.agent_id)
        elif isinstance(order, Send):
            data = encode(order.message)
            self._driver.send_framework_message(order.worker_id, order.agent_id, data)
        elif isinstance(order, ReleaseWorker):
            self._driver.shutdown_executor(order.worker_id, order.agent_id)
            self._workers.gone(order.worker_id)
            self._released((order.agent_id, order.worker_id))
        elif isinstance(order, Commit):
            self._commit(order)
        elif isinstance(order, FinishJob):
            self._finish(order)
        else:
            assert isinstance(order, Journal), order

    def _launch(self, launch: Launch) -> None:
        try:
            tasks = self._workers.tasks(launch)
            self._driver.launch_tasks(launch.offer_ids, tasks, launch.refuse_s)
        except (InvalidValue, TooLarge) as error:
            log.warning("launch refused", agent=launch.agent_id, error=error.message)
            self._give_back(launch)
            self._refused(launch, error.message)

    def _give_back(self, launch: Launch) -> None:
        try:
            self.decline(list(launch.offer_ids), launch.refuse_s)
        except MesosPyError as error:
            log.warning("failed to decline offers", error=error.message)

    def _ask(self, order: AskOffers | StopOffers | None) -> None:
        """Revive or suppress offers, based on the needs of the core and of cleanup."""
        if order is not None:
            self._wanted = isinstance(order, AskOffers)
        rooms_for = frozenset(self._cleaning.wants_room())
        fresh = bool(rooms_for - self._rooms_for)
        self._rooms_for = rooms_for
        wanted = self._wanted or bool(rooms_for)
        if wanted != self._asked or (wanted and (fresh or isinstance(order, AskOffers))):
            self._driver.set_needs_offers(wanted)
            self._asked = wanted


def _fitting(offer: Offer) -> int:
    """Return the number of cleanup tasks that fit the offer, up to 100."""
    try:
        left, count = resources_of(offer), 0
    except InvalidResources:
        return 0
    while count < 100 and left.contains(CLEANER):
        left, count = left - CLEANER, count + 1
    return count
