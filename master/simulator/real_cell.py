"""A cell whose claims, conflicts and offers are decided by the real master core."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Final

from master.simulator.cell import SimulatedCell
from master.simulator.cluster import VirtualCluster, VirtualFramework
from master.simulator.events import EventLoop
from master.simulator.experiment import TASK_CPUS, TASK_MEM_MB, Experiment
from master.simulator.placement import Slots
from master.simulator.schedulers import Launch
from mesos_py.allocation import AllocatorOptions
from mesos_py.cell.transaction import CONFLICTS, Transaction
from mesos_py.resources import Resources
from mesos_py.v1.types_pb2 import TaskInfo

_TASK: Final = Resources.of(cpus=TASK_CPUS, mem=TASK_MEM_MB)


def _times(count: int) -> Resources:
    return Resources({name: count * milli for name, milli in _TASK.scalars.items()})


def _slots_in(resources: Resources) -> int:
    return resources.scalars.get("cpus", 0) // _TASK.scalars["cpus"]


class RealCell(SimulatedCell):
    """A virtual cluster with one agent per machine and one framework per scheduler."""

    def __init__(self, loop: EventLoop, experiment: Experiment, initial: Slots) -> None:
        super().__init__(loop, experiment, initial)
        options = AllocatorOptions(seed=experiment.seed)
        self._cluster = VirtualCluster(loop, experiment.allocator, options)
        self._watch = experiment.arch != "offers"
        self._frameworks: dict[str, VirtualFramework] = {}
        slots = experiment.scaled_cell().slots
        self._agent_ids = [self._cluster.add_agent(_times(slots)) for _ in initial.free]
        self._machines = {agent_id: number for number, agent_id in enumerate(self._agent_ids)}
        self._prefill([slots - free for free in initial.free])

    def _prefill(self, used: Sequence[int]) -> None:
        framework = VirtualFramework(self._cluster, "prefill")
        framework.set_needs_offers(True)
        self._cluster.settle()
        framework.set_needs_offers(False)
        for offer in list(framework.offers.values()):
            count = used[self._machines[offer.agent_id.value]]
            framework.answer(offer, [framework.new_task(_times(count), math.inf)] if count else [])

    def _framework(self, scheduler: str) -> VirtualFramework:
        framework = self._frameworks.get(scheduler)
        if framework is None:
            framework = VirtualFramework(self._cluster, scheduler, watch=self._watch)
            framework.on_finished = lambda _: self._ended(scheduler, 1)
            self._frameworks[scheduler] = framework
        return framework

    def sync(self, scheduler: str) -> Slots:
        framework = self._framework(scheduler)
        self._cluster.settle()
        view = framework.view()
        free = bytearray(_slots_in(view.agents[agent_id].free) for agent_id in self._agent_ids)
        return Slots(free, sum(free), view)

    def commit(
        self, scheduler: str, seen: Slots, launch: Launch, *, gang: bool, versions: bool
    ) -> tuple[int, int]:
        job, machines = launch
        framework = self._frameworks[scheduler]
        transaction = Transaction(
            seen.source, gang=gang, check="version" if versions else "resources"
        )
        for machine in machines:
            agent = transaction.view.agents[self._agent_ids[machine]]
            transaction.launch(framework.new_task(_TASK, job.duration_s), agent)
        result = framework.commit(transaction.message)
        self._launched(scheduler, result.launched, job.duration_s)
        return result.launched, sum(each.reason in CONFLICTS for each in result.rejections)

    def _lock(self, schedulers: Sequence[str]) -> dict[str, Slots]:
        """Let the real allocator divide the free agents among the schedulers."""
        frameworks = {name: self._framework(name) for name in schedulers}
        for framework in frameworks.values():
            framework.set_needs_offers(True)
        self._cluster.settle()
        found = {}
        for name, framework in frameworks.items():
            framework.set_needs_offers(False)
            free = bytearray(len(self._agent_ids))
            for offer in framework.offers.values():
                resources = Resources.from_proto("offer", offer.resources)
                free[self._machines[offer.agent_id.value]] += _slots_in(resources)
            if framework.offers:
                found[name] = Slots(free, sum(free))
            else:
                self._schedule_round()
        return found

    def _unlock(self, scheduler: str, offer: Slots, launches: Sequence[Launch]) -> None:
        framework = self._frameworks[scheduler]
        tasks: dict[str, list[TaskInfo]] = {}
        for job, machines in launches:
            self._launched(scheduler, len(machines), job.duration_s)
            for machine in machines:
                task = framework.new_task(_TASK, job.duration_s)
                tasks.setdefault(self._agent_ids[machine], []).append(task)
        for each in list(framework.offers.values()):
            framework.answer(each, tasks.pop(each.agent_id.value, []))
