"""The `mesos-py explain` command, which shows the reasons for allocation decisions."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

import click

from mesos_py.base.human_units import listed
from mesos_py.cli import completers, output, queue_text, work
from mesos_py.cli.names import tail
from mesos_py.cli.options import json_option, with_master
from mesos_py.cli.output import Column, Row
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.errors import MesosPyError, NotFound
from mesos_py.model.work_names import Resolution, Work

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient
    from mesos_py.v1.operator_pb2 import Response

_MAX_ANSWERS: Final = 5


@click.command(short_help=SUMMARIES["explain"])
@click.argument(
    "subject", metavar="[NUMBER|NAME|FRAMEWORK]", required=False, shell_complete=completers.either
)
@click.option("--role", help="Explain this role's usage, rank and pending requests instead.")
@click.option(
    "-v", "--verbose", is_flag=True, help="For queued work, also show the allocator's tables."
)
@json_option
@with_master
def command(
    client: OperatorClient, *, subject: str | None, role: str | None, verbose: bool, as_json: bool
) -> None:
    """Explain why a framework, task or role is waiting.

    \b
    Examples:
      mesos-py explain 41               # a submission
      mesos-py explain train            # a run, job, task or framework
      mesos-py explain --role research  # a role

    Without an argument, explain all frameworks. Name work as in any other command, or give a
    framework or the name of its resource request. The name of a job also shows what it waits for,
    such as the jobs in its `after`.

    USAGE is the largest fraction of any cluster resource in HELD. MIN-SHARE is the share that would
    apply if every active framework wanted the whole cluster.
    """
    from mesos_py.cli import rows

    if role is not None:
        if subject is not None:
            raise click.UsageError("specify a framework or task, or --role, but not both")
        if not role:
            raise click.BadParameter("must not be empty", param_hint="--role")
        _print_role(rows.explain_role_row(client.explain_role(role)), as_json)
        return
    reports = _reports(client, subject) if subject else [_Report([], [], client.explain())]
    if not any(each.frameworks for each in reports):
        _warn_of_suspect_registry(client)
    if as_json:
        output.show_json([row for each in reports for row in each.rows()])
    elif not any(each.frameworks for each in reports):
        click.echo("no framework is connected", err=True)
    else:
        now = time.time()
        for report in reports:
            for line in report.answer:
                click.echo(line)
            for row in report.rows():
                if report.entries and not verbose and subject != row["framework_id"]:
                    _print_findings(_further_findings(row, report.entries[0]))
                else:
                    _print_framework(row, now)


class _Report(NamedTuple):
    """The queue's entries for one piece of work, its opening lines, and the master's details."""

    entries: Sequence[Row]
    answer: Sequence[str]
    frameworks: Sequence[Response.Explain.Framework]

    def rows(self) -> list[Row]:
        from mesos_py.cli.rows import explain_row

        answer = {"answer": self.answer} if self.answer else {}
        return [explain_row(each) | answer for each in self.frameworks]


def _reports(client: OperatorClient, subject: str) -> list[_Report]:
    """Explain each run that `subject` names, or else a framework, a request or a task."""
    queue = queue_text.fetch(client)
    found, failure = Resolution(), None
    try:
        found = work.resolve(partial(work.request, client), subject, live=True)
    except MesosPyError as error:
        # Frameworks and the public queue can be explained without the job scheduler.
        failure = error
    is_past_name = all(each.match == "name" and not each.is_active for each in found.works)
    if found.works and is_past_name and any(each.name == subject for each in client.explain()):
        # A run that has ended must not hide a connected framework of the same name.
        found = Resolution()
    if len(found.works) > _MAX_ANSWERS:
        rest = listed([str(each.number) for each in found.works[_MAX_ANSWERS:]])
        click.echo(f"mesos-py explain: note: {subject!r} also names {rest}", err=True)
    if found.works:
        return [_of_work(client, queue, each) for each in found.works[:_MAX_ANSWERS]]

    def is_meant(entry: Row) -> bool:
        # A public queue also lists work that the resolver hides from the caller.
        if entry["job"] or entry["number"]:
            return subject in (entry["job"], str(entry["number"]), entry["framework_id"])
        return entry["framework_id"] is not None and subject in (
            entry["name"],
            entry["framework_id"],
        )

    entries, answer = _in_queue(queue, is_meant)
    try:
        details = _of_framework_or_task(client, subject, found)
    except NotFound as error:
        if not entries:
            raise failure or error from None
        details = [_named(entries[0]["name"])]
    return [_Report(entries, answer, details)]


def _in_queue(queue: Row | None, is_meant: Callable[[Row], bool]) -> tuple[list[Row], list[str]]:
    """Return the first entries that are meant, with waiting work first, and their opening lines."""
    if not queue:
        return [], []
    entries = queue["entries"]
    positions = [position for position, each in enumerate(entries) if is_meant(each)]
    positions.sort(key=lambda each: entries[each]["state"] == "running")
    del positions[_MAX_ANSWERS:]
    answer = [line for each in positions for line in queue_text.answer(queue, each)]
    return [entries[each] for each in positions], answer


def _of_work(client: OperatorClient, queue: Row | None, run: Work) -> _Report:
    key, value = ("number", run.number) if run.number else ("job", run.job)
    entries, answer = _in_queue(queue, lambda entry: entry[key] == value)
    if run.number and not entries:
        query = {"number": str(run.number), "records": "false"}
        see = f"see `mesos-py job status {run.number}`"
        states = (
            e["state"] for e in work.request(client, "GET", "/submissions", query)["submissions"]
        )
        findings = [f"its state is {each}; {see}" for each in states]
        return _Report([], [], [_named(f"submission {run.number}", findings)])
    # The queue and the resource requests have a job's stored name, which can differ from the name
    # under which the caller knows it.
    job = entries[0]["job"] if entries else run.job
    details = _requesting(client, job) or _held_back(client, run) or _of_tasks(client, run)
    if not details:
        findings = [] if entries else [f"it has no task; see `mesos-py job status {run.job}`"]
        details = [_named(entries[0]["name"] if entries else f"job {run.job}", findings)]
    return _Report(entries, answer, details)


def _named(name: str, findings: Sequence[str] = ()) -> Response.Explain.Framework:
    from mesos_py.v1.operator_pb2 import Response

    return Response.Explain.Framework(name=name, findings=findings)


def _of_framework_or_task(
    client: OperatorClient, subject: str, found: Resolution
) -> Sequence[Response.Explain.Framework]:
    from mesos_py.cli import find, instances

    with contextlib.suppress(NotFound):
        return client.explain(framework_id=find.framework(client, subject).id.value)
    if waiting := _requesting(client, subject):
        return waiting
    if len(found.tasks) == 1 and instances.known_tasks(client, found.tasks[0]):
        return client.explain(*found.tasks[0])
    if len(found.tasks) > 1:
        owners = dict.fromkeys(each.framework_id for each in found.tasks)
        return [each for owner in owners for each in client.explain(framework_id=owner)]
    reason = "no match by id, name or number; for older tasks, see `tasks --all`"
    raise work.not_found("framework or task", subject, found, reason)


def _requesting(client: OperatorClient, name: str | None) -> list[Response.Explain.Framework]:
    """Find the frameworks with a resource request, by which the master knows an unlaunched task."""
    return [each for each in client.explain() if any(e.name == name for e in each.requests)]


def _held_back(client: OperatorClient, run: Work) -> list[Response.Explain.Framework]:
    """Return the job scheduler's reasons for holding back a job, such as a dependency."""
    if run.job is None:
        return []
    if not (job := work.request(client, "GET", f"/jobs/{run.job}", {"limit": "0"}))["waits"]:
        return []
    found = _named(f"job {run.job}", list(dict.fromkeys(each["reason"] for each in job["waits"])))
    found.framework_id.value = next(iter(job["framework_ids"]), "")
    return [found]


