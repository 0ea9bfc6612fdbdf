"""A stateful singleton service: a counter that stores its value in a persistent volume.

    mesos-py local --agents 2 -- python -m examples.counter --state counter.json

On first start, the scheduler reserves resources, creates the volume and launches the task in one
call. If the task, its agent or the scheduler is killed, the next task runs on the same agent and
continues from the stored value.

    mesos-py volume list
    mesos-py logs counter
    python -m examples.counter --state counter.json --remove

The state file holds the framework ID, the volume's agent and the attempt number. The scheduler
writes it before acting, and recovers everything else through reconciliation.
"""

from __future__ import annotations

import json
import os
import signal
import uuid
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import Path

import click

import mesos_py
from mesos_py import (
    FrameworkInfo,
    MasterInfo,
    MesosPyError,
    Offer,
    OperationStatus,
    Resources,
    Room,
    SchedulerDriver,
    TaskStatus,
)
from mesos_py.v1 import types_pb2

NEED = Resources.of(cpus=0.1, mem=32)
DISK = Resources.of(disk=16)
VOLUME = "counter"
LABELS = {"for": "counter"}
# The value is replaced by an atomic rename, so a killed task never leaves a partial write.
COMMAND = """
cd data
n=$(cat number 2>/dev/null || echo 0)
echo "$$ begins at $n" | tee -a history
while :; do
    n=$((n + 1))
    echo $n > new && mv new number
    sleep 0.2
done
"""
# States of an operation that had no effect and never will.
NOT_APPLIED = frozenset(
    {
        types_pb2.OPERATION_ERROR,
        types_pb2.OPERATION_DROPPED,
        types_pb2.OPERATION_UNKNOWN,
        types_pb2.OPERATION_GONE_BY_OPERATOR,
    }
)
MAX_FAILURES = 10


@dataclass
class State:
    """The scheduler state that survives restarts, stored as a JSON file."""

    file: Path
    framework_id: str
    agent_id: str = ""
    attempt: int = 0
    # Whether the creation of the volume has been confirmed.
    made: bool = False

    @classmethod
    def read(cls, file: Path) -> State:
        if file.exists():
            return cls(file, **json.loads(file.read_text()))
        return cls(file, f"counter-{uuid.uuid4()}")

    def write(self, **changes: object) -> None:
        for name, value in changes.items():
            setattr(self, name, value)
        fields = {name: value for name, value in asdict(self).items() if name != "file"}
        new = self.file.with_suffix(".new")
        with new.open("w") as out:
            json.dump(fields, out)
            out.flush()
            os.fsync(out.fileno())
        new.replace(self.file)


