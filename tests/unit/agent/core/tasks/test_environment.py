"""Durations in Mesos' format, and the environment variables for a task's ports."""

import pytest

from agent.core.tasks.environment import NUMBERED_PORTS, duration_text, port_variables
from mesos_py.resources import Resources
from tests.kit.agent.core import AgentWorld, command, executor_info, for_executor


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (5, "5secs"),
        (0, "0ns"),
        (90, "90secs"),
        (1.5, "1500ms"),
        (5400, "90mins"),
        (864_000, "10days"),
        (0.001234567, "1.234567ms"),
        (1234.567890123, "20.57613150205mins"),
        (1.000000001, "1.000000001secs"),
        (60, "1mins"),
        (0.25, "250ms"),
        (0.0000015, "1500ns"),
        (1e-9, "1ns"),
        (3600, "1hrs"),
        (86400, "1days"),
        (1209600, "2weeks"),
    ],
)
def test_durations_are_formatted_as_in_mesos(seconds, text):
    assert duration_text(seconds) == text


def ports(*pairs):
    return Resources.of(cpus=1, ports=pairs).to_proto()


def test_task_without_ports_gets_no_port_variables():
    assert port_variables(Resources.of(cpus=1).to_proto()) == {}


def test_port_variables_list_ports_in_ascending_order():
    assert port_variables(ports((31005, 31005), (31000, 31001))) == {
        "MESOS_PORTS": "31000,31001,31005",
        "PORTS": "31000,31001,31005",
        "PORT": "31000",
        "PORT0": "31000",
        "PORT1": "31001",
        "PORT2": "31005",
    }


def test_mesos_ports_lists_all_ports_but_numbered_variables_are_capped():
    reported = port_variables(ports((31000, 31999)))
    assert len(reported["MESOS_PORTS"].split(",")) == 1000
    assert f"PORT{NUMBERED_PORTS - 1}" in reported
    assert f"PORT{NUMBERED_PORTS}" not in reported


def test_very_large_port_sets_are_written_as_ranges():
    reported = port_variables(ports((1, 1), (3, 65535)))
    assert reported["MESOS_PORTS"] == "1,3-65535"
    assert (reported["PORT0"], reported["PORT1"]) == ("1", "3")


def test_command_gets_port_variables_and_may_override_them():
    world = AgentWorld()
    task = command("t")
    del task.resources[:]
    task.resources.extend(ports((31000, 31000)))
    task.command.environment.variables.add(name="PORT", value="80")
    world.run(task)
    spec = world.specs()[0]
    assert spec.environment["MESOS_PORTS"] == "31000"
    assert (spec.environment["PORT"], spec.command_environment["PORT"]) == ("31000", "80")


def test_executor_environment_has_its_own_ports_not_those_of_its_tasks():
    world = AgentWorld()
    info = executor_info("e")
    info.resources.extend(ports((31000, 31000)))
    task = for_executor("t", info)
    task.resources.extend(ports((31001, 31001)))
    world.run(task)
    assert world.specs()[0].environment["MESOS_PORTS"] == "31000"
