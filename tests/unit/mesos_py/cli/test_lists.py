"""JSON and table output of the list commands."""

import pytest

from mesos_py.cli import output
from mesos_py.resources import Resources
from mesos_py.v1 import operator_pb2 as pb
from mesos_py.v1 import types_pb2
from mesos_py.v1.types_pb2 import (
    TASK_FAILED,
    TASK_FINISHED,
    TASK_RUNNING,
    TASK_STAGING,
    TASK_STARTING,
    TaskStatus,
)
from mesos_py.version import VERSION
from tests.unit.mesos_py.cli import fake_master as fake

pytestmark = pytest.mark.long

A0 = f"{fake.CLUSTER}-S0"
F0 = f"{fake.CLUSTER}-0000"


# --- tasks --------------------------------------------------------------------


def test_task_json_row_contains_all_fields(master, cli):
    master.tasks.append(
        fake.task(
            "t",
            state=TASK_FAILED,
            name="my task",
            statuses=[
                fake.status("t", TASK_STARTING, timestamp=10.0),
                fake.status(
                    "t", TASK_RUNNING, timestamp=11.5, container_status={"executor_pid": 77}
                ),
                fake.status(
                    "t",
                    TASK_FAILED,
                    timestamp=12.0,
                    source=TaskStatus.SOURCE_EXECUTOR,
                    reason=TaskStatus.REASON_COMMAND_EXECUTOR_FAILED,
                    message="Command exited with status 3",
                    exit_status={"exit_code": 3},
                ),
            ],
            resources=Resources.parse("cpus:0.5;ports:[1-3]").to_proto(),
            launched_time=9.5,
            ended_time=12.25,
            user="ann",
            allocation_role="*",
        )
    )
    assert cli("tasks", "--all", "--json").json == [
        {
            "id": "t",
            "name": "my task",
            "number": None,
            "framework_id": F0,
            "agent_id": A0,
            "state": "TASK_FAILED",
            "run": None,
            "index": None,
            "run_state": None,
            "source": "SOURCE_EXECUTOR",
            "reason": "REASON_COMMAND_EXECUTOR_FAILED",
            "message": "Command exited with status 3",
            "healthy": None,
            "check": None,
            "exit_code": 3,
            "signal": None,
            "pid": 77,
            "devices": [],
            "resources": {"cpus": 0.5, "ports": "[1-3]"},
            "launched": 9.5,
            "started": 11.5,
            "ended": 12.25,
            "user": "ann",
            "role": "*",
            "executor_id": None,
            "paused": False,
            "paused_seconds": 0.0,
            "pause_message": None,
            **dict.fromkeys(("peak_memory", "gpu_utilization", "peak_gpu_memory")),
            "hostname": None,
        }
    ]


def test_tasks_show_the_host_name_or_the_id_of_an_unknown_agent(master, cli):
    master.tasks.append(fake.task("t"))
    assert cli("tasks").table[1][2] == A0
    master.agents.append(fake.agent(0))
    assert cli("tasks").table[1][2] == "host0"
    (row,) = cli("tasks", "--json").json
    assert (row["agent_id"], row["hostname"]) == (A0, "host0")


def test_paused_task_is_listed_as_paused_with_the_reason(master, cli):
    master.tasks.append(task := fake.task("t"))
    task.pause.paused, task.pause.total_seconds, task.pause.message = True, 45, "for-short-work"
    row = cli("tasks").table[1]
    assert (row[1], row[-3], row[-1]) == ("LENDING", "45s", "for-short-work")


def test_task_table_shows_the_user_the_gpus_and_the_name_of_a_local_agent(master, cli):
    master.agents.append(fake.agent(0))
    master.agents[0].agent_info.hostname = "127.50.0.3"
    master.tasks.append(
        fake.task("t", user="ann", resources=Resources.parse("cpus:1;mem:1;gpus:2").to_proto())
    )
    row = dict(zip(*cli("tasks").table, strict=False))
    assert (row["USER"], row["AGENT"], row["GPUS"]) == ("ann", "agent-3", "2")


