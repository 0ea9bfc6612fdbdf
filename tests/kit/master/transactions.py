"""A shared-state scheduler for tests of the master's core."""

import itertools

from master.core.state.cluster import Options
from master.core.state.transactions import TransactionLimits
from mesos_py.cell.view import Replica
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.cell_pb2 import Claim, Commit, Rejection, Watch
from mesos_py.v1.scheduler_pb2 import Call, Event
from tests.kit.master.core import FakeFramework, World

# Slightly more than the default interval between cell updates.
INTERVAL_S = 1.2 * TransactionLimits().update_interval_s


def limited(**limits):
    """Return a world with the given transaction limits."""
    return World(Options(transactions=TransactionLimits(**limits)))


def reasons(result):
    """Return the names of a result's rejection reasons by task ID."""
    return {each.task_id: Rejection.Reason.Name(each.reason) for each in result.rejections}


class SharedFramework(FakeFramework):
    """A framework that suppresses offers, watches the cell and commits transactions."""

    def __init__(self, world, name="shared", **info):
        super().__init__(world, pb.FrameworkInfo(name=name, user="nobody", **info))
        self._numbers = itertools.count()
        self.results = []
        self.events = []
        self.connect()

    def connect(self):
        self.subscribe(suppressed_roles=list(self.info.roles) or [self.info.role or "*"])
        if self.world.cluster.owners.is_pending(self.id):
            self.world.stored()
        self.replica = Replica()
        self.unacknowledged = 0
        self.call(type=Call.WATCH_CELL, watch_cell=Watch(tasks=True))

    def receive(self, acknowledge=True):
        """Process the events that have arrived, and return the cell updates among them."""
        updates = []
        for event in self.take():
            if event.type == Event.CELL:
                self.replica.apply(event.cell)
                self.unacknowledged += 1
                updates.append(event.cell)
            elif event.type == Event.COMMIT_RESULT:
                self.replica.apply_rows(event.commit_result.rows)
                self.results.append(event.commit_result)
            else:
                self.events.append(event)
        assert self.unacknowledged <= 2
        while acknowledge and self.unacknowledged:
            self.unacknowledged -= 1
            self.call(type=Call.ACKNOWLEDGE_CELL)
        return updates

    def view(self):
        """Catch up with the cell and return it."""
        self.receive()
        while True:
            self.world.advance(INTERVAL_S)
            if not self.receive():
                return self.replica.view()

    def claim(self, task_id, agent, text="cpus:1;mem:32", version=None):
        agent_id = agent if isinstance(agent, str) else agent.id
        return Claim(task=self.world.task(task_id, agent_id, text), agent_version=version)

    def message(self, *claims, **fields):
        fields.setdefault("transaction_id", f"t{next(self._numbers)}")
        fields.setdefault("epoch", self.world.cluster.transactions.epoch)
        return Commit(claims=claims, **fields)

    def send(self, message):
        """Send a commit and return its first result."""
        self.receive(acknowledge=False)
        self.call(type=Call.COMMIT, commit=message)
        self.receive(acknowledge=False)
        return next(r for r in reversed(self.results) if r.transaction_id == message.transaction_id)

    def commit(self, *claims, **fields):
        return self.send(self.message(*claims, **fields))

    @property
    def latest(self):
        """The most recent result, after running what is due now."""
        self.world.advance(0)
        self.receive()
        return self.results[-1]


def snapshot(world):
    """Return everything that a rejected transaction must leave unchanged."""
    c = world.cluster
    return (
        {
            a: (c.ledger.version(a), c.ledger.allocations(a), c.ledger.free(a))
            for a in c.agents
            if c.ledger.has(a)
        },
        sorted(c.offers),
        sorted(c.revocations.by_name),
        {
            name: (sorted(f.tasks), sorted(f.executors), len(f.completed_tasks))
            for name, f in c.frameworks.items()
        },
        dict(c.allocator.shares(c.ledger)),
    )
