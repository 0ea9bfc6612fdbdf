"""A highly available scheduler with one active instance, standbys and state in ZooKeeper.

    # On each of three machines, all with the same list of shell commands:
    python -m examples.standby_scheduler jobs.txt --state zk1:2181,zk2:2181,zk3:2181/nightly

Each job runs once, even if the active instance is killed. A launch is persisted before it is sent,
a replaced instance can no longer write, and a new active instance reconciles all tasks before it
launches any. See docs/sdk/schedulers.md.
"""

from __future__ import annotations

import json
import os
import signal
import socket
import uuid
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

import click
from kazoo.client import KazooClient, TransactionRequest
from kazoo.exceptions import NodeExistsError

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
from mesos_py.election.zookeeper.session import kazoo_client
from mesos_py.election.zookeeper.url import is_zookeeper, parse_url

# The task does not exist and never will, so its job can be relaunched under a new ID.
RELAUNCH_STATES = frozenset(
    {
        mesos_py.TASK_DROPPED,
        mesos_py.TASK_LOST,
        mesos_py.TASK_UNKNOWN,
        mesos_py.TASK_GONE,
        mesos_py.TASK_GONE_BY_OPERATOR,
    }
)
NEED = Resources.of(cpus=0.1, mem=32)
ZOOKEEPER_TIMEOUT_S = 10.0


class Deposed(RuntimeError):
    """A write was rejected because another instance has taken over."""


@dataclass
class Job:
    """The stored record of one command; `state` is "waiting", "launched" or "done"."""

    number: int
    command: str
    state: str = "waiting"
    # Part of the task ID, so that late updates of older attempts match no job.
    attempt: int = 0
    agent_id: str = ""
    result: str = ""
    # The version of the job's znode when it was last read or written.
    version: int = field(default=0, compare=False)

    @property
    def task_id(self) -> str:
        return f"job-{self.number}-{self.attempt}"


class Store:
    """Job storage under a ZooKeeper path, writable only by the active instance.

    - /framework: the framework ID, chosen by the first instance.
    - /reign: the fencing token. Each takeover increments this znode's version (the term), and every
      write checks it.
    - /jobs/0001: one job.
    """

    def __init__(self, client: KazooClient, path: str) -> None:
        self._client = client
        self._framework, self._term_path, self._jobs = (
            f"{path}/{name}" for name in ("framework", "reign", "jobs")
        )
        self._client.ensure_path(self._jobs)
        self._client.ensure_path(self._term_path)
        self.term = -1

    def framework_id(self) -> str:
        try:
            self._client.create(self._framework, str(uuid.uuid4()).encode())
        except NodeExistsError:
            pass
        return str(self._client.get(self._framework)[0].decode())

    def begin_term(self, name: str) -> None:
        """Start a new term, which fences off writes by all other instances."""
        self.term = self._client.set(self._term_path, name.encode()).version

    def add(self, commands: Sequence[str]) -> None:
        """Store a job for each command that does not have one yet."""
        known = {job.number for job in self.jobs()}
        for number, command in enumerate(commands, start=1):
            if number not in known:
                transaction = self._transaction()
                transaction.create(self._node(number), _serialize(Job(number, command)))
                self._commit(transaction)

    def jobs(self) -> list[Job]:
        found = []
        for name in sorted(self._client.get_children(self._jobs)):
            data, stat = self._client.get(f"{self._jobs}/{name}")
            found.append(Job(**json.loads(data), version=stat.version))
        return found

    def write(self, job: Job) -> None:
        transaction = self._transaction()
        transaction.set_data(self._node(job.number), _serialize(job), job.version)
        job.version = self._commit(transaction)[-1].version

    def finished(self) -> bool:
        jobs = self.jobs()
        return bool(jobs) and all(job.state == "done" for job in jobs)

    def _node(self, number: int) -> str:
        return f"{self._jobs}/{number:04}"

    def _transaction(self) -> TransactionRequest:
        transaction = self._client.transaction()
        transaction.check(self._term_path, self.term)
        return transaction

    def _commit(self, transaction: TransactionRequest) -> list[Any]:
        # After a timeout or connection error the outcome is unknown. Let the error stop this
        # instance; the next one reads the actual state.
        results: list[Any] = transaction.commit_async().get(timeout=ZOOKEEPER_TIMEOUT_S)
        if any(isinstance(result, Exception) for result in results):
            raise Deposed(f"term {self.term} is over: {results}")
        return results


