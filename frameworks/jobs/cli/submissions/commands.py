"""Click definitions of the commands that make, list and control submissions."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final

import click

from frameworks.jobs.cli import display, live_usage, waiting
from frameworks.jobs.cli.connection import has_timeout
from frameworks.jobs.cli.session import Session, wait_options, with_session
from frameworks.jobs.cli.submissions import results, tables, targets
from frameworks.jobs.cli.submissions.targets import Target
from frameworks.jobs.protocol import Json, job_path
from mesos_py.base.exit_codes import Exit
from mesos_py.base.human_units import counted
from mesos_py.cli.after_option import after_option, from_option
from mesos_py.cli.notify_options import NOTIFY_OPTIONS, notify_field, notify_options
from mesos_py.cli.options import DURATION, dry_run_option
from mesos_py.cli.queue_options import queue_options
from mesos_py.config.help_sections import SectionedCommand
from mesos_py.errors import InvalidValue, Unavailable

if TYPE_CHECKING:
    from frameworks.jobs.client import Receipt

_numbers_argument: Final = click.argument("numbers", nargs=-1, required=True, metavar="NUMBER...")
_index_option: Final = click.option(
    "-i",
    "--index",
    "indices",
    multiple=True,
    metavar="LIST",
    help="Only these indices, such as 2-5,9. Repeatable.",
)


@click.command(
    cls=SectionedCommand,
    sections={
        "Queue": "--after --from --hold --start-at --front",
        "Notifications": "--notify --notify-on --notify-via",
    },
)
@click.argument("file", type=click.Path(readable=False, allow_dash=True))
@after_option()
@from_option()
@queue_options()
@notify_options
@click.option(
    "--request-id",
    metavar="ID",
    help="Submit nothing if one of your submissions has this ID, and print that one's number.",
)
@wait_options("the submission ends, and exit with its result")
@with_session
def submit(
    session: Session, file: str, after: tuple[str, ...], request_id: str | None, **controls: Any
) -> int:
    """Queue a one-off batch job, and print its number.

    \b
    Examples:
      first=$(mesos-py job submit prepare.toml)
      mesos-py job submit train.toml --after $first --wait

    FILE is a job file, or - for stdin. `name` and `type` are optional, and names may repeat.
    """
    import secrets

    client = session.client
    controls["notify"] = notify_field({key: controls.pop(key) for key in NOTIFY_OPTIONS})
    parents = targets.dependencies(client, after)
    if controls["outputs_from"] is not None:
        controls["outputs_from"] = targets.source(client, controls["outputs_from"])
    request_id = secrets.token_hex(8) if request_id is None else request_id
    try:
        receipt = client.submit(file, after=parents, request_id=request_id, **controls)
    except Unavailable, KeyboardInterrupt:
        display.say(f"to try again without submitting twice, pass --request-id {request_id}")
        raise
    return report_new(session, receipt)


def report_new(session: Session, receipt: Receipt) -> int:
    """Print a new submission's number, wait for it if requested, and return the exit code."""
    if not session.as_json:
        click.echo(receipt.number)
    for text in receipt.warnings:
        display.say(f"warning: {text}")
    found = [targets.find(session.client, str(receipt.number))] if session.wait else []
    return _finish(session, found, receipt._asdict(), waits=session.wait)


@click.command()
@click.argument("numbers", nargs=-1, metavar="[NUMBER]...")
@click.option("--name", help="Only submissions with this name.")
@click.option("--owner", metavar="PRINCIPAL", help="Only submissions of this owner.")
@click.option("--user", help="Only submissions that run as this Unix user.")
@click.option("--role", help="Only submissions in this role.")
@click.option("--active/--ended", default=None, help="Only active, or only ended submissions.")
@click.option(
    "--since", metavar="TIME", help="Only those active since then, such as 2d or 2030-01-31."
)
@click.option("--until", metavar="TIME", help="Only those submitted by then.")
@click.option(
    "--records/--no-records", default=None, help="Show each index.  [default: with NUMBER]"
)
@with_session
def submissions(
    session: Session, numbers: tuple[str, ...], records: bool | None, **filters: Any
) -> None:
    """List submissions, or show the state of their indices.

    \b
    Examples:
      mesos-py job submissions --active  # the queue
      mesos-py job submissions 41        # each index of one submission
    """
    from mesos_py.cli.history import moment

    for key in ("since", "until"):
        if filters[key] is not None:
            filters[key] = moment(f"--{key}", filters[key])
    found = targets.find_all(session.client, numbers)
    listing = session.client.submissions(
        [each.submission.number for each in found] or None,
        records=bool(numbers) if records is None else records,
        **filters,
    )
    tables.show(results.narrowed(listing.submissions, found), as_json=session.as_json)


@click.command()
@_numbers_argument
@click.option(
    "--wait-timeout",
    "wait_timeout_s",
    type=DURATION,
    help="Exit with code 124 after this time. The submissions are not affected.",
)
@with_session
def wait(session: Session, numbers: tuple[str, ...]) -> int:
    """Wait until submissions end.

    \b
    Examples:
      mesos-py job wait 41 42
      mesos-py job wait grid  # all overlapping runs of this name

    Exits with code 1 unless all have succeeded. An outage of the master does not end the wait.
    If you give --timeout, it also sets --wait-timeout.
    """
    if session.wait_timeout_s is None and has_timeout():
        session = session._replace(wait_timeout_s=session.timeout_s)
    return _finish(session, targets.find_all(session.client, numbers), {}, waits=True)


