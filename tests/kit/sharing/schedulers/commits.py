"""A model of a shared-state scheduler."""

import itertools
import math
from collections import Counter

from mesos_py.cell.view import Replica
from mesos_py.v1.cell_pb2 import Claim, Commit, CommitResult, Rejection, Watch
from mesos_py.v1.scheduler_pb2 import Call, Event
from tests.kit.sharing import sizes
from tests.kit.sharing.schedulers.base import ModelScheduler, Room

RETRY_S = 2.0


class CommitScheduler(ModelScheduler):
    """A scheduler that claims free resources, and tries other agents after a rejection."""

    def __init__(self, cluster, framework):
        super().__init__(cluster, framework)
        self._transactions = itertools.count()
        # The work and the host of each task ID, by unfinished transaction.
        self._pending = {}
        # How many tasks of a work a host accepted in the last attempt.
        self._accepted = {}
        self._retrying = False

    def subscribed(self):
        for _, hosts in self._pending.values():
            self._forget(hosts)
        self._pending.clear()
        self._replica = Replica()
        self.send(Call.WATCH_CELL, watch_cell=Watch())

    def handle(self, event):
        if event.type == Event.CELL:
            self._replica.apply(event.cell)
            self.send(Call.ACKNOWLEDGE_CELL)
            if any(work.waiting for work in self.works):
                self.wake()
        elif event.type == Event.COMMIT_RESULT:
            self._replica.apply_rows(event.commit_result.rows)
            if event.commit_result.outcome != CommitResult.PENDING:
                self._finished(event.commit_result)

    def _finished(self, result):
        work, hosts = self._pending.pop(result.transaction_id)
        reasons = [result.reason, *(each.reason for each in result.rejections)]
        assert Rejection.INVALID not in reasons, result
        rejected = [each.task_id for each in result.rejections]
        self._forget(hosts if result.reason else rejected)
        blamed = [each for each in result.rejections if each.reason != Rejection.GANG]
        claimed = Counter(hosts.values())
        for host, count in Counter(hosts[each.task_id] for each in blamed).items():
            self._accepted[work, host] = claimed[host] - count if work.job.gang else 0
        if blamed:
            self.books.log(f"{work.name} is rejected: {blamed[0].message}")
        if blamed or not (rejected or result.reason):
            self.wake()
        if (rejected or result.reason) and not self._retrying:
            self._retrying = True
            self.cluster.after(RETRY_S, self._retry)

    def _forget(self, task_ids):
        for task_id in task_ids:
            if self.cluster.launching.pop(task_id, None) is not None:
                del self.tasks[task_id]

    def _retry(self):
        self._retrying = False
        self._accepted.clear()
        self.wake()

    def schedule(self):
        for work in self.works:
            if self.waiting(work) and (view := self._replica.view()) is not None:
                self._commit(work, view)

    def _commit(self, work, view):
        rooms = []
        for agent in view:
            if agent.roles and not agent.inactive:
                max_tasks = self._accepted.get((work, agent.hostname), math.inf)
                rooms.append(Room(agent.hostname, agent.free, max_tasks=max_tasks))
                if not self.books.may_use_reserved(work, agent.hostname):
                    rooms[-1].reserved = sizes.NOTHING
        rooms.sort(key=lambda room: room.reserved == sizes.NOTHING)
        if placed := self.place(work, rooms):
            name = str(next(self._transactions))
            self._pending[name] = work, {task.task_id.value: room.host for room, task in placed}
            claims = [Claim(task=task) for _, task in placed]
            commit = Commit(
                transaction_id=name, epoch=view.epoch, claims=claims, gang=work.job.gang
            )
            self.send(Call.COMMIT, commit=commit)
