"""The `mesos-py exec` command, which runs a command in a task's container."""

from __future__ import annotations

import contextlib
import os
import signal
import sys
import uuid
from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final

import click

from mesos_py.base.exit_codes import of_signal
from mesos_py.cli import completers
from mesos_py.cli.env_option import HELP as VARIABLES_HELP
from mesos_py.cli.env_option import require_text, variables_of
from mesos_py.cli.options import with_master
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.cli.workdir_option import in_directory
from mesos_py.errors import Conflict, InvalidValue, Refused, Unavailable

if TYPE_CHECKING:
    from mesos_py.base.address import Address
    from mesos_py.cli.commands.tasks.exec_session import Asked, Input, Write
    from mesos_py.operator import OperatorClient
    from mesos_py.v1.operator_pb2 import Response
    from mesos_py.v1.types_pb2 import CommandInfo, ContainerID, Task, TTYInfo

_STDIN: Final = 0
_STDOUT: Final = 1


class _OptionsAroundTask(click.Command):
    """A click command that accepts options between TASK and `--`, and leaves COMMAND unparsed."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        ctx.allow_interspersed_args = False
        rest = self.make_parser(ctx).parse_args(list(args))[0].get("command")
        if isinstance(rest, tuple) and rest and rest[0].startswith("-"):
            if "--" not in rest and rest != ("--help",) and not ctx.resilient_parsing:
                raise click.UsageError("put -- between the options and COMMAND", ctx)
            ctx.allow_interspersed_args = True
        return super().parse_args(ctx, args)


@click.command(cls=_OptionsAroundTask, short_help=SUMMARIES["exec"])
@click.option(
    "--index", type=click.IntRange(0), metavar="N", help="Instance of a job that has several."
)
@click.option("-i", "--interactive", is_flag=True, help="Forward stdin to the command.")
@click.option("-t", "--tty", "terminal", is_flag=True, help="Allocate a pseudo-terminal.")
@click.option(
    "--user", metavar="NAME", help="User to run as, if the agent allows it.  [default: the task's]"
)
@click.option("-e", "--env", multiple=True, metavar="NAME[=VALUE]", help=VARIABLES_HELP)
@click.option(
    "-w",
    "--workdir",
    metavar="DIR",
    help="Working directory, absolute or relative to the task's.  [default: the task's]",
)
@click.option(
    "--framework",
    metavar="NAME|ID",
    help="Search only this framework, in which TASK may be a part of an ID.",
    shell_complete=completers.frameworks,
)
@click.argument("task", shell_complete=completers.live_tasks)
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED)
@with_master
def command(
    client: OperatorClient,
    /,
    *,
    framework: str | None,
    index: int | None,
    task: str,
    **options: Any,
) -> int:
    """Run COMMAND in the container of TASK (a number, name or ID).

    \b
    Examples:
      mesos-py exec -it web -- sh        # a shell beside the task
      mesos-py exec web -- cat app.conf  # one command

    The command inherits the task's environment, working directory and limits. A single argument
    runs in a shell; several are executed directly. Options after TASK need a -- before COMMAND.

    If the work has several tasks, choose one with NUMBER_INDEX or --index. `mesos-py job exec` is
    the same command.

    Exits with the command's exit code, or 128+N if signal N terminated it. Ctrl-C terminates the
    command, except with -it, which forwards it like any other key. Programs that the command
    leaves behind, such as tmux, run until the task ends.
    """
    from mesos_py.cli.instances import task_or_instance

    if options["interactive"] and (word := options["command"][0]).isdecimal():
        raise InvalidValue("COMMAND", word, f"is not a program; write --index {word} instead of -i")
    return execute(client, lambda: task_or_instance(client, task, framework, index), **options)


def execute(
    client: OperatorClient,
    find_task: Callable[[], Task],
    *,
    interactive: bool,
    terminal: bool,
    user: str | None,
    env: tuple[str, ...],
    workdir: str | None,
    command: tuple[str, ...],
) -> int:
    """Validate the options, run the command in a task and return the exit code."""
    if (terminal or interactive) and os.name != "posix":
        raise InvalidValue("-t" if terminal else "-i", True, "is not supported on this platform")
    if terminal and interactive and not os.isatty(_STDIN):
        raise InvalidValue("--tty", True, "cannot be used with -i: stdin is not a terminal")
    result = command_of(
        command,
        user=user,
        term=os.environ.get("TERM") if terminal else None,
        env=env,
        directory=workdir,
    )
    stdin = _STDIN if interactive else None
    return run_session(client, find_task(), result, _write, stdin=stdin, terminal=terminal)


def run_session(
    client: OperatorClient,
    found: Task,
    command: CommandInfo,
    write: Write,
    *,
    stdin: int | None,
    terminal: bool = False,
) -> int:
    """Run a command in a task, and return the exit code. Raises MesosPyError."""
    import asyncio

    from mesos_py.cli.commands.tasks.exec_session import Asked
    from mesos_py.v1.types_pb2 import ContainerID

    container_id = ContainerID(value=str(uuid.uuid4()), parent=container_of(found))
    where = address_of(client.agents(agent_ids=[found.agent_id.value]), found)
    asked = Asked(container_id, command, terminal_now() if terminal else None, joins_task=True)
    with _raw_stdin(terminal and stdin is not None):
        status = asyncio.run(_run(client, found, where, asked, stdin, write))
    if status is None:
        text = f"the exit status of the command in task {found.task_id.value!r} is unknown"
        raise Unavailable(f"{text}: the task has probably terminated", task_id=found.task_id.value)
    # Decode Linux's wait status by hand, because the client's system may have another format.
    return of_signal(status & 0x7F) if status & 0x7F else status >> 8


def command_of(
    words: Sequence[str],
    *,
    user: str | None = None,
    term: str | None = None,
    env: Sequence[str] = (),
    directory: str | None = None,
) -> CommandInfo:
    """Build the CommandInfo for a session. `term` sets TERM unless `env` overrides it.

    Raises InvalidValue for an invalid variable, an empty directory name or non-UTF-8 text.
    """
    from mesos_py.v1.types_pb2 import CommandInfo

    for word in words:
        require_text("COMMAND", word)
    if len(words) == 1:
        result = CommandInfo(shell=True, value=words[0])
    else:
        result = CommandInfo(shell=False, value=words[0], arguments=words)
    if directory is not None:
        in_directory(result, "--workdir", directory)
    if user is not None:
        require_text("--user", user)
        result.user = user
    if term is not None:
        result.environment.variables.add(name="TERM", value=term)
    result.environment.variables.extend(variables_of(env))
    return result


def container_of(task: Task) -> ContainerID:
    """Return the container id of a running task.

    Raises Conflict if the task is not running, and Unavailable if it is unreachable.
    """
    from mesos_py.model.task_states import is_terminal, short_name
    from mesos_py.v1.types_pb2 import TASK_STAGING, TASK_UNREACHABLE

    name, state = task.task_id.value, short_name(task.state)
    if is_terminal(task.state):
        raise Conflict(f"task {name!r} has already terminated: {state}", task_id=name)
    if task.state == TASK_UNREACHABLE:
        text = f"task {name!r} cannot be reached: its agent {task.agent_id.value!r} is unreachable"
        raise Unavailable(text, task_id=name)
    if task.state == TASK_STAGING:
        raise Conflict(f"task {name!r} is not running yet: {state}", task_id=name)
    for status in reversed(task.statuses):
        if status.container_status.HasField("container_id"):
            return status.container_status.container_id
    raise Conflict(f"task {name!r} ({state}) has not reported a container id", task_id=name)


def address_of(agents: Sequence[Response.GetAgents.Agent], task: Task) -> Address:
    """Return the HTTP address of the task's agent. Raises Unavailable or Refused."""
    from mesos_py.base.address import Address

    agent_id = task.agent_id.value
    agent = next((each for each in agents if each.agent_info.id.value == agent_id), None)
    if agent is None or agent.state != "connected":
        state = agent.state if agent is not None else "unknown"
        text = f"agent {agent_id!r} of task {task.task_id.value!r} is unavailable: {state}"
        raise Unavailable(text, agent_id=agent_id)
    info = agent.agent_info
    if not info.http_port:
        raise Refused(f"agent {agent_id!r} has not reported an HTTP port", agent_id=agent_id)
    return Address(info.ip or info.hostname, info.http_port)


