"""A minimal framework that runs a few `echo` tasks and exits.

mesos-py local --agents 2 -- python -m examples.hello
"""

from __future__ import annotations

import sys
from collections.abc import Sequence

import mesos_py
from mesos_py import FrameworkInfo, MasterInfo, Offer, Resources, SchedulerDriver, TaskStatus

NEED = Resources.of(cpus=0.1, mem=32)


class Hello(mesos_py.Scheduler):
    """A scheduler that runs `count` hello tasks on any agents with free resources."""

    def __init__(self, count: int) -> None:
        self.waiting = [f"hello-{number}" for number in range(count)]
        self.running: set[str] = set()
        self.failed = False

    def resource_offers(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> None:
        placed, self.waiting = mesos_py.match_offers(offers, self.waiting, lambda _: NEED)
        for offer, names in placed:
            tasks = [
                mesos_py.command_task(
                    name, name, offer, f"echo hello from {offer.hostname}", resources=NEED
                )
                for name in names
            ]
            self.running.update(names)
            # An empty task list declines the offer.
            driver.launch_tasks(offer, tasks)

    def status_update(self, driver: SchedulerDriver, status: TaskStatus) -> None:
        name, state = status.task_id.value, mesos_py.short_name(status.state)
        print(f"{name}: {state} on {status.agent_id.value} {status.message}".rstrip())
        if mesos_py.has_ended(status):
            self.running.discard(name)
            self.failed |= status.state != mesos_py.TASK_FINISHED
            if not self.waiting and not self.running:
                driver.stop()

    def reregistered(self, driver: SchedulerDriver, master_info: MasterInfo) -> None:
        driver.reconcile_tasks(self.running, until_answered=True)


if __name__ == "__main__":
    hello = Hello(5)
    SchedulerDriver(
        hello, FrameworkInfo(name="hello"), connect_timeout_s=10, election_timeout_s=120
    ).run()
    sys.exit(1 if hello.failed else 0)
