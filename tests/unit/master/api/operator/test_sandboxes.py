"""Relaying a task's files from its agent."""

import grpc
import pytest

from master.api.operator.log_proxy import LogRelay
from master.api.operator.master_info import TermInfo
from master.api.operator.service import OperatorService
from mesos_py.errors import Unavailable
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.operator_service import Aborted, context


async def chunks(scene, task, framework_id=""):
    request = agent_pb2.ReadLogRequest(
        framework_id=pb.FrameworkID(value=framework_id), task_id=pb.TaskID(value=task)
    )
    return [chunk async for chunk in scene.service.ReadLog(request, context())]


class Relay(LogRelay):
    """A fake log relay to the agent."""

    def __init__(self, found):
        self.found = found

    async def read(self, cluster, task, request):
        if isinstance(self.found, Exception):
            raise self.found
        for data in self.found:
            yield agent_pb2.LogChunk(data=data)


async def test_read_log_relays_chunks_from_the_tasks_agent(scene):
    scene.world.agent()
    framework = scene.world.framework()
    framework.start("t1")
    scene.service = OperatorService(
        scene.shell, Relay([b"a", b"b"]), scene.usage, {}, TermInfo(0, 0, 1)
    )
    assert [chunk.data for chunk in await chunks(scene, "t1")] == [b"a", b"b"]


async def test_read_log_fails_for_an_unknown_task_or_an_unavailable_agent(scene):
    with pytest.raises(Aborted) as caught:
        await chunks(scene, "nonsense")
    assert caught.value.code == grpc.StatusCode.NOT_FOUND
    scene.world.agent()
    framework = scene.world.framework()
    framework.start("t1")
    scene.service = OperatorService(
        scene.shell, Relay(Unavailable("agent is away")), scene.usage, {}, TermInfo(0, 0, 1)
    )
    with pytest.raises(Aborted) as caught:
        await chunks(scene, "t1")
    assert caught.value.code == grpc.StatusCode.UNAVAILABLE
