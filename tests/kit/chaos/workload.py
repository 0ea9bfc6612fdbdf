"""A framework that keeps a cluster busy and records the evidence that the checker needs.

`python -m tests.kit.chaos.workload plan.json` runs its scheduler. It may be killed at any time: the
next instance is the same framework and resumes from the ledger.

The kinds of ledger entries are `registered` (framework, master, pid), `disconnected`, `offers`
(count), `launch` (work, task, agent, host; written before the accept), `update` (task, state, uuid,
reason, message), `refused`, `enough` and `done` (no work is left).

Each run of a task appends its marks to one file: "task run start|end seconds pid".
"""

from __future__ import annotations

import asyncio
import json
import os
import signal
import sys
import uuid
from collections.abc import Iterable, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any, Final

from mesos_py.base.atomic_files import write_atomically
from mesos_py.base.enums import name_of
from mesos_py.builders.offer_matching import Room
from mesos_py.builders.tasks import command_task
from mesos_py.cell.transaction import Transaction
from mesos_py.resources import Resources
from mesos_py.scheduler.aio import SchedulerClient
from mesos_py.scheduler.session import Disconnected, Item
from mesos_py.telemetry import logs
from mesos_py.transport.rpc import LinkTimeouts
from mesos_py.v1.cell_pb2 import CommitResult
from mesos_py.v1.scheduler_pb2 import Event
from mesos_py.v1.types_pb2 import FrameworkInfo, Offer, TaskInfo, TaskStatus
from tests.kit.chaos import book
from tests.kit.chaos.ledger import Entry, LedgerFile, boottime_s, read
from tests.kit.chaos.marks import long_command, short_command

TIMEOUTS: Final = LinkTimeouts(connect_s=3.0, backoff_first_s=0.05, backoff_cap_s=1.0)
# The import root of these modules.
ROOT: Final = Path(__file__).parents[3]
FAILOVER_S: Final = 600.0
# The interval for polling control files and checking for silent tasks.
_POLL_S: Final = 0.25
# Tasks without an update for this long are reconciled.
_RECONCILE_AFTER_S: Final = 5.0
_MEM_MB: Final = 8
# The decline filter for the unused part of an offer.
_REFUSE_S: Final = 0.2
_MAX_SHARED_TASKS: Final = 4
_BACKOFF_S: Final = 0.5


@dataclass(frozen=True)
class Plan:
    """The configuration of a workload.

    All its files are in `directory`, including two control files: `release` lets long tasks exit,
    and `enough` stops new work.
    """

    master: str
    directory: str
    short: int = 100
    long: int = 2
    # The duration of a short task, and the CPUs of each task.
    seconds: float = 1.0
    cpus: float = 0.5
    port_file: str = ""
    # Launch through transactions instead of offers.
    shared: bool = False

    def write(self) -> Path:
        path = self.path("plan.json")
        path.write_text(json.dumps(asdict(self)))
        return path

    def path(self, name: str) -> Path:
        return Path(self.directory) / name

    @property
    def ledger(self) -> Path:
        return self.path("ledger")

    @property
    def marks(self) -> Path:
        return self.path("marks")

    @property
    def release(self) -> Path:
        return self.path("release")

    @property
    def enough(self) -> Path:
        return self.path("enough")