@click.command()
@_numbers_argument
@_index_option
@click.option("--grace", "grace_s", type=DURATION, help="Kill the tasks after at most this long.")
@dry_run_option
@with_session
def cancel(
    session: Session, numbers: tuple[str, ...], indices: tuple[str, ...], grace_s: float | None
) -> int:
    """Cancel submissions, or some of their indices.

    \b
    Examples:
      mesos-py job cancel 41
      mesos-py job cancel 41 --index 50-99
    """
    return _control(session, numbers, indices, "cancel", grace=grace_s)


@click.command()
@_numbers_argument
@_index_option
@click.option("--failed", is_flag=True, help="Only the indices that failed or were cancelled.")
@click.option(
    "--unreachable",
    is_flag=True,
    help="Stop waiting for unreachable agents, which may still run the tasks, and have their "
    "outputs.",
)
@dry_run_option
@wait_options("the submissions end, and exit with their result")
@with_session
def requeue(
    session: Session,
    numbers: tuple[str, ...],
    indices: tuple[str, ...],
    failed: bool,
    unreachable: bool,
) -> int:
    """Run the indices of submissions again.

    \b
    Examples:
      mesos-py job requeue 41 --failed --wait
      mesos-py job requeue 41 --unreachable

    Without either option, this also repeats the indices that succeeded, and restarts those that
    run. With --unreachable, NUMBER can also be the name of any batch job.

    A task on an unreachable agent cannot be stopped, so it may still run beside its replacement.
    """
    if unreachable and (failed or indices):
        raise click.UsageError("--unreachable cannot be combined with --failed or --index")
    if unreachable:
        return _requeue_unreachable(session, numbers)
    return _control(session, numbers, indices, "requeue", failed=failed)


def _requeue_unreachable(session: Session, texts: Sequence[str]) -> int:
    client, changes = session.client, []
    names = {targets.job_name(client, text, changes=True): text for text in texts}
    if session.dry_run:
        return session.show_effects(session.post(job_path(e, "requeue-unreachable")) for e in names)
    for name, text in names.items():
        count = client.request("POST", job_path(name, "requeue-unreachable"), body={})["count"]
        changes.append({"job": name, "count": count})
        if not session.as_json:
            click.echo(f"{text}: gave up {counted(count, 'unreachable task')}")
    code = Exit.OK
    for name in names if session.wait else ():
        goal = waiting.current_goal(client.request("GET", job_path(name), {"limit": "0"}))
        code = waiting.wait(client, name, goal, session.wait_timeout_s)[0] or code
    if session.as_json:
        display.show_json({"changes": changes})
    return code


def show_status(session: Session, named: Sequence[Target], limit: int | None) -> int:
    """Run `job status` for submissions."""
    code = results.wait(session.client, named, session.wait_timeout_s) if session.wait else Exit.OK
    found = results.read(session.client, named)
    for each in found:
        each.counts, count = tables.row_of(each)["counts"], len(each.records)
        each.run_counts = tables.run_counts(each)
        del each.records[1000 if limit is None else limit :]
        live_usage.add_to_submission(session.client, each)
        if limit is None and len(each.records) < count:
            display.say(f"listed {len(each.records)} of {count} indices; raise --limit")
    tables.show(found, as_json=session.as_json)
    return code


def _control(
    session: Session, numbers: Sequence[str], indices: Sequence[str], action: str, **body: object
) -> int:
    # Look up all submissions first, so that a mistyped number fails before anything changes.
    found = targets.find_all(session.client, numbers, live=action == "cancel", changes=True)
    given = ",".join(indices) if indices else None
    replies, changes = [], []
    for submission, selection in [(e.submission, e.selection(given)) for e in found]:
        number = submission.number
        text = None if selection is None else str(selection)
        try:
            replies.append(session.post(f"/submissions/{number}:{action}", indices=text, **body))
        except InvalidValue as error:
            if error.field != "indices":
                raise
            raise InvalidValue("--index", error.value, error.reason) from None
        changes.append({"number": number, "count": (count := replies[-1]["count"])})
        if not (session.as_json or session.dry_run):
            verb = "cancelled" if action == "cancel" else "requeued"
            noun = "index" if count == 1 else "indices"
            part = "" if count == submission.count == 1 else f"{count} {noun} of "
            click.echo(f"{verb} {part}submission {number}")
    if session.dry_run:
        return session.show_effects(replies)
    return _finish(session, found, {"changes": changes}, waits=session.wait)


def _finish(session: Session, found: Sequence[Target], reply: Json, *, waits: bool) -> int:
    code = results.wait(session.client, found, session.wait_timeout_s) if waits else Exit.OK
    if session.as_json:
        # Skip the final read after a timeout, because the master may be unreachable.
        if waits and code != Exit.TIMED_OUT:
            reply["submissions"] = list(map(tables.row_of, results.read(session.client, found)))
        display.show_json(reply)
    return code


ALL: Final = (submit, submissions, wait, cancel, requeue)
