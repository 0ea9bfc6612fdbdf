"""A master's real HTTP server over a core that holds one of each kind of object."""

import json

import pytest

from mesos_py.policy import RolePolicy
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.scheduler_pb2 import Call
from tests.kit.master import reserving
from tests.kit.master.http_app import JSON, http_master

ROLE = "secret-role"
CONSOLE = {"X-Requested-With": "mesos-py-console"}


class Scene:
    """Every framework runs as `nobody`. The names of the objects are unique words."""

    def __init__(self, master):
        self.master, self.world, self.guard = master, master.world, master.server.guard
        self.cluster, self.operator = master.world.cluster, master.operator
        world = self.world
        self.agent = world.agent("north", f"cpus:8;mem:4096;cpus({ROLE}):2")
        policy = RolePolicy(weight=2, guarantee={"mem": 77_000})
        world.core.set_policy(ROLE, policy, world.clock.now())
        ended = world.framework("ended-framework")
        ended.start("ended-task")
        self._finish(ended, "ended-task")
        ended.call(type=Call.TEARDOWN)
        live = self.framework = world.framework("live-framework", role=ROLE, failover_timeout=1e6)
        tasks = [world.task("live-task", text=f"cpus({ROLE}):1;mem:32"), world.task("done-task")]
        live.launch(live.offers()[0], *tasks, world.custom_task("custom-task", "live-executor"))
        self.agent.report("live-task", pb.TASK_RUNNING, live)
        self._finish(live, "done-task")
        self.offer = live.offers()[-1]

    def _finish(self, framework, task_id):
        uuid = self.agent.report(task_id, pb.TASK_FINISHED, framework)
        framework.acknowledge(self.agent, task_id, uuid)

    def reserve(self):
        """Start a reservation with the ID `live-operation`."""
        operation = reserving.reserve(reserving.amount(reserving.by(ROLE), mem=1), "live-operation")
        self.framework.accept([self.offer], [operation])

    def ids(self, task_id):
        return {"framework_id": {"value": self.framework.id}, "task_id": {"value": task_id}}

    async def get(self, path):
        """Return the status and the text of the reply."""
        head, body = await self.master.ask(path, headers=CONSOLE)
        return head.status, body.decode()

    async def post(self, path, content):
        head, body = await self.master.ask(path, json.dumps(content).encode(), JSON | CONSOLE)
        return head.status, body.decode()

    async def call(self, kind, **payload):
        fields = {kind.lower(): payload} if payload else {}
        return await self.post("/api/v1", {"type": kind, **fields})


@pytest.fixture
async def scene():
    async with http_master() as master:
        yield Scene(master)