class Workload:
    """The workload's offer-based scheduler."""

    def __init__(self, plan: Plan) -> None:
        self._plan = plan
        self._file = LedgerFile(plan.ledger)
        self._book = book.WorkloadState(book.works(plan.short, plan.long))
        self._book.enter(read(plan.ledger))
        info = FrameworkInfo(name="chaos", failover_timeout=FAILOVER_S, checkpoint=True)
        info.capabilities.add(type=FrameworkInfo.Capability.PARTITION_AWARE)
        # Choose the ID and persist it first, so that a lost response to the first registration
        # cannot create a second framework.
        info.id.value = self._book.framework_id or f"chaos-{uuid.uuid4()}"
        if not self._book.framework_id:
            self._note({"kind": "registered", "framework": info.id.value})
        self._client = SchedulerClient(
            info, plan.master, implicit_acknowledgements=False, timeouts=TIMEOUTS
        )
        self._needs = True
        self._recorded_done = False
        self._reconciled_s = 0.0

    async def run(self) -> None:
        """Run until SIGTERM, which tears down the framework and its tasks."""
        loop = asyncio.get_running_loop()
        loop.add_signal_handler(signal.SIGTERM, self._client.stop)
        async with self._client:
            looking = asyncio.create_task(self._poll())
            try:
                async for batch in self._client.batches():
                    self._handle(batch)
            finally:
                looking.cancel()
        self._file.close()

    def _note(self, *entries: Entry) -> None:
        """Apply entries to the state and persist them in the ledger."""
        self._file.write([self._enter(entry) for entry in entries])

    def _enter(self, entry: Entry) -> Entry:
        stamped = {"at": round(boottime_s(), 3), **entry}
        self._book.enter([stamped])
        return stamped

    # ---- Events ------------------------------------------------------------------

    def _handle(self, batch: Iterable[Item]) -> None:
        entries: list[Entry] = []
        statuses: list[TaskStatus] = []
        offers: dict[str, Offer] = {}
        for item in batch:
            if isinstance(item, Disconnected):
                entries.append({"kind": "disconnected", "reason": item.reason})
                offers.clear()
            elif item.type == Event.UPDATE:
                statuses.append(item.update.status)
                entries.append(_update(item.update.status))
            elif item.type == Event.OFFERS:
                offers.update({offer.id.value: offer for offer in item.offers.offers})
            elif item.type == Event.RESCIND:
                offers.pop(item.rescind.offer_id.value, None)
            elif item.type == Event.COMMIT_RESULT:
                entries += _result_entries(item.commit_result)
            elif item.type == Event.REFUSED:
                entries.append({"kind": "refused", "message": item.refused.message})
            elif item.type == Event.SUBSCRIBED:
                entries.append(self._subscribed(item.subscribed))
        if offers:
            entries.append({"kind": "offers", "count": len(offers)})
        self._note(*entries)
        self._client.acknowledge(statuses)
        for offer in offers.values():
            self._use(offer)
        self._settle()

    def _subscribed(self, subscribed: Event.Subscribed) -> Entry:
        """Handle a subscription by reconciling tasks before any launch."""
        master = subscribed.master_info
        if self._plan.port_file:
            # The file only signals readiness, since the scheduler has no port.
            write_atomically(Path(self._plan.port_file), "0\n")
        self._reconcile(boottime_s())
        return {
            "kind": "registered",
            "framework": subscribed.framework_id.value,
            "master": master.id,
            "pid": os.getpid(),
        }

    # ---- Actions -------------------------------------------------------------------

    def _use(self, offer: Offer) -> None:
        """Launch as many attempts as fit, after recording them in the ledger."""
        room = Room(offer)
        need = Resources.of(None, cpus=self._plan.cpus, mem=_MEM_MB)
        tasks: list[TaskInfo] = []
        entries: list[Entry] = []
        while self._book.wants_offers and room.take(need):
            work, task_id = self._book.next_work()
            tasks.append(self._task(work, task_id, offer))
            launch = {"kind": "launch", "work": work, "task": task_id, "host": offer.hostname}
            entries.append(self._enter({**launch, "agent": offer.agent_id.value}))
        self._file.write(entries)
        self._client.launch_tasks(offer, tasks, filters=_REFUSE_S)

    def _task(self, work: str, task_id: str, offer: Offer | None) -> TaskInfo:
        plan = self._plan
        if book.is_long(work):
            command = long_command(task_id, plan.marks, plan.release)
        else:
            command = short_command(task_id, plan.marks, plan.seconds)
        return command_task(work, task_id, offer, command, cpus=plan.cpus, mem=_MEM_MB)

    def _settle(self) -> None:
        """Suppress or revive offers, and record when all work is done."""
        if self._book.wants_offers != self._needs:
            self._needs = self._book.wants_offers
            self._client.set_needs_offers(self._needs)
        if self._book.finished and not self._recorded_done:
            self._recorded_done = True
            self._note({"kind": "done"})

    async def _poll(self) -> None:
        enough = False
        while True:
            await asyncio.sleep(_POLL_S)
            if not enough and self._plan.enough.exists():
                enough = True
                self._note({"kind": "enough"})
                self._settle()
            now = boottime_s()
            if self._client.connected and now - self._reconciled_s > _RECONCILE_AFTER_S:
                self._reconcile(now - _RECONCILE_AFTER_S)

    def _reconcile(self, before_s: float) -> None:
        """Reconcile the attempts without an update since `before_s`."""
        self._reconciled_s = boottime_s()
        if unheard := self._book.stale_attempts(before_s):
            self._client.reconcile_tasks(unheard)