def test_unknown_task_fields_are_null_in_json(master, cli):
    master.tasks.append(fake.task("t", state=TASK_STAGING, statuses=[]))
    (row,) = cli("tasks", "--json").json
    nulls = {key for key, value in row.items() if value is None}
    assert nulls == {
        "source", "reason", "message", "exit_code", "signal", "pid", "launched", "started",
        "ended", "user", "role", "executor_id", "healthy", "check", "hostname", "pause_message",
        "number", "peak_memory", "gpu_utilization", "peak_gpu_memory", "run", "index", "run_state",
    }  # fmt: skip


@pytest.mark.parametrize(
    ("status", "healthy", "check"),
    [
        ({"healthy": True}, True, None),
        ({"healthy": False, "check_status": {"command": {"exit_code": 0}}}, False, 0),
        ({"check_status": {"http": {"status_code": 503}}}, None, 503),
        ({"check_status": {"tcp": {"succeeded": False}}}, None, False),
        ({"check_status": {"tcp": {}}}, None, None),
    ],
)
def test_task_row_shows_the_latest_health_and_check_results(master, cli, status, healthy, check):
    master.tasks.append(fake.task("t", statuses=[fake.status("t", TASK_RUNNING, **status)]))
    (row,) = cli("tasks", "--json").json
    assert (row["healthy"], row["check"]) == (healthy, check)


def test_health_column_appears_only_if_a_task_reports_health(master, cli):
    master.tasks.append(fake.task("plain"))
    assert "HEALTH" not in cli("tasks").out
    for word, healthy in (("ill", False), ("well", True)):
        status = fake.status(word, TASK_RUNNING, healthy=healthy)
        master.tasks.append(fake.task(word, statuses=[status]))
    lines = {line.split()[0]: line.split()[2] for line in cli("tasks").out.splitlines()}
    assert lines == {"ID": "HEALTH", "plain": "-", "ill": "unhealthy", "well": "healthy"}


def test_task_list_shows_exit_code_zero_not_null(master, cli):
    ended = fake.status("t", TASK_FINISHED, exit_status={"exit_code": 0})
    master.tasks.append(fake.task("t", state=TASK_FINISHED, statuses=[ended]))
    (row,) = cli("tasks", "--all", "--json").json
    assert (row["exit_code"], row["signal"]) == (0, None)


def test_task_killed_by_a_signal_shows_the_signal_and_no_exit_code(master, cli):
    ended = fake.status("t", TASK_FAILED, exit_status={"signal": 9})
    master.tasks.append(fake.task("t", state=TASK_FAILED, statuses=[ended]))
    ended = cli("tasks", "--all", "--json")
    (row,) = ended.json
    assert (row["exit_code"], row["signal"]) == (None, 9)
    assert "SIG9" in cli("tasks", "--all").out


@pytest.mark.parametrize(
    ("args", "ids"),
    [
        ([], ["r0", "s0", "r1"]),
        (["--active"], ["r0", "s0", "r1"]),
        (["--all"], ["r0", "s0", "r1", "f0", "x1"]),
        (["--state", "FAILED"], ["x1"]),
        (["--state", "task_failed,running"], ["r0", "r1", "x1"]),
        (["--state", "failed,running", "--active"], ["r0", "r1"]),
        (["--framework", "two"], ["r1"]),
        (["--framework", "0001", "--all"], ["r1", "x1"]),
        (["--agent", "S1"], ["r1"]),
        (["--agent", "host1"], ["r1"]),
    ],
)
def test_tasks_can_be_filtered_by_state_framework_and_agent(master, cli, args, ids):
    master.agents += [fake.agent(0), fake.agent(1)]
    master.frameworks += [fake.framework(0, "one"), fake.framework(1, "two")]
    other = types_pb2.AgentID(value=f"{fake.CLUSTER}-S1")
    master.tasks += [
        fake.task("r0"),
        fake.task("s0", state=TASK_STAGING),
        fake.task("r1", framework=1, agent_id=other),
        fake.task("f0", state=TASK_FINISHED),
        fake.task("x1", state=TASK_FAILED, framework=1),
    ]
    assert [row["id"] for row in cli("tasks", "--json", *args).json] == ids


def test_unknown_task_state_error_lists_the_valid_states(master, cli):
    ended = cli("tasks", "--state", "DONE")
    assert ended.code == 2
    assert "'DONE': is not a valid task state; choose from DROPPED, ERROR, FAILED" in ended.err


