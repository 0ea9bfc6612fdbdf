"""The schedulers of the transactions benchmark."""

from __future__ import annotations

import asyncio
import random
import time
import zlib
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

from bench.kit.peers import World, slots_in
from bench.scale.workload import Load as ScaleLoad
from bench.scale.workload import SleepFramework
from mesos_py.cell.view import CellView, Replica
from mesos_py.v1 import cell_pb2 as cell
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb

_MILLI: Final = 1000


@dataclass(frozen=True)
class Load:
    """Workload parameters of the transactions benchmark."""

    agents: int = 10_000
    frameworks: int = 4
    task_s: float = 20.0
    settle_s: float = 10.0
    window_s: float = 15.0
    runs: int = 5
    # Jobs of one-second tasks on an idle cluster, for the CPU cost per task.
    short_jobs: int = 300
    # The batch scheduler's jobs, and its decision times per job and per task.
    jobs: int = 100
    jobs_per_s: float = 2.0
    job_tasks: int = 37
    t_job_s: float = 0.1
    t_task_s: float = 0.005
    slow_s: float = 10.0

    @property
    def tasks(self) -> ScaleLoad:
        """The agents and task durations, which are those of the scale benchmark."""
        return ScaleLoad(
            self.agents, self.frameworks, task_s=self.task_s, task_sd_s=self.task_s / 3
        )


class OfferJobs(SleepFramework):
    """A framework that revives offers for each job, and declines and suppresses them afterwards."""

    def __init__(self, world: World, load: Load) -> None:
        super().__init__(world, "jobs", "jobs", load.tasks)
        self._left = 0
        self._launched = asyncio.Event()

    async def schedule(self, tasks: int) -> None:
        """Launch a job."""
        self._left = tasks
        self._launched.clear()
        self.send(sched.Calls(calls=[sched.Call(type=sched.Call.REVIVE)]))
        await self._launched.wait()

    def on_offers(self, offers: Sequence[pb.Offer], replies: sched.Calls) -> None:
        unused = list(offers)
        while self._left and unused:
            count = min(self._left, slots_in(unused[-1]))
            self.accept(unused.pop(), [self.next_command() for _ in range(count)], replies)
            self._left -= count
            if not self._left:
                self.add_call(replies, sched.Call.SUPPRESS)
                self._launched.set()
        if unused:
            decline = self.add_call(replies, sched.Call.DECLINE).decline
            decline.offer_ids.extend(offer.id for offer in unused)


class SharedFramework(SleepFramework):
    """A framework that keeps a replica of the cell state and commits one transaction at a time."""

    def __init__(self, world: World, name: str, load: Load) -> None:
        super().__init__(world, name, name, load.tasks)
        self.replica = Replica()
        self.ready = asyncio.Event()
        self.conflicts = 0
        self._epoch = ""
        self._result: asyncio.Future[cell.CommitResult] | None = None

    def watch(self) -> None:
        """Request a snapshot."""
        self.ready.clear()
        self.send(sched.Calls(calls=[sched.Call(type=sched.Call.WATCH_CELL)]))

    def on_other(self, event: Any) -> None:
        if event.type == sched.Event.CELL:
            self._epoch = event.cell.snapshot.epoch or self._epoch
            self.replica.apply(event.cell)
            self.send(sched.Calls(calls=[sched.Call(type=sched.Call.ACKNOWLEDGE_CELL)]))
            self.on_rows(event.cell)
            if self.replica.ready:
                self.ready.set()
        elif event.type == sched.Event.COMMIT_RESULT and self._result is not None:
            result = event.commit_result
            self.replica.apply_rows(result.rows)
            self.on_rows(result.rows)
            if result.reason:
                self.world.report_error(f"a commit was refused: {result.message}")
            self.world.launched += result.launched
            self.conflicts += len(result.rejections)
            self._result.set_result(result)
        else:
            super().on_other(event)

    def on_rows(self, update: cell.Update) -> None:
        """Handle agents whose free resources have changed."""

    def view(self) -> CellView:
        view = self.replica.view()
        assert view is not None
        return view

    async def commit(self, agent_ids: Sequence[str]) -> cell.CommitResult:
        """Claim one task on each listed agent and wait for the result."""
        calls = sched.Calls()
        commit = self.add_call(calls, sched.Call.COMMIT).commit
        commit.transaction_id, commit.epoch = f"commit-{next(self.world.task_ids)}", self._epoch
        for agent_id in agent_ids:
            task = commit.claims.add(task=self.task_template).task
            task.task_id.value = f"task-{next(self.world.task_ids)}"
            task.agent_id.value, task.command.value = agent_id, self.next_command()
        self._result = asyncio.get_running_loop().create_future()
        self.send(calls)
        return await self._result


class Filler(SharedFramework):
    """A framework that refills every free slot on its share of the agents, as offers would."""

    def __init__(self, world: World, number: int, load: Load) -> None:
        super().__init__(world, f"role-{number}", load)
        self._number, self._of = number, load.frameworks
        self._free: dict[str, int] = {}
        self._changed = asyncio.Event()

    def on_rows(self, update: cell.Update) -> None:
        cpus = next((column.milli for column in update.free.columns if column.name == "cpus"), None)
        for row, agent_id in enumerate(update.agent_ids):
            if cpus and cpus[row] and zlib.crc32(agent_id.encode()) % self._of == self._number:
                self._free[agent_id] = cpus[row] // _MILLI
                self._changed.set()
            else:
                self._free.pop(agent_id, None)

    async def run(self) -> None:
        """Commit until cancelled."""
        while True:
            await self._changed.wait()
            self._changed.clear()
            claims = [agent_id for agent_id, slots in self._free.items() for _ in range(slots)]
            if claims:
                await self.commit(claims[:1000])
            if self._free:
                self._changed.set()


class Thinker(SharedFramework):
    """A scheduler that copies the cell, thinks, and then commits a random first fit."""

    async def schedule(self, tasks: int, t_job_s: float = 0, t_task_s: float = 0) -> None:
        """Place a job, repeating the whole cycle for tasks in conflict."""
        while tasks:
            view = self.view()
            await asyncio.sleep(t_job_s + t_task_s * tasks)
            room = [agent.id for agent in view if "cpus" in agent.free.scalars]
            if room:
                tasks -= (await self.commit(random.sample(room, min(tasks, len(room))))).launched

    async def run_batch(self, load: Load, seed: int) -> list[float]:
        """Schedule a Poisson stream of jobs and return their times from submission to launch."""
        arrivals = random.Random(seed)
        submit_s, waits = time.monotonic(), []
        for _ in range(load.jobs):
            submit_s += arrivals.expovariate(load.jobs_per_s)
            await asyncio.sleep(submit_s - time.monotonic())
            await self.schedule(load.job_tasks, load.t_job_s, load.t_task_s)
            waits.append(time.monotonic() - submit_s)
        return waits

    async def run_slowly(self, load: Load) -> None:
        """Schedule one job after another until cancelled."""
        while True:
            await self.schedule(load.job_tasks, load.slow_s)