def _serialize(job: Job) -> bytes:
    values = asdict(job)
    del values["version"]
    return json.dumps(values).encode()


class JobScheduler(mesos_py.Scheduler):
    """A scheduler that runs the jobs while active and holds no state while on standby."""

    def __init__(self, store: Store, commands: Sequence[str], name: str) -> None:
        self.store = store
        self.commands = commands
        self.name = name
        self.active = False
        self.jobs: dict[str, Job] = {}
        # Launched tasks with no status update since the takeover.
        self.unreconciled: set[str] = set()

    # --- Takeover and standby --------------------------------------------------------------------

    def registered(
        self, driver: SchedulerDriver, framework_id: str, master_info: MasterInfo
    ) -> None:
        self._take_over(driver)

    def reregistered(self, driver: SchedulerDriver, master_info: MasterInfo) -> None:
        # Another instance may have been active in between, so reload the state.
        self._take_over(driver)

    def standby(self, driver: SchedulerDriver, ahead: int) -> None:
        self._deactivate()
        self._log(f"standing by, {ahead} ahead")

    def disconnected(self, driver: SchedulerDriver) -> None:
        self._deactivate()
        self._log("disconnected")

    def _take_over(self, driver: SchedulerDriver) -> None:
        with self._unless_deposed():
            self.store.begin_term(self.name)
            self.store.add(self.commands)
            self._activate(driver, self.store.jobs())

    def _activate(self, driver: SchedulerDriver, found: list[Job]) -> None:
        self.active = True
        self.jobs = {job.task_id: job for job in found}
        self.unreconciled = {job.task_id for job in found if job.state == "launched"}
        states = [job.state for job in found]
        counts = ", ".join(f"{states.count(s)} {s}" for s in ("waiting", "launched", "done"))
        self._log(f"active: {len(found)} jobs: {counts}")
        self._reconcile(driver)
        self._stop_when_done(driver)

    def _deactivate(self) -> None:
        self.active = False
        self.jobs = {}
        self.unreconciled = set()

    @contextmanager
    def _unless_deposed(self) -> Iterator[None]:
        """Become inactive if a write in the block shows that another instance took over.

        Events sent before a takeover can arrive after it, before the driver reports the change.
        """
        try:
            yield
        except Deposed as error:
            self._deactivate()
            self._log(str(error))

    # --- Offers and status updates ---------------------------------------------------------------

    def resource_offers(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> None:
        if not self.active:
            return  # the offers are no longer valid
        with self._unless_deposed():
            self._launch_jobs(driver, offers)

    def status_update(self, driver: SchedulerDriver, status: TaskStatus) -> None:
        # Acknowledge only after persisting the update, so that it is otherwise resent to the next
        # active instance.
        if not self.active:
            return
        with self._unless_deposed():
            self._record_status(driver, status)
            driver.acknowledge(status)
            self._stop_when_done(driver)

    def _launch_jobs(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> None:
        if self.unreconciled:
            # Launch nothing until reconciliation shows which jobs are running.
            for offer in offers:
                driver.decline_offers(offer, filters=1.0)
            return
        waiting = [job for job in self.jobs.values() if job.state == "waiting"]
        placed, _ = mesos_py.match_offers(offers, waiting, lambda _: NEED)
        for offer, jobs in placed:
            driver.launch_tasks(offer, [self._prepare_launch(job, offer) for job in jobs])

    def _record_status(self, driver: SchedulerDriver, status: TaskStatus) -> None:
        job = self.jobs.get(status.task_id.value)
        if job is None or job.state != "launched":
            return
        name = mesos_py.short_name(status.state)
        self._log(f"job {job.number}: {name}")
        if status.state in RELAUNCH_STATES:
            job.state = "waiting"
            self.store.write(job)
        elif mesos_py.is_terminal(status.state):
            job.state, job.result = "done", name
            self.store.write(job)
        if job.task_id in self.unreconciled:
            self.unreconciled.remove(job.task_id)
            if not self.unreconciled:
                driver.set_needs_offers(True)  # also clears the decline filters

    def _prepare_launch(self, job: Job, offer: Offer) -> mesos_py.TaskInfo:
        """Persist the job as launched, then return the task to launch."""
        del self.jobs[job.task_id]
        job.attempt += 1
        job.state, job.agent_id = "launched", offer.agent_id.value
        self.jobs[job.task_id] = job
        self.store.write(job)
        self._log(f"job {job.number}: launch as {job.task_id}")
        return mesos_py.command_task(
            job.command[:60], job.task_id, offer, job.command, resources=NEED
        )

    def _reconcile(self, driver: SchedulerDriver) -> None:
        tasks = [(task_id, self.jobs[task_id].agent_id) for task_id in sorted(self.unreconciled)]
        if tasks:
            self._log(f"reconciling {', '.join(task_id for task_id, _ in tasks)}")
            driver.reconcile_tasks(tasks, until_answered=True)

    def _stop_when_done(self, driver: SchedulerDriver) -> None:
        if self.jobs and all(job.state == "done" for job in self.jobs.values()):
            self._log("all done")
            driver.stop()

    def _log(self, message: str) -> None:
        print(f"{self.name}: term {self.store.term}: {message}", flush=True)


def run(store: Store, commands: Sequence[str], master: str, name: str) -> None:
    framework = FrameworkInfo(name="survivor", failover_timeout=7 * 86400)
    framework.id.value = store.framework_id()
    # Distinguish tasks on an unreachable agent from tasks that are gone.
    framework.capabilities.add(type=FrameworkInfo.Capability.PARTITION_AWARE)
    driver = SchedulerDriver(
        JobScheduler(store, commands, name),
        framework,
        master,
        standby=True,
        implicit_acknowledgements=False,
    )
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: driver.stop(failover=True))
    driver.start()
    driver.join()


@click.command()
@click.argument("jobs", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.option("--master", envvar="MESOS_PY_MASTER", required=True, metavar="HOST:PORT,...|zk://")
@click.option(
    "--state",
    required=True,
    metavar="HOST:PORT,.../PATH",
    help="ZooKeeper servers and path for the job state, or a zk:// or zk+tls:// URL.",
)
@click.option(
    "--name", default=f"{socket.gethostname()}-{os.getpid()}", help="Name of this instance."
)
def main(jobs: Path, master: str, state: str, name: str) -> None:
    """Run each line of the file JOBS once as a shell command."""
    commands = [line.strip() for line in jobs.read_text().splitlines() if line.strip()]
    try:
        url = parse_url(state if is_zookeeper(state) else f"zk://{state}", "--state")
        client = kazoo_client(url, ZOOKEEPER_TIMEOUT_S)
    except MesosPyError as error:
        raise click.UsageError(str(error)) from error
    client.start(timeout=ZOOKEEPER_TIMEOUT_S)
    try:
        store = Store(client, url.path)
        try:
            run(store, commands, master, name)
        except MesosPyError as error:
            # Standbys get an error when the active instance finishes and tears the framework down.
            if not store.finished():
                raise click.ClickException(str(error)) from error
    finally:
        client.stop()
        client.close()


if __name__ == "__main__":
    main()