class Counter(mesos_py.Scheduler):
    """A scheduler that keeps one task running on its volume, or deletes both if `remove`."""

    def __init__(self, saved: State, role: str, remove: bool) -> None:
        self.state = saved
        self.role = role
        self.remove = remove
        # None until reconciliation reports whether the task is running.
        self.running: bool | None = None
        # Number of failed operations since this process started.
        self.failures = 0

    @property
    def task_id(self) -> str:
        return f"counter-{self.state.attempt}"

    # --- Scheduler callbacks ---------------------------------------------------------------------

    def registered(
        self, driver: SchedulerDriver, framework_id: str, master_info: MasterInfo
    ) -> None:
        if not self.state.agent_id:
            self._reset_placement(driver)
        self._reconcile(driver)

    def reregistered(self, driver: SchedulerDriver, master_info: MasterInfo) -> None:
        self._reconcile(driver)

    def _reconcile(self, driver: SchedulerDriver) -> None:
        """Reconcile the task and volume creation, whose updates may have been lost."""
        if not self.state.agent_id:
            return
        driver.reconcile_tasks([(self.task_id, self.state.agent_id)], until_answered=True)
        self._reconcile_volume(driver)

    def _reconcile_volume(self, driver: SchedulerDriver) -> None:
        if self.state.agent_id and not self.state.made:
            driver.reconcile_operations([(f"make-{self.state.attempt}", self.state.agent_id)])

    def resource_offers(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> None:
        if self.running is None:
            # Repeat the request: a new leader cannot respond until the agent re-registers.
            self._reconcile_volume(driver)
        for offer in offers:
            operations = [] if self.running is not False else self._operations_for(offer)
            if operations:
                driver.accept_offers(offer, operations)
            else:
                driver.decline_offers(offer, 1.0 if self.running is None else None)

    def status_update(self, driver: SchedulerDriver, status: TaskStatus) -> None:
        if status.task_id.value != self.task_id:
            return  # an earlier attempt
        self._log(f"{self.task_id}: {mesos_py.short_name(status.state)} {status.message}")
        ended = mesos_py.is_terminal(status.state) or status.state == mesos_py.TASK_UNKNOWN
        self.running = not ended
        driver.set_needs_offers(ended)
        if self.running and self.remove:
            driver.kill_task(self.task_id, grace_s=0)
        if status.state == mesos_py.TASK_GONE_BY_OPERATOR:
            # The agent is permanently gone, and the volume with it.
            self._reset_placement(driver)

    def operation_update(self, driver: SchedulerDriver, status: OperationStatus) -> None:
        name, done = status.operation_id.value, status.state == types_pb2.OPERATION_FINISHED
        if name == f"remove-{self.failures}":
            if done:
                self._removed(driver)
            elif status.state in NOT_APPLIED:
                self._failed(driver, status)
        elif name == f"make-{self.state.attempt}" and not self.state.made:
            if done:
                self.state.write(made=True)
            elif status.state in NOT_APPLIED:
                self._failed(driver, status)
                self._reset_placement(driver)

    def _failed(self, driver: SchedulerDriver, status: OperationStatus) -> None:
        """Retry a failed operation on a new offer; the usual cause is a rescinded offer."""
        self.failures += 1
        self._log(f"{status.operation_id.value}: failed: {status.message}")
        if self.failures == MAX_FAILURES:
            raise MesosPyError(f"{status.operation_id.value}: failed: {status.message}")
        driver.set_needs_offers(True)

    def _reset_placement(self, driver: SchedulerDriver) -> None:
        self.state.write(agent_id="", made=False)
        self.running = False
        driver.set_needs_offers(True)
        if self.remove:
            self._removed(driver)

    # --- Offer handling --------------------------------------------------------------------------

    def _operations_for(self, offer: Offer) -> list[Offer.Operation]:
        """Return the operations to apply to an offer, or an empty list to decline it."""
        room = Room(offer)
        if not self.state.agent_id:
            return self._provision(offer) if room.take(NEED + DISK) else []
        if offer.agent_id.value != self.state.agent_id:
            return []
        volume = mesos_py.volumes_in(room.left, self.role).get(VOLUME)
        reserved = mesos_py.reserved_in(room.left, self.role, labels=LABELS)
        if self.remove:
            return self._release(volume, reserved)
        if volume is None:
            return []
        self.state.write(attempt=self.state.attempt + 1, made=True)
        return [self._launch(offer, reserved + volume)]

    def _release(self, volume: Resources | None, reserved: Resources) -> list[Offer.Operation]:
        operations = []
        if volume is not None:
            operations = [mesos_py.destroy_volume(volume)]
            reserved = reserved + mesos_py.disk_of_volume(volume)
        if reserved:
            name = f"remove-{self.failures}"
            operations.append(mesos_py.unreserve(reserved, operation_id=name))
        return operations

    def _provision(self, offer: Offer) -> list[Offer.Operation]:
        self.state.write(agent_id=offer.agent_id.value, attempt=self.state.attempt + 1)
        reserved = mesos_py.reserved_for(NEED, self.role, labels=LABELS)
        disk = mesos_py.reserved_for(DISK, self.role, labels=LABELS)
        made = f"make-{self.state.attempt}"
        return [
            mesos_py.reserve(NEED + DISK, self.role, labels=LABELS),
            mesos_py.create_volume(disk, VOLUME, "data", operation_id=made),
            self._launch(offer, reserved + mesos_py.volume_on(disk, VOLUME, "data")),
        ]

    def _launch(self, offer: Offer, resources: Resources) -> Offer.Operation:
        self.running = True
        self._log(f"{self.task_id}: launched on {offer.hostname}")
        task = mesos_py.command_task("counter", self.task_id, offer, COMMAND, resources=resources)
        return mesos_py.launch(task)

    def _removed(self, driver: SchedulerDriver) -> None:
        self.state.file.unlink(missing_ok=True)
        self._log("removed")
        driver.stop()

    def _log(self, message: str) -> None:
        print(message.strip(), flush=True)


@click.command()
@click.option("--master", envvar="MESOS_PY_MASTER", required=True, metavar="HOST:PORT,...|zk://")
@click.option(
    "--state", type=click.Path(path_type=Path), required=True, help="Path of the state file."
)
@click.option("--role", default="counter", show_default=True)
@click.option("--remove", is_flag=True, help="Stop the counter and delete its volume.")
def main(master: str, state: Path, role: str, remove: bool) -> None:
    """Run a counter that survives task, agent and scheduler failures."""
    try:
        saved = State.read(state)
        saved.write()
    except (OSError, ValueError, TypeError) as error:
        raise click.ClickException(f"--state {state}: {error}") from error
    framework = FrameworkInfo(name="counter", roles=[role])
    framework.id.value = saved.framework_id
    # Distinguish tasks on an unreachable agent from tasks that are gone.
    framework.capabilities.add(type=FrameworkInfo.Capability.PARTITION_AWARE)
    driver = SchedulerDriver(Counter(saved, role, remove), framework, master)
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: driver.stop(failover=True))
    try:
        driver.run()
    except MesosPyError as error:
        raise click.ClickException(str(error)) from error


if __name__ == "__main__":
    main()
