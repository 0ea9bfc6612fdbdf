"""The `mesos-py tasks` command."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

import click

from mesos_py.base.exit_codes import Exit
from mesos_py.base.human_units import format_size
from mesos_py.base.local_hosts import agent_name
from mesos_py.cli import completers, output
from mesos_py.cli.names import short_ids
from mesos_py.cli.options import DURATION, json_option, with_master
from mesos_py.cli.output import Column, Row
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.errors import InvalidValue, NotFound, Unavailable

if TYPE_CHECKING:
    from mesos_py.cli.run_tasks import RunTasks
    from mesos_py.operator import OperatorClient
    from mesos_py.v1.types_pb2 import Task, TaskState

_PREFIX = "TASK_"
# The default --limit on tasks read from the history, without and with --since.
RECENT_LIMIT = 1000
SINCE_LIMIT = 100_000


@click.command(short_help=SUMMARIES["tasks"])
@click.option(
    "--framework",
    metavar="NAME|ID",
    help="Only tasks of this framework.",
    shell_complete=completers.frameworks,
)
@click.option(
    "--agent",
    metavar="ID|HOST",
    help="Only tasks on this agent.",
    shell_complete=completers.agents,
)
@click.option(
    "--state",
    "states",
    metavar="STATE[,...]",
    help="Only tasks in these Mesos states, such as RUNNING,FAILED. RUNNING includes lending "
    "tasks. Implies --all.",
)
@click.option(
    "--all/--active",
    "everything",
    default=None,
    help="Include or exclude terminated tasks.  [default: active]",
)
@click.option(
    "--since",
    "since_s",
    type=DURATION,
    help="Only tasks that were active within this time, such as 2d. Implies --all.",
)
@click.option(
    "--limit",
    type=click.IntRange(min=1),
    metavar="N",
    help="Maximum number of terminated tasks. Implies --all.  "
    f"[default: {RECENT_LIMIT} from the history, or {SINCE_LIMIT} with --since]",
)
@json_option
@with_master
def command(
    client: OperatorClient,
    *,
    framework: str | None,
    agent: str | None,
    states: str | None,
    everything: bool | None,
    since_s: float | None,
    limit: int | None,
    as_json: bool,
) -> int:
    """List active tasks, or also recently terminated ones with --all.

    \b
    Examples:
      mesos-py tasks                            # active tasks
      mesos-py tasks --state FAILED --since 2d  # recent failures

    A task of a batch job has the state that `queue` and `job status` show, such as running. Any
    other task has its Mesos state, such as RUNNING.

    With --since, list every task that was active in that period. If the history lacks part of it,
    or --limit cuts it short, the command says why and exits with status 5.
    """
    from mesos_py.cli import find, history, rows, run_tasks
    from mesos_py.model.history_records import launch_key
    from mesos_py.model.task_states import TASK_UNREACHABLE, TERMINAL
    from mesos_py.v1 import history_pb2

    wanted = _states(states)
    is_exact = since_s is not None or limit is not None
    if is_exact and everything is False:
        raise InvalidValue("--active", "true", "cannot be given together with --since or --limit")
    with_ended = everything if everything is not None else is_exact or wanted is not None
    agent_id = _agent_id(client, agent, with_ended) if agent else None
    since = history.ago("--since", since_s) if since_s is not None else 0.0
    query = history_pb2.TaskQuery(since=since, agent_id=agent_id or "", states=wanted)
    stored = history_pb2.Tasks()
    if with_ended and (wanted is None or wanted & {*TERMINAL, TASK_UNREACHABLE}):
        # Read the master's current tasks before the history, so that a task that ends between the
        # two reads is not missed.
        found = find.framework_tasks(client, framework, query)
        stored = history.read(client, query, limit or (SINCE_LIMIT if since_s else RECENT_LIMIT))
        known = set(map(launch_key, found))
        found += (each.task for each in stored.records[::-1] if launch_key(each.task) not in known)
        found.sort(key=lambda each: each.ended_time)
    else:
        framework_id = find.framework(client, framework).id.value if framework else None
        # One completed task is enough to choose the hint for an empty list.
        found = client.tasks(framework_id, max_completed=1)
    of_runs, note = _ask_job_scheduler(client)
    if of_runs is not None:
        found = [*_of_framework(client, run_tasks.unrecorded(of_runs, found), framework), *found]
        note = "" if framework or agent or states or as_json else run_tasks.queued_note(of_runs)
    listed = [
        rows.task_row(each)
        for each in found
        if (each.state not in TERMINAL or (with_ended and (each.ended_time or since) >= since))
        and (wanted is None or each.state in wanted)
        and (agent_id is None or each.agent_id.value == agent_id)
    ]
    _fill_hostnames(client, listed)
    _fill_users(client, listed)
    if of_runs is not None:
        run_tasks.fill(client, of_runs, listed)
    ended = [row for row in listed if row["ended"]]
    omitted = max(0, len(ended) - limit) if limit else 0
    if omitted:
        listed = [row for row in listed if not row["ended"]] + ended[omitted:]
    hint = "no tasks"
    if found:
        narrowed = with_ended or wanted is not None or agent_id is not None
        hint = (
            "no matching tasks"
            if narrowed
            else "no active tasks (use --all to include terminated ones)"
        )
    output.show(listed, columns(listed, time.time()), as_json=as_json, empty=hint)
    if note:
        click.echo(f"mesos-py tasks: {note}", err=True)
    if omitted or stored.next_page:
        # Truncation makes the result incomplete only with --since. Otherwise the user asked for
        # just the latest tasks.
        texts = stored.coverage.gaps if since_s else stored.coverage.notes
        texts.append("older tasks match too; raise --limit to list them")
    history.report("tasks", stored.coverage)
    return Exit.INCOMPLETE if is_exact and stored.coverage.gaps else Exit.OK


def _ask_job_scheduler(client: OperatorClient) -> tuple[RunTasks | None, str]:
    """Return the tasks of runs, or a warning. The master's tasks are listed in either case."""
    from mesos_py.cli import run_tasks

    try:
        return run_tasks.fetch(client), ""
    except Unavailable as error:
        return None, f"the tasks of jobs may be outdated or missing: {error.message}"


