"""Forwarding of scheduler driver callbacks to the engine thread."""

from __future__ import annotations

import os
import signal
from collections.abc import Callable, Sequence
from typing import Protocol

from frameworks.mapreduce.tracker.term import LeaderTerm
from mesos_py import InverseOffer, MasterInfo, Offer, Scheduler, SchedulerDriver, TaskStatus
from mesos_py.v1.scheduler_pb2 import Call, Event


class Leadership(Protocol):
    """Thread-safe interface to a tracker's active or standby status."""

    def activated(self, driver: SchedulerDriver) -> None:
        """Handle a subscription or resubscription as the active tracker."""

    def became_standby(self, ahead: int) -> None:
        """Handle becoming a standby, with `ahead` trackers in front of this one."""

    def while_active(self, work: Callable[[LeaderTerm], object]) -> None:
        """Run `work` in the next round if this tracker is active then."""


class TrackerScheduler(Scheduler):
    """A scheduler whose callbacks queue their event for the next round and return.

    Status updates are acknowledged only after their effects are journaled. Offer lists are copied
    because the driver's are valid only during the callback.
    """

    def __init__(self, leadership: Leadership) -> None:
        self._leadership = leadership

    def registered(
        self, driver: SchedulerDriver, framework_id: str, master_info: MasterInfo
    ) -> None:
        self._leadership.activated(driver)

    def reregistered(self, driver: SchedulerDriver, master_info: MasterInfo) -> None:
        self._leadership.activated(driver)

    def disconnected(self, driver: SchedulerDriver) -> None:
        self._leadership.while_active(lambda term: term.disconnected())

    def standby(self, driver: SchedulerDriver, ahead: int) -> None:
        self._leadership.became_standby(ahead)

    def resource_offers(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> None:
        listed = list(offers)
        self._leadership.while_active(lambda term: term.offers(listed))

    def inverse_offers(self, driver: SchedulerDriver, offers: Sequence[InverseOffer]) -> None:
        listed = list(offers)
        self._leadership.while_active(lambda term: term.asked_back(listed))

    def status_update(self, driver: SchedulerDriver, status: TaskStatus) -> None:
        self._leadership.while_active(lambda term: term.status(status))

    def framework_message(
        self, driver: SchedulerDriver, agent_id: str, executor_id: str, data: bytes
    ) -> None:
        self._leadership.while_active(lambda term: term.message(agent_id, executor_id, data))

    def call_refused(self, driver: SchedulerDriver, refusal: Event.Refused) -> None:
        if refusal.call == Call.WATCH_CELL:
            self._leadership.while_active(lambda term: term.cell_refused(refusal.message))
        else:
            super().call_refused(driver, refusal)

    def agent_lost(self, driver: SchedulerDriver, agent_id: str) -> None:
        self._leadership.while_active(lambda term: term.agent_lost(agent_id))

    def executor_lost(
        self, driver: SchedulerDriver, agent_id: str, executor_id: str, status: int
    ) -> None:
        why = describe_wait_status(status)
        self._leadership.while_active(lambda term: term.worker_lost(agent_id, executor_id, why))


def describe_wait_status(status: int) -> str:
    """Describe a wait status, where -1 means unknown."""
    if status < 0:
        return "unknown exit status"
    code = os.waitstatus_to_exitcode(status)
    if code >= 0:
        return f"exit code {code}"
    try:
        return f"killed by {signal.Signals(-code).name}"
    except ValueError:
        return f"killed by signal {-code}"