def _of_tasks(client: OperatorClient, run: Work) -> Sequence[Response.Explain.Framework]:
    """Explain the one task of a job, or else the framework of its tasks."""
    from mesos_py.cli.instances import belongs

    prefix = run.task_prefix + ("" if run.only is None else f"{run.only}.")
    if not (tasks := [each for each in client.tasks(search=prefix) if belongs(each, prefix)]):
        return []
    task_id = tasks[0].task_id.value if len(tasks) == 1 else None
    return client.explain(tasks[0].framework_id.value, task_id)


def _warn_of_suspect_registry(client: OperatorClient) -> None:
    from mesos_py.v1.operator_pb2 import Call

    if warning := client.execute(Call(type=Call.GET_MASTER)).get_master.registry_warning:
        click.echo(output.printable(warning), err=True)


def _print_role(row: Row, as_json: bool) -> None:
    if as_json:
        output.show_json([row])
        return
    click.secho(f"role {row['role']}", bold=True)
    for finding in row["findings"]:
        click.echo(f"  * {finding}")
    if row["standings"]:
        click.echo("")
        _print_table("allocation order", row["standings"], _ORDER_COLUMNS)


def _further_findings(row: Row, entry: Row) -> list[str]:
    """Omit the findings that repeat the first line, or that concern the owner's other jobs."""
    names = {repr(each["name"]) for each in row["requests"]} if entry["job"] else set()
    said = entry["reason"] if entry["start_time"] is None else ""
    return [
        each
        for each in row["findings"]
        if not (said and each.endswith(said))
        and min(filter(each.__contains__, names), key=each.index, default=None)
        in (None, repr(entry["job"]))
    ]


