"""A shared-state scheduler that starts N copies of a command in one all-or-nothing transaction.

    mesos-py local --agents 2 -- python -m examples.gang -n 4 --cpus 0.1 --precedence 10 hostname

The copies wait until all of them fit. With --precedence, they may preempt tasks of lower
precedence. Each copy gets its number in MESOS_PY_INSTANCE, and `mesos-py logs TASK` prints its
output. The exit code is that of the lowest-numbered copy that failed.
"""

from __future__ import annotations

import secrets
import sys
from collections.abc import Sequence

import click

import mesos_py
from mesos_py import (
    FrameworkInfo,
    Job,
    MesosPyError,
    Resources,
    SchedulerDriver,
    TaskInfo,
    TaskStatus,
    Transaction,
)


class Gang(mesos_py.SharedStateScheduler):
    """A scheduler that runs one job and stops when all of its tasks have ended."""

    def __init__(self, job: Job) -> None:
        # A scheduler can preempt only the tasks that it sees.
        super().__init__(watch_tasks=job.preempt)
        self.codes: dict[str, int | None] = {task.task_id.value: None for task in job.tasks}
        self.submit(job)

    def place(self, transaction: Transaction, tasks: Sequence[TaskInfo]) -> None:
        for task in tasks:
            # If the job may preempt, `fit` also counts the resources of lower-precedence tasks.
            fitting = [
                (fitted, agent)
                for agent in transaction.agents()
                if (fitted := transaction.fit(task, agent)) is not None
            ]
            if not fitting:
                return  # The base class discards an incomplete gang, and tries again later.
            # Preempt only if no agent has enough free resources.
            need = Resources.from_proto("resources", task.resources)
            free = [each for each in fitting if transaction.free(each[1]).plain.contains(need)]
            transaction.launch(*(free or fitting)[0])

    def status_update(self, driver: SchedulerDriver, status: TaskStatus) -> None:
        name, state = status.task_id.value, mesos_py.short_name(status.state)
        print(f"{name}: {state} on {status.agent_id.value} {status.message}".rstrip(), flush=True)
        if mesos_py.has_ended(status):
            self.codes[name] = mesos_py.code_of(status)
            if None not in self.codes.values():
                driver.stop()


@click.command(context_settings={"allow_interspersed_args": False})
@click.option("-n", "count", type=click.IntRange(1), default=1, help="Number of copies.")
@click.option("--cpus", type=float, default=1, show_default=True, help="CPUs per copy.")
@click.option("--mem", type=float, default=128, show_default=True, help="Memory per copy in MB.")
@click.option("--precedence", type=int, help="Preempt tasks below this. Most tasks have 0.")
@click.argument("command", nargs=-1, required=True)
def main(
    count: int, cpus: float, mem: float, precedence: int | None, command: tuple[str, ...]
) -> None:
    """Start all copies of COMMAND together. A single argument runs in a shell."""
    name = f"gang-{secrets.token_hex(3)}"
    try:
        tasks = [
            mesos_py.command_task(
                name,
                f"{name}.{index}",
                None,
                command[0] if len(command) == 1 else command,
                cpus=cpus,
                mem=mem,
                env={"MESOS_PY_INSTANCE": str(index)},
            )
            for index in range(count)
        ]
        gang = Gang(
            Job(name, tasks, gang=True, precedence=precedence or 0, preempt=precedence is not None)
        )
        SchedulerDriver(gang, FrameworkInfo(name=name), connect_timeout_s=10).run()
    except MesosPyError as error:
        raise click.ClickException(str(error)) from error
    sys.exit(next((code for code in gang.codes.values() if code), 0))


if __name__ == "__main__":
    main()
