"""The commands that hold, reorder and extend work."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

import click

from frameworks.jobs.cli import display
from frameworks.jobs.cli.session import Session, with_session
from frameworks.jobs.cli.submissions import targets
from mesos_py.base.exit_codes import Exit
from mesos_py.cli.options import TIME_LIMIT, dry_run_option, open_master
from mesos_py.cli.output import printable
from mesos_py.cli.queue_options import start_time
from mesos_py.cli.work import only
from mesos_py.config.types import duration_text
from mesos_py.errors import Conflict, InvalidValue, NotFound
from mesos_py.model.work_names import TASK_ID, Work

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient
    from mesos_py.v1.types_pb2 import Task

_numbers_argument: Final = click.argument("numbers", nargs=-1, required=True, metavar="NUMBER...")


@click.command()
@_numbers_argument
@dry_run_option
@with_session
def hold(session: Session, numbers: tuple[str, ...]) -> int:
    """Keep submissions from starting until they are released.

    \b
    Examples:
      mesos-py job hold 41 42

    Tasks that already run are not affected. If you hold another user's work, that user cannot
    release it.
    """
    return _control(session, numbers, "hold", "is on hold")


@click.command()
@_numbers_argument
@dry_run_option
@with_session
def release(session: Session, numbers: tuple[str, ...]) -> int:
    """Remove the hold or the start time of submissions.

    \b
    Examples:
      mesos-py job release 41 42
    """
    return _control(session, numbers, "release", "is released")


@click.command()
@_numbers_argument
@click.option("--until", required=True, metavar="TIME", help="The earliest start.")
@dry_run_option
@with_session
def defer(session: Session, numbers: tuple[str, ...], until: str) -> int:
    """Hold submissions until a time.

    \b
    Examples:
      mesos-py job defer 41 --until +2h
      mesos-py job defer 41 --until 2030-01-31T22:00
    """
    return _control(session, numbers, "defer", "is deferred", start_at=start_time("--until", until))


@click.command()
@_numbers_argument
@dry_run_option
@with_session
def front(session: Session, numbers: tuple[str, ...]) -> int:
    """Move submissions to the front of their owner's queue.

    \b
    Examples:
      mesos-py job front 57

    Nothing is killed. The owner's services, interactive work and higher priorities still go first.
    """
    return _control(session, numbers, "front", "moved to the front")


def _control(
    session: Session, numbers: Sequence[str], action: str, result: str, **body: object
) -> int:
    # Look up all submissions first, so that a mistyped number fails before anything changes.
    found = targets.find_all(session.client, numbers, live=True, changes=True)
    for submission, index in found:
        if index is not None:
            reason = f"is one index; name the whole submission, {submission.number}"
            raise InvalidValue("NUMBER", f"{submission.number}_{index}", reason)
    if action == "front":
        # The latest move wins, so begin with the submission that is to start last.
        found.reverse()
    replies, changes, code = [], [], Exit.OK
    for number in (each.submission.number for each in found):
        try:
            replies.append(session.post(f"/submissions/{number}:{action}", **body))
        except Conflict as error:
            # One submission that has just started must not leave the rest of a sweep unchanged.
            display.say(f"error: {error.message}")
            code = Exit.NEGATIVE
            continue
        changes.append({"number": number, "count": replies[-1]["count"]})
        if not (session.as_json or session.dry_run):
            rest = "" if changes[-1]["count"] else ", but has no task that waits to start"
            click.echo(f"submission {number} {result}{rest}")
    if session.dry_run:
        session.show_effects(replies)
    elif session.as_json:
        display.show_json({"changes": changes})
    return code


@click.command()
@click.argument("work", metavar="NUMBER|NAME")
@click.argument("seconds", metavar="DURATION", type=TIME_LIMIT)
@click.option(
    "--force",
    is_flag=True,
    help="As an operator, ignore the role's maximum, booked starts and the calendar.",
)
@dry_run_option
@with_session
def extend(session: Session, work: str, seconds: float, force: bool) -> None:
    """Add time to the time limit of running work.

    \b
    Examples:
      mesos-py job extend 41 2h       # a submission
      mesos-py job extend 41_3 2h     # one index of an array
      mesos-py job extend shell 30m   # by name, or a task by its ID

    Tasks that start later, including retries, get the original limit.
    """
    if seconds <= 0:
        raise InvalidValue("DURATION", seconds, "must be more than 0")
    from mesos_py.cli import instances

    with open_master(session.master, session.timeout_s) as operator:
        # A submission's task is extended as its index, so that the submission knows the new limit.
        is_of_job = TASK_ID.fullmatch(work) is not None
        found = instances.lookup(operator, work, live=True, needs_job=is_of_job)
        run = only(found.works, work) if found.works else None
        is_numbered = run is not None and run.match != "job"
        if run is not None and run.number is not None and is_numbered and not session.dry_run:
            index = targets.load(session.client, [run])[0].only
            count = session.client.extend(run.number, seconds, index=index, force=force)
        else:
            tasks = (
                _running(operator, run, work)
                if run
                else [instances.only_live_task(operator, found, work)]
            )
            if session.dry_run:
                effects = operator.check_extension(tasks, seconds, force=force)
                session.show_effects([{"effects": effects}])
                return
            operator.extend_tasks(tasks, seconds, force=force)
            count = len(tasks)
    if session.as_json:
        display.show_json({"count": count, "seconds": seconds})
    else:
        detail = f" ({count} running tasks)" * (count > 1)
        click.echo(printable(f"extended {work} by {duration_text(seconds)}{detail}"))


def _running(operator: OperatorClient, job: Work, text: str) -> list[Task]:
    from mesos_py.cli.instances import belongs
    from mesos_py.model.task_states import TASK_RUNNING

    prefix = job.task_prefix + ("" if job.only is None else f"{job.only}.")
    tasks = [each for each in operator.tasks(search=prefix) if belongs(each, prefix)]
    if not (running := [each for each in tasks if each.state == TASK_RUNNING]):
        raise NotFound("job or task", text, "is not running")
    return running


ALL: Final = (hold, release, defer, front, extend)