def _of_framework(client: OperatorClient, tasks: list[Task], text: str | None) -> list[Task]:
    from mesos_py.cli import find

    if not (tasks and text):
        return tasks
    try:
        framework_id = find.framework(client, text).id.value
    except NotFound:
        return []  # The framework is known only to the history, so it has no live task.
    return [each for each in tasks if each.framework_id.value == framework_id]


def _fill_hostnames(client: OperatorClient, listed: list[dict[str, Any]]) -> None:
    """Add each task's host name, or None if the master no longer knows its agent."""
    agents = client.agents(agent_ids={row["agent_id"] for row in listed}) if listed else []
    names = {each.agent_info.id.value: each.agent_info.hostname for each in agents}
    for row in listed:
        row["hostname"] = names.get(row["agent_id"]) or None


def _fill_users(client: OperatorClient, listed: list[dict[str, Any]]) -> None:
    """Give each task without a user the user of its framework.

    As in Mesos, the API reports a user only for a task that sets its own.
    """
    from mesos_py.cli import find

    if unnamed := [row for row in listed if row["user"] is None]:
        users = {each.id.value: each.user for each in find.frameworks_of(client.frameworks())}
        for row in unnamed:
            row["user"] = users.get(row["framework_id"]) or None


def _agent_id(client: OperatorClient, text: str, with_ended: bool) -> str:
    """Resolve --agent to an agent ID. An agent that has left is found only in the task history."""
    from mesos_py.cli import find, history
    from mesos_py.v1.history_pb2 import TaskQuery

    try:
        return find.agent(client, text)
    except NotFound:
        if with_ended and history.read(client, TaskQuery(agent_id=text), 1).records:
            return text
        raise