def _print_findings(findings: Sequence[str]) -> None:
    for finding in findings:
        click.echo(output.printable(f"  * {finding}"))


def _print_framework(row: Row, now: float) -> None:
    suffix = f" ({row['framework_id']})" if row["framework_id"] else ""
    click.secho(output.printable(f"{row['name']}{suffix}"), bold=True)
    _print_findings(row["findings"])
    if row["standings"]:
        click.echo("")
        _print_table("allocation order", row["standings"], _ORDER_COLUMNS)
    if row["requests"]:
        click.echo("")
        _print_table("requests", row["requests"], _REQUEST_COLUMNS)
    if row["refusals"]:
        click.echo("")
        _print_table("skipped or rejected", row["refusals"], _refusal_columns(now))
    click.echo("")


def _print_table(title: str, rows: Sequence[Row], columns: Sequence[Column]) -> None:
    click.echo(f"  {title}:")
    output.show(rows, columns, as_json=False, empty="")


_REQUEST_COLUMNS = [
    Column("NAME", lambda row: row["name"] or ""),
    Column("COUNT", lambda row: str(row["count"]), right=True),
    Column("EACH", lambda row: output.amounts(row["resources"])),
]


def _format_rank(row: Row) -> str:
    return f"{row['position']}/{row['contenders']}" if row["position"] else "-"


_ORDER_COLUMNS = [
    Column("ROLE", lambda row: row["role"]),
    Column("FRAMEWORK", lambda row: row["framework_id"] or ""),
    Column("RANK", _format_rank, right=True),
    Column("USAGE", lambda row: f"{row['share']:.1%}", right=True),
    Column("WEIGHT", lambda row: f"{row['weight']:g}", right=True),
    Column("HELD", lambda row: output.amounts(row["held"])),
    Column("MIN-SHARE", lambda row: output.amounts(row["guarantee"])),
    Column("UNMET", lambda row: output.amounts(row["lacking"])),
]


def _refusal_columns(now: float) -> list[Column]:
    return [
        Column("REASON", lambda row: row["code"]),
        Column("COUNT", lambda row: str(row["count"]), right=True),
        Column("LAST", lambda row: output.age(row["last"], now), right=True),
        Column("AGENT", lambda row: row["agent_id"] or "", lambda row: tail(row["agent_id"] or "")),
        Column("MESSAGE", lambda row: row["message"]),
    ]
