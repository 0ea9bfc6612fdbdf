"""A scheduler instance that prints one line per driver callback.

python -m tests.kit.sdk.standby_instance MASTER FRAMEWORK_ID
"""

from __future__ import annotations

import sys
from collections.abc import Sequence

from mesos_py import (
    FrameworkInfo,
    MasterInfo,
    Offer,
    Scheduler,
    SchedulerDriver,
    TaskStatus,
    short_name,
)
from tests.kit.framework import TIMEOUTS


class PrintingScheduler(Scheduler):
    def registered(self, driver: SchedulerDriver, framework_id: str, master: MasterInfo) -> None:
        emit("registered")
        driver.reconcile_tasks()

    def reregistered(self, driver: SchedulerDriver, master: MasterInfo) -> None:
        emit("reregistered")

    def standby(self, driver: SchedulerDriver, ahead: int) -> None:
        emit(f"standby {ahead}")

    def disconnected(self, driver: SchedulerDriver) -> None:
        emit("disconnected")

    def resource_offers(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> None:
        emit("offers")

    def status_update(self, driver: SchedulerDriver, status: TaskStatus) -> None:
        emit(f"{status.task_id.value} {short_name(status.state)}")

    def error(self, driver: SchedulerDriver, message: str) -> None:
        emit(f"error {message}")


def emit(what: str) -> None:
    sys.stdout.write(f"{what}\n")
    sys.stdout.flush()


def main(master: str, framework_id: str) -> None:
    framework = FrameworkInfo(name="instances")
    framework.id.value = framework_id
    SchedulerDriver(PrintingScheduler(), framework, master, standby=True, timeouts=TIMEOUTS).run()


if __name__ == "__main__":
    main(*sys.argv[1:])
