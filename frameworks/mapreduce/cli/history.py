"""The `mesos-py mapreduce history` command, which lists finished jobs."""

from __future__ import annotations

import time

import click

from frameworks.mapreduce.cli.options import json_option


@click.command(short_help="List finished jobs from a state directory.")
@click.option("--state", metavar="URL", required=True, help="The tracker's state directory.")
@click.option(
    "-n",
    "count",
    type=click.IntRange(1),
    default=100,
    show_default=True,
    help="Number of recent jobs to list.",
)
@json_option
@click.argument("job", required=False)
def command(state: str, count: int, as_json: bool, job: str | None) -> None:
    """List finished jobs, or show the outcome and tasks of JOB.

    Reads --state directly, so the tracker does not need to be running.
    """
    from frameworks.mapreduce.cli import rows
    from frameworks.mapreduce.cli.status import show_job
    from frameworks.mapreduce.tracker.state.store import Store
    from mesos_py.cli.output import show, show_json

    store = Store(state)
    now_s = time.time()
    if job is None:
        views = [summary.view for summary in store.summaries(count)]
        found = [rows.job_json(view) if as_json else rows.job_row(view, now_s) for view in views]
        show(found, rows.JOB_COLUMNS, as_json=as_json, empty="no finished jobs")
        return
    view, tasks = store.summary(job).view, store.tasks(job)
    if as_json:
        show_json([{**rows.job_json(view), "tasks": [rows.to_builtins(task) for task in tasks]}])
    else:
        show_job(view, tasks, now_s, 100)
