"""A shared-state scheduler that puts each task on the fullest agent where it fits.

mesos-py local --agents 3 -- python -m examples.best_fit
"""

from __future__ import annotations

import sys
from collections.abc import Sequence

import mesos_py
from mesos_py import (
    FrameworkInfo,
    Job,
    Resources,
    SchedulerDriver,
    TaskInfo,
    TaskStatus,
    Transaction,
)


class BestFit(mesos_py.SharedStateScheduler):
    """A scheduler that runs one job and exits."""

    def __init__(self, tasks: Sequence[TaskInfo]) -> None:
        super().__init__()
        self.unfinished = {task.task_id.value for task in tasks}
        self.failed = False
        self.submit(Job("hello", tasks))

    def place(self, transaction: Transaction, tasks: Sequence[TaskInfo]) -> None:
        for task in tasks:
            need = Resources.from_proto("resources", task.resources)
            fitting = [a for a in transaction.agents() if transaction.free(a).contains(need)]
            if fitting:
                best = min(fitting, key=lambda agent: transaction.free(agent).scalar("cpus"))
                transaction.launch(task, best)

    def status_update(self, driver: SchedulerDriver, status: TaskStatus) -> None:
        if mesos_py.has_ended(status):
            name, state = status.task_id.value, mesos_py.short_name(status.state)
            print(f"{name}: {state} on {status.agent_id.value}")
            self.unfinished.discard(name)
            self.failed |= status.state != mesos_py.TASK_FINISHED
            if not self.unfinished:
                driver.stop()


if __name__ == "__main__":
    need = Resources.of(cpus=0.1, mem=32)
    names = [f"hello-{number}" for number in range(10)]
    tasks = [mesos_py.command_task(name, name, None, "echo hi", resources=need) for name in names]
    scheduler = BestFit(tasks)
    framework = FrameworkInfo(name="best-fit")
    SchedulerDriver(scheduler, framework, connect_timeout_s=10).run()
    sys.exit(1 if scheduler.failed else 0)