def test_listing_tasks_of_an_unknown_framework_exits_with_1(master, cli):
    ended = cli("tasks", "--framework", "nope")
    assert ended.code == 1
    assert ended.err.startswith("mesos-py: error: framework 'nope': ")


def test_empty_task_list_is_an_empty_json_array(master, cli):
    ended = cli("tasks", "--json")
    assert (ended.code, ended.out, ended.err) == (0, "[]\n", "")


def test_empty_task_list_prints_a_notice_on_stderr(master, cli):
    ended = cli("tasks")
    assert (ended.code, ended.out, ended.err) == (0, "", "no tasks\n")


def test_empty_task_list_suggests_the_all_option_if_terminated_tasks_exist(master, cli):
    master.tasks.append(fake.task("f0", state=TASK_FINISHED))
    assert cli("tasks").err == "no active tasks (use --all to include terminated ones)\n"
    assert cli("tasks", "--state", "FAILED").err == "no matching tasks\n"


# --- the others ---------------------------------------------------------------


def test_agent_json_row_contains_all_fields(master, cli):
    master.agents.append(
        fake.agent(
            0,
            running_tasks=2,
        )
    )
    master.agents[0].agent_info.attributes.add(name="rack", type=3, text={"value": "a"})
    assert cli("agents", "--json").json == [
        {
            "id": A0,
            "hostname": "host0",
            "address": "127.0.0.1:6000",
            "state": "connected",
            "active": True,
            "deactivated": False,
            "drain": None,
            "drain_deadline": None,
            "problems": {},
            "devices": [],
            "version": VERSION,
            "policy": None,
            "attributes": {"rack": "a"},
            "image_runtimes": None,
            "total": {"cpus": 4.0, "mem": 1024.0, "ports": "[1000-1009]"},
            "allocated": {"cpus": 1.5, "ports": "[1000-1001]"},
            "offered": {"cpus": 1.0},
            "free": {"cpus": 1.5, "mem": 1024.0, "ports": "[1002-1009]"},
            "lent_cpus": 0.0,
            "tasks": 2,
            "registered": 1.5,
            "reregistered": None,
            "unreachable": None,
        }
    ]


def test_agent_with_more_allocated_than_total_lists_no_free_resources(master, cli):
    total = Resources.parse("cpus:1").to_proto()
    master.agents.append(fake.agent(0, total_resources=total))
    (row,) = cli("agents", "--json").json
    assert row["free"] == {}


def test_completed_frameworks_are_listed_only_with_the_all_option(master, cli):
    master.frameworks.append(fake.framework(0, "one"))
    master.frameworks.append(fake.framework(1, "two", connected=False, active=False))
    master.frameworks.append(fake.framework(2, "three", active=False))
    master.completed.append(fake.framework(3, "four"))
    assert [(row["name"], row["state"]) for row in cli("frameworks", "--json").json] == [
        ("one", "active"),
        ("two", "disconnected"),
        ("three", "inactive"),
    ]
    (last,) = cli("frameworks", "--json", "--all").json[3:]
    assert (last["state"], last["active"], last["connected"]) == ("completed", False, False)


def test_offers_are_listed_with_their_framework(master, cli):
    one = fake.framework(0, "one")
    one.offers.add(
        id={"value": "M-O7"},
        framework_id=one.framework_info.id,
        agent_id={"value": A0},
        hostname="host0",
        allocation_info={"role": "dev"},
        resources=Resources.parse("cpus:2").to_proto(),
    )
    master.frameworks.append(one)
    assert cli("offers", "--json").json == [
        {
            "id": "M-O7",
            "framework_id": F0,
            "framework": "one",
            "agent_id": A0,
            "hostname": "host0",
            "role": "dev",
            "resources": {"cpus": 2.0},
        }
    ]
    assert cli("offers").table[1][-1] == "cpus:2"


# --- tables -------------------------------------------------------------------


def test_piped_output_has_full_ids_and_unwrapped_lines(master, cli):
    task_id = "a-very-long-task-id-" * 10
    master.tasks.append(fake.task(task_id))
    lines = cli("tasks").out.splitlines()
    assert len(lines) == 2
    assert task_id in lines[1]
    assert A0 in lines[1]