class SharedWorkload(Workload):
    """The same work, placed by transactions in all their modes beside an offer-based framework."""

    def __init__(self, plan: Plan) -> None:
        super().__init__(plan)
        self._commits = 0
        self._not_before_s = 0.0
        self._client.set_needs_offers(False)
        self._client.watch_cell()

    def _note(self, *entries: Entry) -> None:
        super()._note(*entries)
        if any(entry["kind"] == "commit REJECTED" for entry in entries):
            # Every rejection starts more work, all of which must finish before the round ends.
            self._not_before_s = boottime_s() + _BACKOFF_S

    def _settle(self) -> None:
        # Keeps the base class from reviving offers.
        self._needs = self._book.wants_offers
        super()._settle()
        view = self._client.cell()
        if view is None:
            return
        if (left_s := self._not_before_s - boottime_s()) > 0:
            self._client.recheck_cell(left_s)
            return
        number = self._commits
        check = "version" if number % 3 == 0 else "resources"
        transaction = Transaction(
            view, gang=number % 2 == 0, check=check, precedence=number % 5 // 4
        )
        entries = []
        for agent in 2 * list(transaction.agents()):
            if not self._book.wants_offers or len(self._book.open) >= _MAX_SHARED_TASKS:
                break
            work, task_id = self._book.next_work()
            task = self._task(work, task_id, None)
            if not transaction.free(agent).contains(Resources.from_proto("task", task.resources)):
                # The other framework keeps the CPUs busy, and this one must still get work done.
                del task.resources[:]
                task.resources.extend(Resources.of(mem=_MEM_MB).to_proto())
            transaction.launch(task, agent)
            launch = {"kind": "launch", "work": work, "task": task_id, "host": agent.hostname}
            entries.append(self._enter({**launch, "agent": agent.id}))
        if entries:
            self._commits += 1
            self._file.write(entries)
            self._client.commit(transaction)


def _result_entries(result: CommitResult) -> list[Entry]:
    """Record a result. A rejected task counts as dropped, so the checker proves it never ran."""
    entries: list[Entry] = [{"kind": f"commit {CommitResult.Outcome.Name(result.outcome)}"}]
    if result.outcome != CommitResult.PENDING:
        entries += [
            {"kind": "update", "task": each.task_id, "state": "DROPPED", "message": each.message}
            for each in result.rejections
        ]
    return entries


def _update(status: TaskStatus) -> Entry:
    entry: dict[str, Any] = {
        "kind": "update",
        "task": status.task_id.value,
        "state": book.state_name(status.state),
        "source": name_of(TaskStatus.Source, status.source).removeprefix("SOURCE_"),
        "agent": status.agent_id.value,
    }
    if status.uuid:
        entry["uuid"] = status.uuid.hex()
    if status.reason:
        entry["reason"] = name_of(TaskStatus.Reason, status.reason).removeprefix("REASON_")
    if status.message:
        entry["message"] = status.message
    return entry


def main(argv: Sequence[str]) -> None:
    """Run the scheduler for the plan file in `argv`."""
    logs.setup("info")
    plan = Plan(**json.loads(Path(argv[0]).read_text()))
    asyncio.run((SharedWorkload if plan.shared else Workload)(plan).run())


if __name__ == "__main__":
    main(sys.argv[1:])
