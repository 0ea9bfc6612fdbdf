"""The executor API during agent recovery, and with executors that read too slowly."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from agent.api.executor_streams import INTERNAL, ExecutorStreams
from agent.api.http.flags import HttpFlags
from agent.api.http.sandboxes import SandboxFiles
from agent.api.http.server import AgentHttp
from agent.core.state.effects import ExecutorKey
from agent.core.tasks.executors import SubscriptionStatus
from agent.sandboxes.logfile import RotationState
from agent.sandboxes.removals import Removals
from mesos_py.telemetry.metrics import Metrics
from mesos_py.v1 import executor_pb2
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import FRAMEWORK
from tests.kit.http.executor import PATH, HttpExecutor

Event = executor_pb2.Event
KEY = (FRAMEWORK, "ex")


class Agent:
    """A fake agent shell for the executor streams that accepts or rejects every call."""

    def __init__(self) -> None:
        self.refusal: str | None = None
        self.standing = SubscriptionStatus.SUBSCRIBED
        self.updates: list[pb.TaskStatus] = []
        self.disconnected = asyncio.Event()
        self.streams = ExecutorStreams(self)

    def executor_status(self, key: ExecutorKey) -> SubscriptionStatus:
        return self.standing

    def executor_subscribed(
        self, key: ExecutorKey, call: executor_pb2.Call.Subscribe
    ) -> str | None:
        if self.refusal is None:
            self.streams.send(key, Event(type=Event.SUBSCRIBED))
        return self.refusal

    def executor_update(self, key: ExecutorKey, status: pb.TaskStatus) -> str | None:
        self.updates.append(status)
        return self.refusal

    def executor_message(self, key: ExecutorKey, data: bytes) -> None: ...

    def executor_disconnected(self, key: ExecutorKey) -> None:
        self.disconnected.set()

    def flush_executor_events(self) -> None: ...


def nothing_cut(run: str, name: str, directory: int) -> RotationState:
    raise AssertionError("nobody follows")


@pytest.fixture
async def http(tmp_path: Path) -> AsyncIterator[AgentHttp]:
    (tmp_path / "sandboxes").mkdir()
    removals = Removals(tmp_path / "sandboxes" / "removed")
    files = SandboxFiles(
        str(tmp_path), lambda: "A1", lambda _: False, removals, nothing_cut, Metrics()
    )
    made = AgentHttp(tmp_path, files, HttpFlags(http_max_body_bytes=2048))
    await made.serve("127.0.0.1", 0)
    yield made
    await made.close()


@pytest.fixture
async def executor(http: AgentHttp) -> AsyncIterator[HttpExecutor]:
    async with HttpExecutor(http.port) as made:
        yield made


async def test_executor_api_returns_503_for_any_request_during_recovery(http, executor):
    for request in ({"body": b"", "method": "GET"}, {"body": b"{"}, {"body": executor.ids}):
        reply = await executor.ask(**request)
        assert (reply.status, reply.body) == (503, b"Agent has not finished recovery\n")
    http.executors.open(Agent().streams)
    assert (await executor.ask(b"", method="GET")).status == 405
    http.executors.close()
    assert (await executor.call("HEARTBEAT")).status == 503


@pytest.mark.long
async def test_slow_reading_executor_is_disconnected_and_others_are_unaffected(http, executor):
    agent = Agent()
    http.executors.open(agent.streams)
    await executor.subscribe()
    await executor.event("SUBSCRIBED")
    async with HttpExecutor(http.port, "other") as other:
        await other.subscribe()
        await other.event("SUBSCRIBED")
        message = Event(type=Event.MESSAGE, message=Event.Message(data=b"x" * 1_000_000))
        # More than the executor's socket and queue can buffer.
        for _ in range(100):
            agent.streams.send(KEY, message)
            await asyncio.sleep(0)
        async with asyncio.timeout(90):
            await agent.disconnected.wait()
        agent.streams.send((FRAMEWORK, "other"), Event(type=Event.SHUTDOWN))
        await other.event("SHUTDOWN")


async def test_executor_api_returns_503_for_an_internal_error_and_400_for_an_invalid_call(
    http, executor
):
    agent = Agent()
    http.executors.open(agent.streams)
    agent.refusal = INTERNAL
    assert (await executor.update("a", "TASK_RUNNING")).status == 503
    agent.refusal = "an executor may not report it"
    reply = await executor.update("a", "TASK_RUNNING")
    assert (reply.status, reply.body) == (400, b"an executor may not report it\n")
    subscribe = await executor.call("SUBSCRIBE", subscribe={})
    assert (subscribe.status, subscribe.body) == (400, b"an executor may not report it\n")


async def test_executor_api_body_over_the_size_limit_returns_413(http, executor):
    agent = Agent()
    http.executors.open(agent.streams)
    assert (await executor.call("HEARTBEAT", more="x" * 4096)).status == 413
    assert (await executor.call("HEARTBEAT", more="x")).status == 202


async def test_executor_api_metrics_count_all_and_rejected_http_requests(http, executor):
    metrics = Metrics()
    http.count(metrics)
    http.executors.open(Agent().streams)
    assert (await executor.call("HEARTBEAT")).status == 202
    assert (await executor.call("NONE")).status == 400
    assert (await executor.ask(b"", path="/none")).status == 404
    numbers = metrics.snapshot()
    assert (numbers["http_requests"], numbers["http_requests_refused"]) == (3, 2)
    assert (numbers["http_requests_failed"], numbers["http_crowded_out"]) == (0, 0)


async def test_unknown_executor_api_paths_return_404_and_wrong_methods_405(http, executor):
    for path, method, status in (
        ("/", "GET", 404),
        ("/executor", "POST", 404),
        ("/metrics", "GET", 200),
        ("/metrics", "POST", 405),
        ("/slave(1)/metrics", "GET", 200),
        ("/files/F/E/latest/x", "DELETE", 405),
        ("/files/F/E/latest/x", "GET", 404),
        (PATH, "GET", 503),
    ):
        reply = await executor.ask(b"", path=path, method=method)
        assert (path, method, reply.status) == (path, method, status)
