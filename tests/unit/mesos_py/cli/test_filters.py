"""Commands ask the master only for the tasks and agents that they need."""

from mesos_py.v1.operator_pb2 import Call
from tests.unit.mesos_py.cli.fake_master import CLUSTER, agent, framework, task


def test_tasks_asks_for_active_tasks_and_their_agents(master, cli):
    master.agents, master.tasks = [agent(0), agent(1)], [task("a"), task("b")]
    assert cli("tasks").code == 0
    tasks, agents, users = master.calls
    assert users.type == Call.GET_FRAMEWORKS
    assert tasks.get_tasks == Call.GetTasks(max_completed=1)
    assert agents.agent_filter.agent_ids == [f"{CLUSTER}-S0"]


def test_kill_searches_a_framework_for_a_part_of_an_id(master, cli):
    master.frameworks, master.tasks = [framework(0, "f")], [task("first"), task("second")]
    assert "a part of an id needs --framework" in cli("kill", "sec").err
    assert cli("kill", "sec", "--framework", "f").out == "killing task second\n"
    assert master.calls[1].get_tasks.search == "sec"