def _states(text: str | None) -> set[TaskState.ValueType] | None:
    from mesos_py.v1.types_pb2 import TaskState

    if text is None:
        return None
    known = TaskState.keys()
    wanted: set[TaskState.ValueType] = set()
    for word in text.split(","):
        name = _PREFIX + word.strip().upper().removeprefix(_PREFIX)
        if name not in known:
            names = ", ".join(sorted(each.removeprefix(_PREFIX) for each in known))
            raise InvalidValue("state", word, f"is not a valid task state; choose from {names}")
        wanted.add(TaskState.Value(name))
    return wanted


def columns(listed: Sequence[Row], now: float) -> list[Column]:
    """Return the columns of the task table, with ages relative to `now`."""
    agents = short_ids([row["agent_id"] for row in listed])
    devices = [Column("DEVICES", _devices, _short_devices)] if any(map(_devices, listed)) else []

    def if_used(title: str, text: Callable[[Row], str], *, right: bool = False) -> list[Column]:
        return [Column(title, text, right=right)] if any(map(text, listed)) else []

    return [
        Column("ID", lambda row: row["id"]),
        Column("STATE", _state),
        *if_used("HEALTH", _health),
        *if_used("NUMBER", lambda row: row.get("number") or ""),
        *if_used("RUN", _run),
        *if_used("USER", lambda row: row.get("user") or ""),
        Column(
            "AGENT",
            lambda row: agent_name(row["hostname"] or row["agent_id"]),
            lambda row: agent_name(row["hostname"] or agents[row["agent_id"]]),
        ),
        Column("CPUS", lambda row: output.amount(row["resources"].get("cpus")), right=True),
        Column("MEM", lambda row: output.amount(row["resources"].get("mem")), right=True),
        *if_used("GPUS", _gpus, right=True),
        *if_used("GPU-USE", _gpu_use, right=True),
        *if_used(
            "GPU-MEM",
            lambda row: format_size(n) if (n := row.get("peak_gpu_memory")) else "",
            right=True,
        ),
        *devices,
        Column("AGE", lambda row: output.age(row["started"] or row["launched"], now), right=True),
        *if_used("LENT-FOR", _paused, right=True),
        Column("EXIT", _exit, right=True),
        Column("MESSAGE", _message, loose=True),
    ]


def _run(row: Row) -> str:
    """Name the run and the index of a task whose NUMBER does not, such as a named job's."""
    is_unnamed = row.get("run") and not (row["number"] and row["run"] == 1)
    return f"{row['run']}, index {row['index']}" if is_unnamed else ""


def _state(row: Row) -> str:
    if state := row.get("run_state"):
        return str(state)
    return "LENDING" if row.get("paused") else str(row["state"].removeprefix(_PREFIX))


def _message(row: Row) -> str:
    if row.get("paused") and row.get("run_state"):
        return f"lends its CPUs {row['pause_message'] or ''}".rstrip()
    return (row["pause_message"] if row.get("paused") else row["message"]) or ""


def _paused(row: Row) -> str:
    return output.age(0, row["paused_seconds"]) if row.get("paused_seconds") else ""


def _gpus(row: Row) -> str:
    return output.amount(count) if (count := row["resources"].get("gpus")) else ""


def _gpu_use(row: Row) -> str:
    return output.gpu_use(row.get("gpu_utilization")) if row.get("ended") and _gpus(row) else ""


def _devices(row: Row) -> str:
    return ",".join(row.get("devices", ()))


def _short_devices(row: Row) -> str:
    # Twelve characters cover "GPU-" and the first group of a UUID.
    return ",".join(name.partition("=")[2][:12] for name in row.get("devices", ()))


def _health(row: Row) -> str:
    healthy = row["healthy"]
    return "" if healthy is None else "healthy" if healthy else "unhealthy"


def _exit(row: Row) -> str:
    if row["exit_code"] is not None:
        return str(row["exit_code"])
    return f"SIG{row['signal']}" if row["signal"] is not None else ""
