"""The `mesos-py mapreduce kill` command."""

from __future__ import annotations

import getpass

import click

from frameworks.mapreduce.cli.options import tracker_of, tracker_option


@click.command(short_help="Kill a job.")
@tracker_option
@click.argument("jobs", nargs=-1, required=True, metavar="JOB...")
def command(tracker: str | None, jobs: tuple[str, ...]) -> None:
    """Kill jobs and remove their partial output.

    Finished jobs are not affected.
    """
    from frameworks.mapreduce.client import connect

    with connect(tracker_of(tracker)) as client:
        for job in jobs:
            client.kill(job, f"killed by {getpass.getuser()}")
            click.echo(job)
