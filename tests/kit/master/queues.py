"""Frameworks that work through a queue of equal tasks, on the real master core in virtual time."""

from __future__ import annotations

import math
from typing import Any

from master.core import explain
from master.simulator.cluster import VirtualCluster, VirtualFramework
from master.simulator.events import EventLoop
from mesos_py.allocation import AllocatorOptions
from mesos_py.model.task_units import UnitLabels
from mesos_py.resources import Resources
from mesos_py.scheduler.needs import Need
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.scheduler_pb2 import Call


class Scene:
    """A cluster of one agent."""

    def __init__(self, cpus: int = 4, **options: Any) -> None:
        self.loop = EventLoop()
        self.cluster = VirtualCluster(self.loop, "drf", AllocatorOptions(**options))
        self.cluster.add_agent(Resources.of(cpus=cpus))

    def run_until(self, end_s: float) -> None:
        self.loop.at(end_s, lambda _: None, None)
        self.loop.run(end_s)


class Queue(VirtualFramework):
    """A framework that starts its tasks on offers, and starts a killed task or gang again.

    Attributes:
        starts: When each task was launched.
        offered_limits: The time limit of the offer for each task, or 0.
        kills: When each task was killed.
    """

    def __init__(
        self,
        scene: Scene,
        role: str,
        count: int,
        run_s: float = math.inf,
        *,
        cpus: int = 1,
        limit_s: float | None = None,
        gang: bool = False,
        user: str = "nobody",
    ) -> None:
        self._user = user
        super().__init__(scene.cluster, role)
        self._loop, self._size, self._waiting = scene.loop, Resources.of(cpus=cpus), count
        self._run_s, self._limit_s, self._gang = run_s, limit_s, gang
        self.running: dict[str, pb.TaskInfo] = {}
        self.starts: list[float] = []
        self.offered_limits: list[float] = []
        self.kills: list[float] = []
        self.on_offers = lambda: self._loop.after(0, self._answer, None)
        self.on_finished, self.on_killed = self._finished, self._killed
        self._declare()
        self.set_needs_offers(True)

    def explained(self) -> str:
        c = self._cluster.core.cluster
        framework = c.frameworks[c.framework_of_link[self._link]]
        return "\n".join(explain.findings(c, framework, self._cluster.now()))

    def _send(self, call: Call) -> None:
        if call.type == Call.SUBSCRIBE:
            call.subscribe.framework_info.user = self._user
        super()._send(call)

    def _declare(self) -> None:
        count = self._waiting + len(self.running)
        need = Need("work", self._size, count, gang=self._gang, max_task_s=self._limit_s)
        self.declare([need] if count else [])

    def _finished(self, task_id: str) -> None:
        del self.running[task_id]
        self._declare()

    def _killed(self, task_id: str) -> None:
        del self.running[task_id]
        self._waiting += 1
        self.kills.append(self._loop.now_s)
        if self._gang and self.running:
            self.kill(next(iter(self.running.values())))
        self.set_needs_offers(True)

    def _answer(self, _: None) -> None:
        for offer in list(self.offers.values()):
            cpus = Resources.from_proto("offer", offer.resources).scalar("cpus")
            count = min(self._waiting, int(cpus // self._size.scalar("cpus")))
            is_partial = self._gang and (count < self._waiting or self.running)
            tasks = [self._new_task() for _ in range(0 if is_partial else count)]
            self._waiting -= len(tasks)
            self.starts += [self._loop.now_s] * len(tasks)
            self.offered_limits += [offer.max_task_duration.nanoseconds / 1e9] * len(tasks)
            self.answer(offer, tasks)

    def _new_task(self) -> pb.TaskInfo:
        task = self.new_task(self._size, self._run_s, self._limit_s or math.inf)
        UnitLabels("work", "gang" if self._gang else "").add_to(task)
        self.running[task.task_id.value] = task
        return task
