"""The `mesos-py explain` command, which shows the reasons for allocation decisions."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

import click

from mesos_py.cli import completers, output, queue_text
from mesos_py.cli.names import tail
from mesos_py.cli.options import json_option, with_master
from mesos_py.cli.output import Column, Row
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.cli.work import request, resolve_if_available
from mesos_py.errors import Conflict, MesosPyError, NotFound
from mesos_py.model.work_names import NUMBER, Work

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient
    from mesos_py.v1.operator_pb2 import Response

_MAX_ANSWERS: Final = 5


@click.command(short_help=SUMMARIES["explain"])
@click.argument(
    "subject", metavar="[NUMBER|FRAMEWORK|TASK]", required=False, shell_complete=completers.either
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
      mesos-py explain train            # a task or framework
      mesos-py explain --role research  # a role

    Without an argument, explain all frameworks. Identify a task that has not been launched yet by
    the name of its resource request, such as the --name of `mesos-py run`. The name of a job also
    shows what it waits for, such as the jobs in its `after`.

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
    queue = queue_text.fetch(client) if subject else None
    named = _resolve(client, subject) if subject else None
    positions = _find_in_queue(queue["entries"], subject, named) if queue and subject else []
    entries = [queue["entries"][each] for each in positions] if queue else []
    answer = [line for each in positions if queue for line in queue_text.answer(queue, each)]
    found = _explain_entries(client, entries, subject, named)
    listed = [rows.explain_row(each) | ({"answer": answer} if answer else {}) for each in found]
    if not listed:
        _warn_of_suspect_registry(client)
    if as_json:
        output.show_json(listed)
    elif not listed:
        click.echo("no framework is connected", err=True)
    else:
        now = time.time()
        for line in answer:
            click.echo(line)
        for row in listed:
            if entries and not verbose and subject != row["framework_id"]:
                _print_findings(_further_findings(row, entries[0]))
            else:
                _print_framework(row, now)


def _resolve(client: OperatorClient, subject: str) -> Work | None:
    try:
        found = resolve_if_available(client, subject, live=True)
    except MesosPyError:
        # Ignore the error, because the subject may be a task or a framework.
        return None
    return None if found is None or found.match == "task" else found


def _find_in_queue(entries: Sequence[Row], subject: str, work: Work | None) -> list[int]:
    """Return the positions of the entries that `subject` names, with waiting work first."""

    def matching(key: str, value: object) -> list[int]:
        return [position for position, each in enumerate(entries) if each[key] == value]

    if work is not None and not work.is_guess:
        found = matching("number", work.number) if work.number else matching("job", work.job)
        # A job that is not queued may share its name with an attached run.
        found = found or [e for e in matching("name", subject) if not entries[e]["job"]]
    else:
        # A public queue also lists work that the resolver hides from the caller.
        match = NUMBER.fullmatch(subject)
        found = matching("job", subject) or (matching("number", int(match[1])) if match else [])
    if not found and (work is None or work.is_guess):
        named = matching("name", subject) + matching("framework_id", subject)
        found = [each for each in named if entries[each]["framework_id"] is not None]
    return sorted(found, key=lambda each: entries[each]["state"] == "running")[:_MAX_ANSWERS]


def _explain_entries(
    client: OperatorClient, entries: Sequence[Row], subject: str | None, work: Work | None
) -> Sequence[Response.Explain.Framework]:
    """Fetch the details of `subject`, which has these entries in the queue."""
    from mesos_py.v1.operator_pb2 import Response

    job = entries[0]["job"] if entries and entries[0]["framework_id"] != subject else None
    if work is not None and work.match == "job":
        job = job or work.job
    number = work.number if work is not None and not entries else None
    try:
        if number is None or not NUMBER.fullmatch(subject or "") or client.tasks(task_id=subject):
            return _fetch_explanations(client, job or subject)
    except (NotFound, Conflict) as error:
        if entries and isinstance(error, NotFound):
            return [Response.Explain.Framework(name=entries[0]["name"])]
        if number is None:
            raise
    query = {"number": str(number), "records": "false"}
    return [
        Response.Explain.Framework(
            name=f"submission {number}",
            findings=[f"its state is {each['state']}; see `mesos-py job status {number}`"],
        )
        for each in request(client, "GET", "/submissions", query)["submissions"]
    ]


def _warn_of_suspect_registry(client: OperatorClient) -> None:
    from mesos_py.v1.operator_pb2 import Call

    if warning := client.execute(Call(type=Call.GET_MASTER)).get_master.registry_warning:
        click.echo(output.printable(warning), err=True)


def _fetch_explanations(
    client: OperatorClient, subject: str | None
) -> Sequence[Response.Explain.Framework]:
    from mesos_py.cli import find

    if subject is None:
        return client.explain()
    try:
        return client.explain(framework_id=find.framework(client, subject).id.value)
    except NotFound:
        pass
    # The master knows an unlaunched task only by its resource request.
    waiting = [
        each for each in client.explain() if any(wanted.name == subject for wanted in each.requests)
    ]
    if waiting:
        return waiting
    work = _resolve(client, subject)
    if work is not None and work.match == "job" and (held := _explain_job(client, work)):
        return held
    try:
        found = find.task(client, work.task_prefix if work and "@" in subject else subject)
    except NotFound:
        reason = "no match by id, name or id prefix; for older tasks, see `tasks --all`"
        raise NotFound("framework or task", subject, reason) from None
    except Conflict:
        # Several tasks match. The tasks of a job share the job's name, so explain their framework
        # if they all have the same one.
        prefix = work.task_prefix if work and work.match == "job" else ""
        tasks = client.tasks(search=prefix or subject)
        owners = {each.framework_id.value for each in tasks if prefix or each.name == subject}
        if len(owners) != 1:
            raise
        return client.explain(framework_id=owners.pop())
    return client.explain(found.framework_id.value, found.task_id.value)


def _explain_job(client: OperatorClient, work: Work) -> list[Response.Explain.Framework]:
    """Return the job scheduler's reasons for holding back a job, such as a dependency."""
    from mesos_py.v1.operator_pb2 import Response

    if work.job is None:
        return []
    if not (job := request(client, "GET", f"/jobs/{work.job}", {"limit": "0"}))["waits"]:
        return []
    found = Response.Explain.Framework(name=f"job {work.job}")
    found.findings.extend(dict.fromkeys(each["reason"] for each in job["waits"]))
    found.framework_id.value = next(iter(job["framework_ids"]), "")
    return [found]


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


def _print_table(title: str, listed: Sequence[Row], columns: Sequence[Column]) -> None:
    click.echo(f"  {title}:")
    output.show(listed, columns, as_json=False, empty="")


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
