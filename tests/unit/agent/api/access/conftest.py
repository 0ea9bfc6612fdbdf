"""An agent's real APIs over an isolated core, with tasks of the Unix user `ann`."""

import contextlib
import json
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from agent.api.access.executors import ExecutorAuth
from agent.api.access.logins import Logins
from agent.api.http.flags import HttpFlags
from agent.api.http.sandboxes import SandboxFiles
from agent.api.http.server import AgentHttp
from agent.api.metrics import RecoveryStats, StartupInfo, serve_operator_api
from agent.executor_key import ExecutorSigner
from agent.sandboxes.logfile import RotationState
from agent.sandboxes.removals import Removals
from mesos_py.resources import Resources
from mesos_py.security.guard import Guard
from mesos_py.telemetry.metrics import Metrics
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import AgentWorld, command, executor_info, for_executor, framework_info
from tests.kit.agent.nested import Host, nested_containers
from tests.kit.http.raw_http import connected

MASTER_TOKEN = "master-token"


class Agent:
    """Runs the command task `live-task` and the custom executor `live-executor`.

    A second framework has completed. The sandbox of `live-task` has the file `stdout`.
    """

    def __init__(self, work_dir):
        self.work_dir, self.guard, self.host = work_dir, Guard(), Host()
        world = self.world = AgentWorld()
        self.state = world.core.state
        self.state.settings = replace(self.state.settings, work_dir=str(work_dir))
        self.state.info.resources.extend(Resources.parse_reserved("disk(secret-role):9").to_proto())
        self.state.total = Resources.parse_reserved("cpus:8;mem:1024;disk(secret-role):9")
        self._launch()
        self.root, self.executor_root = map(world.container, ("live-task", "live-executor"))
        self.sandbox = work_dir.joinpath(*self.state.containers[self.root].sandbox)
        self.sandbox.mkdir(parents=True)
        (self.sandbox / "stdout").write_text("secret-output")
        (self.sandbox.parent / "latest").symlink_to(self.root)
        (work_dir / "sandboxes").mkdir()
        self.removals = Removals(work_dir / "sandboxes" / "removed")
        signer = ExecutorSigner(b"key")
        self.executor_token = signer.token("F1", "live-executor", self.executor_root)
        executors = ExecutorAuth(self.guard, signer)
        executors.open(self.state)
        self.logins = Logins(self.guard, executors, MASTER_TOKEN)
        # The user need not exist, because the launcher starts no process.
        self.host.users = Mock(**{"find.return_value": self.host.users.find("")})
        self.nested = nested_containers(world, self.host)
        self.images = None

    def _launch(self):
        world = self.world
        world.framework = framework_info(user="ann")
        world.framework.id.value, world.framework.name = "F0", "ended-framework"
        world.run(command("ended-task"))
        world.started("ended-task")
        world.ended("ended-task")
        world.acknowledge_all("ended-task")
        world.shut_down_framework()
        world.framework = framework_info(user="ann")
        world.framework.name = "live-framework"
        world.run(command("live-task"), for_executor("queued-task", executor_info("live-executor")))
        world.started("live-task")
        world.started("live-executor")

    async def serve(self, stack):
        sandboxes = SandboxFiles(
            str(self.work_dir),
            lambda: "A1",
            lambda _: True,
            self.removals,
            lambda *_: RotationState(),
            Metrics(),
        )
        sandboxes.user_of = self.world.core.user_of
        self.http = AgentHttp(self.work_dir, sandboxes, HttpFlags(), self.logins)
        await self.http.serve("127.0.0.1", 0)
        stack.push_async_callback(self.http.close)
        stack.callback(self.host.close)
        startup = StartupInfo({"secret-flag": "1"}, self.world.clock.now(), RecoveryStats(), 0)
        serve_operator_api(
            *(stack, Mock(), self.world.core, _usage, Metrics(), self.http, startup),
            nested=self.nested,
            images=Mock(prune=self._prune),
        )

    async def _prune(self, excluded):
        self.images = "pruned"

    async def get(self, path, **headers):
        """Return the status and the text of the reply."""
        return await self.ask("GET", path, headers)

    async def call(self, kind, **fields):
        body = json.dumps({"type": kind, **fields}).encode()
        return await self.ask("POST", "/api/v1", {"Content-Type": "application/json"}, body)

    async def ask(self, method, path, headers, body=None):
        async with connected(self.http.port) as connection:
            head, content = await connection.ask(method, path, headers, body)
        return head.status, content.decode()

    def context(self, login="", *metadata):
        """Return the context of a gRPC call from the "master", an "executor" or anyone else."""
        token = {"master": MASTER_TOKEN, "executor": self.executor_token}.get(login)
        pairs = [*metadata, *([("authorization", f"Bearer {token}")] if token else [])]
        return SimpleNamespace(invocation_metadata=lambda: pairs, peer=lambda: "ipv4:127.0.0.1:1")

    def container_id(self, *names, root=None):
        found = pb.ContainerID(value=root or self.root)
        for name in names:
            found = pb.ContainerID(value=name, parent=found)
        return found


async def _usage(_):
    return {"memory_rss_bytes": 1.0, "memory_cache_bytes": 2.0}


@pytest.fixture
async def agent(tmp_path, monkeypatch):
    async def abort(_, error):
        raise error

    # The gRPC handlers then raise the error that they would send.
    monkeypatch.setattr("mesos_py.transport.rpc.abort", abort)
    async with contextlib.AsyncExitStack() as stack:
        made = Agent(tmp_path)
        await made.serve(stack)
        yield made
