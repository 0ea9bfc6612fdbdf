"""A scene for tests of agent draining."""

from __future__ import annotations

from master.core.state.cluster import Options
from mesos_py.v1 import registry_pb2 as reg
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import World
from tests.kit.master.operators import Operator


class Scene:
    """An agent with a running task t1, on a master with a durable registry."""

    def __init__(self):
        self.world = World(Options(durable=True))
        self.operator = Operator(self.world)
        self.agent = self.world.agent("web1")
        self.framework = self.world.framework(failover_timeout=1e6)
        self.framework.start("t1")
        self.agent.report("t1", pb.TASK_RUNNING, self.framework)
        self.agent.take()
        self.framework.take()

    @property
    def row(self):
        return self.world.cluster.agents[self.agent.id]

    def record(self):
        """Return the agent's stored registry record."""
        return reg.Agent.FromString(self.world.records[f"agent/{self.agent.id}"])

    def drain(self, **how):
        done = self.operator.drain(self.agent, **how)
        self.world.stored()
        assert len(done) == 1

    def cut_off(self):
        """Disconnect the agent until it is marked unreachable."""
        self.agent.disconnect()
        self.world.advance(75)
        self.world.stored()

    def reregister(self, **what):
        """Re-register the agent, confirm the registry write, and return the events received."""
        events = self.agent.register(**what)
        self.world.stored()
        return events + self.agent.take_registration()

    def end(self, task_id="t1", acknowledge=True):
        uuid = self.agent.report(task_id, pb.TASK_KILLED, self.framework)
        if acknowledge:
            self.framework.acknowledge(self.agent, task_id, uuid)
        self.world.advance(0)
        self.world.stored()

    def run_timers(self):
        """Run due timers and confirm the registry writes."""
        self.world.advance(0)
        self.world.stored()

    def drained(self):
        return self.row.drain.state == pb.DRAINED

    def running(self):
        task = self.agent.task("t1", self.framework, pb.TASK_RUNNING)
        return {"tasks": [task], "frameworks": [self.framework.info]}
