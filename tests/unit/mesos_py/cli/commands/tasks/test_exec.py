"""`mesos-py exec`: container and agent lookup, command construction and exit codes."""

import asyncio
import os
from collections.abc import AsyncIterator, Iterator

import pytest

from mesos_py.cli.commands.tasks import exec as subject
from mesos_py.v1.agent_operator_pb2 import Call
from mesos_py.v1.types_pb2 import (
    TASK_KILLED,
    TASK_STAGING,
    TASK_UNREACHABLE,
    ContainerID,
    ContainerStatus,
    TaskStatus,
)
from tests.unit.mesos_py.cli import fake_master as fake
from tests.unit.mesos_py.cli.fake_agent import Data, FakeAgent

pytestmark = pytest.mark.long


@pytest.fixture
async def agent(master) -> AsyncIterator[FakeAgent]:
    """Yield the agent that runs the task `web`."""
    async with FakeAgent().serving() as made:
        master.agents.append(fake.agent(0))
        master.agents[0].agent_info.http_port = made.port
        master.tasks.append(fake.task("web-1", name="web", statuses=[in_container("c")]))
        yield made


@pytest.fixture
def no_terminal(monkeypatch) -> Iterator[None]:
    reading, writing = os.pipe()
    monkeypatch.setattr(subject, "_STDIN", reading)
    os.close(writing)
    yield
    os.close(reading)


def in_container(name: str) -> TaskStatus:
    status = ContainerStatus(container_id=ContainerID(value=name))
    return TaskStatus(container_status=status)


@pytest.mark.parametrize(("status", "code"), [(0, 0), (3 << 8, 3), (9, 137)])
async def test_exec_forwards_the_commands_output_and_exit_code(agent, cli, status, code):
    agent.write(Data.STDOUT, b"out\n")
    agent.write(Data.STDERR, b"err\n")
    agent.end()
    agent.status = status
    ended = await asyncio.to_thread(cli, "exec", "web", "--", "ls", "-l")
    assert (ended.code, ended.out, ended.err) == (code, "out\n", "err\n")
    asked = agent.calls[0].launch_nested_container_session
    assert asked.container_id.parent == ContainerID(value="c")
    assert (asked.command.shell, list(asked.command.arguments)) == (False, ["ls", "-l"])
    assert not asked.HasField("container")


async def test_interactive_exec_forwards_the_end_of_stdin(agent, cli, no_terminal):
    running = asyncio.create_task(asyncio.to_thread(cli, "exec", "-i", "web", "cat"))
    await agent.until(1)
    agent.end()
    assert (await running).code == 0
    assert agent.typed[-1].data.data == b""


async def test_exec_prints_an_agent_refusal_and_exits_with_1(agent, cli):
    agent.refusals[Call.LAUNCH_NESTED_CONTAINER_SESSION] = (403, "off")
    ended = await asyncio.to_thread(cli, "exec", "--user", "root", "web", "id")
    assert ended.code == 1
    assert ended.err == f"mesos-py: error: agent {agent.address} rejected the request: off (403)\n"
    assert agent.calls[0].launch_nested_container_session.command.user == "root"


async def test_exec_with_an_unknown_exit_status_exits_with_1(agent, cli):
    agent.end()
    agent.status = None
    ended = await asyncio.to_thread(cli, "exec", "web", "id")
    assert ended.code == 1
    assert "command in task 'web-1' is unknown" in ended.err


def test_exec_runs_a_single_argument_in_a_shell_and_sets_the_term_variable():
    made = subject.command_of(["date; id"], user=None, term="xterm")
    assert (made.shell, made.value, made.HasField("user")) == (True, "date; id", False)
    assert [(v.name, v.value) for v in made.environment.variables] == [("TERM", "xterm")]


def variables_of(command):
    return [(each.name, each.value) for each in command.environment.variables]


def test_exec_env_options_set_or_inherit_variables_and_can_override_the_term_variable(monkeypatch):
    monkeypatch.setenv("MINE", "from here")
    made = subject.command_of(["id"], term="xterm", env=["A=1=2", "B=", "MINE", "TERM=vt100"])
    assert variables_of(made) == [
        ("TERM", "xterm"),
        *(("A", "1=2"), ("B", ""), ("MINE", "from here"), ("TERM", "vt100")),
    ]
    assert (made.shell, made.value) == (True, "id")


@pytest.mark.parametrize(
    ("directory", "path"), [("/tmp", "/tmp"), ("a b", "./a b"), ("-", "./-"), ("..", "./..")]
)
@pytest.mark.parametrize(
    ("words", "line"), [(["pwd; id"], ["/bin/sh", "-c", "pwd; id"]), (["ls", "-l"], ["ls", "-l"])]
)
def test_exec_workdir_option_wraps_the_command_in_a_shell(directory, path, words, line):
    made = subject.command_of(words, directory=directory)
    assert (made.shell, made.value) == (False, "/bin/sh")
    assert list(made.arguments)[:2] == ["sh", "-c"]
    assert list(made.arguments)[3:] == ["sh", path, *line]