def terminal_now() -> TTYInfo:
    """Return a TTYInfo with the current size of the local terminal, if there is one."""
    from mesos_py.cli.commands.tasks.terminal import size
    from mesos_py.v1.types_pb2 import TTYInfo

    result = TTYInfo()
    if (found := size(_STDOUT, _STDIN)) is not None:
        result.window_size.rows = found.lines
        result.window_size.columns = found.columns
    return result


@contextlib.contextmanager
def _raw_stdin(wanted: bool) -> Iterator[None]:
    if not wanted:
        yield
        return
    from mesos_py.cli.commands.tasks.terminal import raw

    with raw(_STDIN):
        yield


async def _run(
    client: OperatorClient,
    task: Task,
    where: Address,
    asked: Asked,
    stdin: int | None,
    write: Write,
) -> int | None:
    from mesos_py.cli.commands.tasks.exec_session import Input, talking
    from mesos_py.streams.relay import Detour, Relay, request_for

    detour = Detour(Relay(client), request_for(task))
    given = Input(stdin, terminal=asked.terminal is not None)
    async with talking(where, client.timeout_s, client.identity, detour) as agent:
        with _forward_resizes(given, asked.terminal is not None):
            return await agent.run(asked, given, write)


@contextlib.contextmanager
def _forward_resizes(given: Input, wanted: bool) -> Iterator[None]:
    """Forward local window size changes (SIGWINCH) to the command's terminal."""
    import asyncio

    if not wanted:
        yield
        return
    loop = asyncio.get_running_loop()
    loop.add_signal_handler(signal.SIGWINCH, lambda: given.resize(terminal_now()))
    try:
        yield
    finally:
        loop.remove_signal_handler(signal.SIGWINCH)


def _write(is_stderr: bool, data: bytes) -> None:
    out = (sys.stderr if is_stderr else sys.stdout).buffer
    out.write(data)
    out.flush()
