"""The `mesos-py mapreduce status` command, which shows a job and its tasks."""

from __future__ import annotations

import time
from collections.abc import Sequence

import click

from frameworks.mapreduce.cli.options import json_option, tracker_of, tracker_option
from frameworks.mapreduce.core.views import JobView, TaskView


@click.command(short_help="Show a job and its tasks.")
@tracker_option
@click.option("--all", "every", is_flag=True, help="Show all tasks instead of the first 100.")
@json_option
@click.argument("job")
def command(tracker: str | None, every: bool, as_json: bool, job: str) -> int:
    """Show the progress of JOB, why it failed, and each task's host, locality, attempts and run
    time.

    Without --all, failed, running and waiting tasks come first. Exits with 1 if the job failed or
    was killed.
    """
    from frameworks.mapreduce.cli import rows
    from frameworks.mapreduce.client import connect
    from mesos_py.cli.output import show_json

    with connect(tracker_of(tracker)) as client:
        view = client.view(job)
        tasks = client.tasks(job)
    if as_json:
        show_json([{**rows.job_json(view), "tasks": [rows.to_builtins(task) for task in tasks]}])
    else:
        show_job(view, tasks, time.time(), None if every else 100)
    return 1 if view.state in ("failed", "killed") else 0


def show_job(
    view: JobView, tasks: Sequence[TaskView], now_s: float, limit: int | None = None
) -> None:
    """Print a job summary and task table to stdout."""
    from frameworks.mapreduce.cli import rows
    from frameworks.mapreduce.cli.display import format_progress
    from frameworks.mapreduce.client import report
    from mesos_py.cli.output import show

    if view.state == "failed":
        for line in report.failure_lines(view, tasks):
            click.echo(line)
        click.echo("")
    click.echo(f"{view.job_id}  {view.name}  ({view.user}, priority {view.priority})")
    state = [
        ("state", view.state + (f": {view.why}" if view.why and view.state != "failed" else "")),
        ("progress", format_progress(view)),
        ("waiting", view.waiting_for),
        ("trouble", report.format_trouble(view.trouble, now_s) if view.trouble else ""),
        ("excluded", ", ".join(view.excluded)),
        ("submitted", rows.format_time(view.submitted_s)),
        ("ended", rows.format_time(view.ended_s)),
        ("locality", format_locality(view)),
        ("output", view.output),
    ]
    for name, text in state:
        if text:
            click.echo(f"  {name + ':':<11}{text}")
    for line in report.counter_lines(view.counters):
        click.echo(line)
    if tasks:
        click.echo("")
    shown = list(tasks) if limit is None else sort_by_state(tasks)[:limit]
    show([rows.task_row(task, now_s) for task in shown], rows.TASK_COLUMNS, as_json=False, empty="")
    if len(shown) < len(tasks):
        click.echo(f"({len(tasks) - len(shown)} more tasks: --all shows them)")


def sort_by_state(tasks: Sequence[TaskView]) -> list[TaskView]:
    """Sort tasks by state: failed, running, waiting, then done."""
    order = {"failed": 0, "running": 1, "committing": 1, "waiting": 2, "done": 3}
    return sorted(tasks, key=lambda task: order[task.state])


def format_locality(view: JobView) -> str:
    """Summarize the data locality of the map attempts."""
    maps = view.maps
    known = maps.on_host + maps.on_rack + maps.elsewhere
    if not known:
        return ""
    return (
        f"{100 * maps.on_host // known}% of {known} attempts data-local, {maps.on_rack} "
        f"rack-local, {maps.elsewhere} off-rack"
    )
