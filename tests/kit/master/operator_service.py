"""An OperatorService on a simulated cluster."""

from typing import Any

import pytest

from master.api.operator.agent_client import AgentChannels, UsageRelay
from master.api.operator.log_proxy import LogRelay
from master.api.operator.master_info import TermInfo
from master.api.operator.service import OperatorService
from master.api.runtime.shell import Shell
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import World

Call = op.Call


class Aborted(Exception):
    def __init__(self, code, details):
        super().__init__(f"{code.name}: {details}")
        self.code = code
        self.details = details


class Context:
    """A fake gRPC context that supports only `abort`."""

    async def abort(self, code, details="", trailing_metadata=()):
        raise Aborted(code, details)


def context() -> Any:
    return Context()


class Scene:
    def __init__(self):
        self.world = World()
        self.shell = Shell(self.world.core, self.world.clock)
        self.channels = AgentChannels()
        self.usage = UsageRelay(self.channels)
        self.service = OperatorService(
            self.shell, LogRelay(self.channels), self.usage, {"port": "5050"}, TermInfo(4.0, 5.0, 3)
        )

    async def ask(self, kind, **fields):
        return await self.service.Execute(Call(type=kind, **fields), context())

    async def refused(self, kind, **fields):
        with pytest.raises(Aborted) as caught:
            await self.ask(kind, **fields)
        return caught.value.code, caught.value.details


def named(framework=None, task=None):
    return {
        "framework_id": pb.FrameworkID(value=framework.id) if framework else None,
        "task_id": pb.TaskID(value=task) if task else None,
    }
