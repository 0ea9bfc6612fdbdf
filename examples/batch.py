"""A batch runner that executes each line of a file as a shell command on the cluster.

    mesos-py local --agents 3 -- python -m examples.batch commands.txt --cpus 0.5 --retries 2

Each command gets the requested CPUs, memory and time limit, and is retried if it fails or its agent
is lost. The runner prints a summary and exits with 0 if all commands succeeded. Blank lines and
lines that start with # are ignored.
"""

from __future__ import annotations

import sys
import time
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import click
from rich.console import Console
from rich.table import Table

import mesos_py
from mesos_py import (
    FrameworkInfo,
    MasterInfo,
    MesosPyError,
    Offer,
    Resources,
    SchedulerDriver,
    TaskStatus,
)


@dataclass
class Job:
    """One command and the state of its latest attempt."""

    number: int
    command: str
    attempts: int = 0
    failures: int = 0
    task_id: str = ""
    agent_id: str = ""
    ended: str = ""
    message: str = ""
    started_s: float | None = None
    seconds: float = 0.0


class Batch(mesos_py.Scheduler):
    """A scheduler that runs jobs in parallel until each succeeds or runs out of retries."""

    def __init__(
        self, jobs: Sequence[Job], need: Resources, retries: int, limit_s: float | None
    ) -> None:
        self.jobs = jobs
        self.need = need
        self.policy = mesos_py.RetryPolicy(retries, restartable=True)
        self.limit_s = limit_s
        self.unfinished = len(jobs)
        self.waiting = deque(jobs)
        self.running: dict[str, Job] = {}

    # --- Scheduler callbacks ---------------------------------------------------------------------

    def registered(
        self, driver: SchedulerDriver, framework_id: str, master_info: MasterInfo
    ) -> None:
        self._report_demand(driver)

    def reregistered(self, driver: SchedulerDriver, master_info: MasterInfo) -> None:
        # Reconciliation reports state changes missed while disconnected.
        known = [(job.task_id, job.agent_id) for job in self.running.values()]
        driver.reconcile_tasks(known, until_answered=True)

    def resource_offers(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> None:
        placed, left = mesos_py.match_offers(offers, self.waiting, lambda _: self.need)
        self.waiting = deque(left)
        for offer, jobs in placed:
            driver.launch_tasks(offer, [self._task(job, offer) for job in jobs])
        self._report_demand(driver)

    def status_update(self, driver: SchedulerDriver, status: TaskStatus) -> None:
        job = self.running.get(status.task_id.value)
        if job is None:
            if not mesos_py.is_terminal(status.state):
                driver.kill_task(status.task_id)  # A task that was reported lost is still alive.
            return
        if status.state == mesos_py.TASK_RUNNING and job.started_s is None:
            job.started_s = time.monotonic()
        if mesos_py.is_terminal(status.state):
            self._on_terminal(driver, job, status)

    # ---- Jobs ----------------------------------------------------------------

    def _task(self, job: Job, offer: Offer) -> mesos_py.TaskInfo:
        job.attempts += 1
        # Use a new ID per attempt so that late updates of older attempts are ignored.
        job.task_id = f"job-{job.number}-{job.attempts}"
        job.agent_id = offer.agent_id.value
        job.started_s = None
        self.running[job.task_id] = job
        return mesos_py.command_task(
            job.command[:60],
            job.task_id,
            offer,
            job.command,
            resources=self.need,
            env={"BATCH_JOB": str(job.number), "BATCH_ATTEMPT": str(job.attempts)},
            kill_grace_s=1,
            max_completion_s=self.limit_s,
        )

    def _on_terminal(self, driver: SchedulerDriver, job: Job, status: TaskStatus) -> None:
        del self.running[job.task_id]
        if job.started_s is not None:
            job.seconds = time.monotonic() - job.started_s
        overdue = mesos_py.is_overdue(status)
        job.ended = "TIMED OUT" if overdue else mesos_py.short_name(status.state)
        job.message = status.message
        if retry := self.policy.after(status, job.failures):
            job.failures = retry.failures
            driver.call_later(retry.delay_s, self._requeue, driver, job)
        else:
            self.unfinished -= 1
        self._report_demand(driver)
        if not self.unfinished:
            driver.stop()

    def _requeue(self, driver: SchedulerDriver, job: Job) -> None:
        self.waiting.append(job)
        # Offers were declined or suppressed while the queue was empty.
        driver.set_needs_offers(True)
        self._report_demand(driver)

    def _report_demand(self, driver: SchedulerDriver) -> None:
        """Declare the total demand, and suppress offers if no job waits."""
        total = len(self.running) + len(self.waiting)
        driver.request_resources([("batch job", self.need, total)] if total else [])
        if not self.waiting:
            driver.set_needs_offers(False)


def read_jobs(path: Path) -> list[Job]:
    lines = [line.strip() for line in path.read_text().splitlines()]
    commands = [line for line in lines if line and not line.startswith("#")]
    return [Job(number, command) for number, command in enumerate(commands, start=1)]


def summary(jobs: Sequence[Job]) -> Table:
    table = Table("job", "command", "ended", "attempts", "seconds", "agent", "message")
    for job in jobs:
        table.add_row(
            str(job.number),
            job.command if len(job.command) <= 40 else f"{job.command[:39]}…",
            job.ended or "not run",
            str(job.attempts),
            f"{job.seconds:.1f}",
            job.agent_id,
            job.message,
        )
    return table


@click.command()
@click.argument("commands", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.option("--master", envvar="MESOS_PY_MASTER", required=True, metavar="HOST:PORT")
@click.option("--cpus", type=float, default=0.1, show_default=True, help="CPUs per command.")
@click.option("--mem", type=float, default=32, show_default=True, help="Memory per command in MB.")
@click.option("--retries", type=click.IntRange(0), default=1, show_default=True)
@click.option("--limit", type=click.FloatRange(0), help="Time limit per attempt in seconds.")
def main(
    commands: Path, master: str, cpus: float, mem: float, retries: int, limit: float | None
) -> None:
    """Run each line of the file COMMANDS as a shell command on a cluster."""
    jobs = read_jobs(commands)
    if not jobs:
        raise click.ClickException(f"{commands} has no commands")
    try:
        batch = Batch(jobs, Resources.of(cpus=cpus, mem=mem), retries, limit)
        SchedulerDriver(
            batch, FrameworkInfo(name="batch"), master, connect_timeout_s=10, election_timeout_s=120
        ).run()
    except MesosPyError as error:
        raise click.ClickException(str(error)) from error
    finally:
        Console().print(summary(jobs))
    failed = sum(job.ended != "FINISHED" for job in jobs)
    print(f"{len(jobs) - failed} of {len(jobs)} commands succeeded")
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    main()