@pytest.fixture
def terminal(monkeypatch):
    monkeypatch.setattr(output, "on_terminal", lambda: True)
    monkeypatch.setenv("NO_COLOR", "1")


def test_tables_fit_an_80_column_terminal(master, cli, terminal):
    master.agents += [fake.agent(0), fake.agent(1)]
    master.frameworks += [fake.framework(0, "a" * 30)]
    message = "something long that has to be said " * 10
    last = fake.status("x", TASK_RUNNING, message=message)
    master.tasks.append(fake.task("job-a1b2c3-17", statuses=[last]))
    for command in ("tasks", "agents", "frameworks"):
        assert max(map(len, cli(command).out.splitlines())) <= 80, command


def test_a_terminal_gets_short_agent_ids_and_whole_task_ids(master, cli, terminal):
    master.tasks += [fake.task("job-a1b2c3-17"), fake.task("job-a1b2c3-18")]
    table = cli("tasks").table
    assert [row[0] for row in table] == ["ID", "job-a1b2c3-17", "job-a1b2c3-18"]
    assert {row[2] for row in table[1:]} == {"S0"}


def test_markup_in_a_message_is_shown_literally(master, cli, terminal):
    last = fake.status("x", TASK_RUNNING, message="[red]no[/red] [1-9]")
    master.tasks.append(fake.task("t", statuses=[last]))
    assert "[red]no[/red] [1-9]" in cli("tasks").out


def test_control_characters_in_a_message_are_replaced_by_spaces(master, cli):
    last = fake.status("x", TASK_RUNNING, message="one\ntwo\x1b[2Jthree")
    master.tasks.append(fake.task("t", statuses=[last]))
    assert cli("tasks").out.splitlines()[1].endswith("one two [2Jthree")


@pytest.mark.parametrize(
    ("seconds", "text"),
    [(0, "0s"), (-5, "0s"), (119, "119s"), (120, "2m"), (7200, "2h"), (3 * 86400, "3d")],
)
def test_ages_are_formatted_with_a_single_unit(seconds, text):
    assert output.age(1000.0, 1000.0 + seconds) == text


@pytest.mark.parametrize(
    ("value", "text"), [(2.0, "2"), (0.5, "0.5"), (0.125, "0.125"), (1000.0, "1000"), (None, "")]
)
def test_quantities_are_formatted_without_trailing_zeros(value, text):
    assert output.amount(value) == text


def test_unknown_task_state_is_shown_as_its_number(master, cli):
    master.tasks.append(fake.task("t", state=99, statuses=[]))
    (row,) = cli("tasks", "--json").json
    assert row["state"] == "99"


# --- no master ----------------------------------------------------------------


@pytest.mark.parametrize("command", ["tasks", "agents", "frameworks", "offers", "roles", "explain"])
def test_unreachable_master_exits_with_3(command, cli, monkeypatch):
    monkeypatch.setenv("MESOS_PY_MASTER", "127.0.0.1:1")
    ended = cli(command)
    assert ended.code == 3
    assert ended.err == "mesos-py: error: cannot reach 127.0.0.1:1: Connection refused\n"


def test_master_option_overrides_the_environment_variable(master, cli, monkeypatch):
    monkeypatch.setenv("MESOS_PY_MASTER", "127.0.0.1:1")
    assert cli("tasks", "--master", f"127.0.0.1:{master.port}").code == 0


def test_unreachable_default_master_error_suggests_the_master_option(cli):
    ended = cli("tasks", "--timeout", "2s")
    assert ended.code == 3
    assert "(the default address; use --master or set MESOS_PY_MASTER)" in ended.err


@pytest.mark.parametrize("text", ["-1", "soon", "1x"])
def test_invalid_timeout_is_rejected(cli, text):
    ended = cli("tasks", "--timeout", text)
    assert ended.code == 2
    assert text in ended.err
    assert "--timeout" in ended.err


def test_explain_without_frameworks_prints_a_notice(master, cli):
    assert cli("explain").err == "no framework is connected\n"
    assert [each.type for each in master.calls[-2:]] == [pb.Call.EXPLAIN, pb.Call.GET_MASTER]
