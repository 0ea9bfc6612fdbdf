"""The executor's transport to its agent: its selection, and HTTP-specific behaviour."""

from __future__ import annotations

import dataclasses
import queue
from collections.abc import Iterator
from pathlib import Path

import pytest
from aiohttp import web

from mesos_py.builders.tasks import task_status
from mesos_py.errors import MesosPyError, Refused
from mesos_py.executor import Executor, ExecutorDriver, ExecutorEnvironment, transports
from mesos_py.http import exchange
from mesos_py.model.task_states import TASK_FINISHED, TASK_RUNNING
from mesos_py.testing.builders import make_executor, make_task
from mesos_py.v1.executor_pb2 import Call
from tests.kit.http.fake_agent import HttpFakeAgent

TIMEOUT_S = 60


def environment(endpoint: str, token: str = "") -> ExecutorEnvironment:
    return ExecutorEnvironment(endpoint, "f", "e", token=token)


@pytest.mark.parametrize(
    ("endpoint", "kind"),
    [
        ("unix:/run/a.sock", transports.RpcLine),
        ("10.0.0.1:5052", transports.RpcLine),
        ("http://10.0.0.1:5051", transports.HttpLine),
    ],
)
async def test_executor_endpoint_scheme_selects_the_rpc_or_http_transport(endpoint, kind):
    line = transports.dial(environment(endpoint))
    assert type(line) is kind
    await line.close()


def test_executor_environment_repr_hides_the_token():
    assert "hunter2" not in repr(environment("http://10.0.0.1:5051", "hunter2"))


# ---- With an agent -----------------------------------------------------------------------


class Working(Executor):
    """Executor that reports each task as running and records its connection callbacks."""

    def __init__(self) -> None:
        self.notes: queue.Queue[str] = queue.Queue()

    def registered(self, *_):
        self.notes.put("registered")

    def reregistered(self, *_):
        self.notes.put("reregistered")

    def disconnected(self, *_):
        self.notes.put("disconnected")

    def launch_task(self, driver, task):
        driver.send_status(task_status(task, TASK_RUNNING))

    def next(self) -> str:
        return self.notes.get(timeout=TIMEOUT_S)


@pytest.fixture
def agent(tmp_path: Path) -> Iterator[HttpFakeAgent]:
    with HttpFakeAgent(tmp_path, checkpoint=True, recovery_timeout_s=600) as fake:
        yield fake


@pytest.fixture
def working(agent: HttpFakeAgent) -> Iterator[tuple[Working, ExecutorDriver]]:
    executor = Working()
    configured = dataclasses.replace(agent.environment, token="hunter2")
    driver = ExecutorDriver(executor, configured)
    driver.start()
    assert executor.next() == "registered"
    yield executor, driver
    driver.abort()
    try:
        assert driver.join(TIMEOUT_S)
    except MesosPyError:
        pass  # the test has checked it


def task(task_id: str):
    return make_task(task_id, "agent-1", executor=make_executor())


def test_executor_bearer_token_is_sent_with_each_call(agent, working):
    agent.launch(task("t1"))
    agent.wait_for_status("t1", TASK_RUNNING)
    assert [head["Authorization"] for head in agent.heads] == ["Bearer hunter2"] * 2


def test_slow_agent_response_does_not_disconnect_the_executor(agent, working, monkeypatch):
    monkeypatch.setattr(exchange, "CALL_S", 1e-6)
    executor, _ = working
    for task_id in ("t1", "t2"):
        agent.launch(task(task_id))
        agent.wait_for_status(task_id, TASK_RUNNING)
    assert executor.notes.empty()


@pytest.mark.parametrize("status", [403, 404, 408, 429, 500, 503])
@pytest.mark.long
def test_temporarily_rejected_update_is_resent_after_resubscribing(agent, working, status):
    """Include 403, which means that the agent has restarted and the executor is no longer
    subscribed.
    """
    executor, _ = working
    agent.answers.append(web.Response(status=status))
    agent.launch(task("t1"))
    assert executor.next() == "disconnected"
    assert executor.next() == "reregistered"
    _, again = agent.wait_for(Call.SUBSCRIBE, 2)
    [update] = again.subscribe.unacknowledged_updates
    assert update.status.state == TASK_RUNNING
    [known] = again.subscribe.unacknowledged_tasks
    assert known.task_id.value == "t1"


def test_executor_updates_arrive_in_the_order_they_were_sent(agent, working):
    _, driver = working
    agent.launch(task("t1"))
    agent.wait_for_status("t1", TASK_RUNNING)
    for number in range(50):
        driver.send_status(task_status("t1", TASK_RUNNING, message=str(number)))
    driver.send_status(task_status("t1", TASK_FINISHED))
    agent.wait_for_status("t1", TASK_FINISHED)
    reported = [status.message for status in agent.statuses("t1")]
    assert reported == ["", *map(str, range(50)), ""]


@pytest.mark.long
def test_refused_update_stops_the_driver_with_the_agents_message(agent, working):
    _, driver = working
    agent.answers.append(web.Response(status=400, text="no such thing"))
    agent.launch(task("t1"))
    with pytest.raises(Refused, match="400: no such thing"):
        driver.join(TIMEOUT_S)


def test_refused_subscription_stops_the_driver_with_the_agents_message(agent, working):
    executor, driver = working
    agent.refusal = Refused("Executor cannot be found")
    agent.cut()
    assert executor.next() == "disconnected"
    with pytest.raises(Refused, match="400: Executor cannot be found"):
        driver.join(TIMEOUT_S)
