"""The commands that show the record of a submission, and that repeat a submission."""

from __future__ import annotations

from typing import Final

import click

from frameworks.jobs.cli import display
from frameworks.jobs.cli.session import Session, wait_options, with_session
from frameworks.jobs.cli.submissions import commands, targets
from mesos_py.cli.options import dry_run_option


@click.command()
@click.argument("number")
@with_session
def record(session: Session, number: str) -> None:
    """Print what made a submission's results, as JSON.

    \b
    Examples:
      mesos-py job record 41_7

    The record has the command, the parameters, the resources, the Git commit, the installed
    versions, and each attempt's host and GPU model. `mesos-py cp` writes it beside the results.
    """
    submission, index = targets.find(session.client, number)
    display.show_json(session.client.record(submission.number, index))


@click.command()
@click.argument("number")
@click.option("--name", help="Name of the new submission.  [default: NAME-rerun]")
@dry_run_option
@wait_options("the new submission ends, and exit with its result")
@with_session
def rerun(session: Session, number: str, name: str | None) -> int:
    """Repeat a submission or one index as a new submission, and print its number.

    \b
    Examples:
      mesos-py job rerun 41_7 --wait

    The new submission has the same code, parameters and versions, and starts without the earlier
    one's outputs. To continue a submission from its outputs, use `job requeue`.
    """
    submission, index = targets.find(session.client, number)
    if session.dry_run:
        path = f"/submissions/{submission.number}:rerun"
        return session.show_effects([session.post(path, index=index, name=name)])
    return commands.report_new(session, session.client.rerun(submission.number, index, name=name))


ALL: Final = (record, rerun)
