"""The task histories that each release's masters and agents wrote are still read in full."""

from functools import partial

import pytest
from google.protobuf.json_format import MessageToDict

from agent.checkpoint.history.store import AgentHistory
from master.history import queries
from master.history.store import SCHEMA
from mesos_py.base.history_file import HistoryFile
from mesos_py.security.caller import UNRESTRICTED
from mesos_py.v1.history_pb2 import AgentQuery, Launch, TaskQuery, UsageQuery
from tests.compat.retention import assert_retains, load, since

pytestmark = since("0.3.0")


@pytest.fixture
async def master_file(stored):
    file = HistoryFile(stored / "tenants/master", SCHEMA)
    # A master opens its file with a write, which also upgrades the format.
    await file.write(lambda _: None)
    yield file
    await file.close()


async def test_master_history_from_an_earlier_release_lists_the_same_tasks(fixtures, master_file):
    page = await master_file.read(partial(queries.tasks, query=TaskQuery(), caller=UNRESTRICTED))
    assert [record.task.name for record in page.records] == ["failed", "finished"]
    assert_retains(MessageToDict(page)["records"], load(fixtures / "tenants/tasks.json")["records"])


@pytest.mark.parametrize("by", ["role", "user"])
async def test_master_history_from_an_earlier_release_reports_the_same_usage(
    fixtures, master_file, by
):
    written = load(fixtures / "tenants/usage.json")[by]
    query = UsageQuery(by=by, until=written["until"])
    report = await master_file.read(
        partial(queries.usage, query=query, live=[], caller=UNRESTRICTED), scan=True
    )
    assert [row.tasks for row in report.rows] == [1, 1]
    assert_retains(MessageToDict(report)["rows"], written["rows"])


async def test_agent_history_from_an_earlier_release_keeps_its_tasks_commands_and_usage(stored):
    history = AgentHistory(stored / "tenants/a", 1 << 20)
    history.start(recovered=True)
    try:
        page = await history.read(AgentQuery())
        details = [await history.details(launch_of(record.task)) for record in page.records]
    finally:
        await history.close()
    assert details[0].command.words == ["sleep 2"]
    assert details[0].usage.mem_mb
    assert_retains(
        {"page": MessageToDict(page), "details": [MessageToDict(each) for each in details]},
        load(stored / "tenants/agent-history.json"),
    )


def launch_of(task):
    return Launch(
        framework_id=task.framework_id.value,
        task_id=task.task_id.value,
        launched_time=task.launched_time,
    )