async def test_exec_env_and_workdir_options_are_sent_to_the_agent(agent, cli):
    agent.end()
    ended = await asyncio.to_thread(
        cli, "exec", "-e", "A=1", "--env", "B=2", "-w", "x", "web", "id"
    )
    assert ended.code == 0
    asked = agent.calls[0].launch_nested_container_session.command
    assert variables_of(asked) == [("A", "1"), ("B", "2")]
    assert "./x" in asked.arguments


@pytest.mark.parametrize(
    ("options", "text"),
    [
        (["-e", "1A=x"], "--env: '1A=x': must be NAME=VALUE"),
        (
            ["-e", "a.b=x"],
            "--env: 'a.b=x': must be NAME=VALUE, where NAME has only ASCII letters, digits",
        ),
        (["-e", "A=\udcff"], r"--env: 'A=\udcff': must be UTF-8"),
        (["-w", "\udcff"], r"--workdir: '\udcff': must be UTF-8"),
        (["--user", "\udcff"], r"--user: '\udcff': must be UTF-8"),
        (["-e", "NOT_SET_HERE"], "is not set in the environment"),
        (["-w", ""], "--workdir: '': must not be empty"),
    ],
)
def test_exec_reports_invalid_options_before_the_task_lookup(master, cli, options, text):
    ended = cli("exec", *options, "no-such-task", "id")
    assert ended.code == 2
    assert text in ended.err


def test_exec_rejects_an_inherited_variable_that_is_not_utf_8(master, cli, monkeypatch):
    monkeypatch.setenv("MINE", "\udcff")
    ended = cli("exec", "-e", "MINE", "no-such-task", "id")
    assert (ended.code, ended.err) == (
        2,
        "mesos-py: error: --env: 'MINE=\\udcff': must be UTF-8\n",
    )


@pytest.mark.parametrize("words", [["\udcff"], ["ls", "\udcff"]])
@pytest.mark.parametrize("command", [["exec", "no-such-task"], ["run", "--"]])
def test_exec_command_arguments_that_are_not_utf_8_are_rejected(master, cli, command, words):
    ended = cli(*command, *words)
    assert ended.code == 2
    assert r"COMMAND: '\udcff': must be UTF-8" in ended.err


# ---- What cannot be done -----------------------------------------------------------------


@pytest.mark.parametrize(
    ("state", "text"),
    [
        (TASK_KILLED, "task 'web-1' has already terminated: KILLED"),
        (TASK_STAGING, "task 'web-1' is not running yet: STAGING"),
        (TASK_UNREACHABLE, f"cannot be reached: its agent '{fake.CLUSTER}-S0' is unreachable"),
    ],
)
def test_exec_into_a_task_that_is_not_running_fails_with_its_state(master, cli, state, text):
    master.tasks.append(fake.task("web-1", state=state))
    ended = cli("exec", "web-1", "id")
    assert ended.code == 1
    assert text in ended.err


def test_exec_fails_if_the_task_has_no_container_id(master, cli):
    master.tasks.append(fake.task("web-1"))
    assert "has not reported a container id" in cli("exec", "web-1", "id").err


def test_exec_container_id_comes_from_the_latest_status_that_has_one():
    task = fake.task("t", statuses=[in_container("a"), in_container("b"), TaskStatus()])
    assert subject.container_of(task).value == "b"


@pytest.mark.parametrize("state", ["disconnected", "unreachable", "expected", "gone"])
def test_exec_on_an_unavailable_agent_fails_with_its_state(master, cli, state):
    master.agents.append(fake.agent(0, state=state))
    master.tasks.append(fake.task("web-1", statuses=[in_container("c")]))
    ended = cli("exec", "web-1", "id")
    assert ended.code == 1
    assert ended.err.endswith(f"-S0' of task 'web-1' is unavailable: {state}\n")


def test_exec_reports_an_unknown_agent_or_a_missing_http_port(master, cli):
    master.tasks.append(fake.task("web-1", statuses=[in_container("c")]))
    assert "is unavailable: unknown" in cli("exec", "web-1", "id").err
    master.agents.append(fake.agent(0))
    assert "has not reported an HTTP port" in cli("exec", "web-1", "id").err


def test_exec_reports_an_unknown_or_ambiguous_task(master, cli):
    assert "no task has this id" in cli("exec", "nope", "id").err
    master.tasks += [fake.task("a-1", name="a"), fake.task("a-2", name="a")]
    assert "task 'a' has 2 matches: a-1" in cli("exec", "a", "id").err


@pytest.mark.parametrize(
    ("args", "text"),
    [
        (["web", "-i", "sh"], "put -- between the options and COMMAND (see mesos-py exec --help)"),
        (["web", "--"], "Missing argument 'COMMAND...' (see mesos-py exec --help)"),
        (["-it", "web", "sh"], "--tty: True: cannot be used with -i: stdin is not a terminal"),
    ],
)
def test_exec_with_wrong_usage_prints_an_error_and_exits_with_2(
    master, no_terminal, cli, args, text
):
    ended = cli("exec", *args)
    assert (ended.code, ended.err) == (2, f"mesos-py: error: {text}\n")
