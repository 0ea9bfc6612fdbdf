"""Click definitions of the `mesos-py flow` subcommands."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

import click

from frameworks.flow.cli.options import SECTIONS, job_options, run_options
from mesos_py.base.state_directories import home_or_state_directory
from mesos_py.cli.options import DURATION, master_option, role_option
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.config.help_sections import SectionedCommand
from mesos_py.telemetry.logs import FORMATS, LEVELS

STATE_DIRECTORY: Final = home_or_state_directory("flow")

state_option = click.option(
    "--state-dir",
    type=click.Path(path_type=Path, file_okay=False),
    default=STATE_DIRECTORY,
    show_default=True,
    envvar="MESOS_PY_FLOW_STATE_DIR",
    show_envvar=True,
    help="Directory of the queue's database and socket.",
)
policy_option = click.option(
    "--policy",
    default="quincy",
    show_default=True,
    metavar="NAME",
    help="spread, quincy (data locality), network (measured bandwidth) or a plug-in.",
)
rack_option = click.option(
    "--rack-attribute",
    default="rack",
    show_default=True,
    metavar="NAME",
    help="Agent attribute that holds the rack name.",
)
user_option = click.option(
    "--user", help="User to run tasks as.  [default: the identity's, or yours]"
)
json_option = click.option("--json", "as_json", is_flag=True, help="Print one JSON object.")


@click.group(short_help=SUMMARIES["flow"])
def command() -> None:
    """Run and queue jobs that are placed by min-cost flow.

    \b
    Examples:
      mesos-py flow run --policy spread -n 8 -- hostname
      mesos-py flow serve &
      mesos-py flow submit -n 100 --restartable -- ./work.sh
      mesos-py flow status

    See docs/reference/engines/flow.md for the policies and the job file.
    """


@command.command(
    "run",
    cls=SectionedCommand,
    sections=SECTIONS,
    context_settings={"allow_interspersed_args": False},
)
@master_option
@role_option
@user_option
@policy_option
@rack_option
@job_options
@run_options
def run(master: str | None, **options: Any) -> int:
    """Run one job and stream its output. This needs no `flow serve`.

    \b
    Examples:
      mesos-py flow run --policy spread -n 8 --cpus 0.5 -- hostname
      mesos-py flow run --policy quincy --input node3,node7:20GB -- ./scan.sh
      mesos-py flow run --policy network -n 4 --bandwidth 500 -- ./copy.sh

    A single argument runs in a shell; several are executed directly. The exit code is that of the
    lowest-numbered task that failed. Ctrl-C kills the tasks.
    """
    from frameworks.flow.cli.loading import require_extra

    require_extra()
    from frameworks.flow.cli.single_job import run_job

    return run_job(master, options)


@command.command("serve")
@master_option
@state_option
@policy_option
@rack_option
@click.option("--name", default="flow", show_default=True, help="Framework name.")
@role_option
@user_option
@click.option(
    "--solver",
    type=click.Choice(["race", "ortools"]),
    default="race",
    show_default=True,
    help="Race the incremental solver against OR-Tools on hard rounds, or use only OR-Tools.",
)
@click.option(
    "--solver-timeout",
    "solver_timeout_s",
    type=DURATION,
    default="60s",
    show_default=True,
    help="Time limit for one network. The round is then repeated without preemption.",
)
@click.option("--log-level", type=click.Choice(list(LEVELS)), default="info", show_default=True)
@click.option("--log-format", type=click.Choice(list(FORMATS)), default="text", show_default=True)
def serve(master: str | None, **options: Any) -> None:
    """Run the job queue.

    Jobs are stored before they are accepted. If this process stops or is killed, their tasks keep
    running, and the next `serve` with the same --state-dir continues within a week.
    """
    from frameworks.flow.cli.loading import require_extra

    require_extra()
    from frameworks.flow.cli.serving import run_server

    run_server(master, options)


@command.command(
    "submit",
    cls=SectionedCommand,
    sections=SECTIONS,
    context_settings={"allow_interspersed_args": False},
)
@state_option
@job_options
@click.option("--wait", is_flag=True, help="Wait for the job, and exit with its exit code.")
def submit(state_dir: Path, wait: bool, **options: Any) -> int:
    """Add a job to the queue and print its ID.

    \b
    Examples:
      mesos-py flow submit -n 100 --cpus 2 --mem 4GB --restartable -- ./work.sh
      mesos-py flow submit --file scan.toml --wait

    A single argument runs in a shell; several are executed directly. Read a task's output with
    `mesos-py logs TASK`.
    """
    from frameworks.flow.cli.submitting import submit_job

    return submit_job(state_dir, options, wait=wait)


@command.command("status")
@state_option
@json_option
@click.argument("job", required=False)
def status(state_dir: Path, as_json: bool, job: str | None) -> None:
    """List the jobs in the queue, or the tasks of JOB."""
    from frameworks.flow.cli.display import show_job, show_status
    from frameworks.flow.service.client import QueueClient

    if job is None:
        show_status(QueueClient(state_dir).status(), as_json=as_json)
    else:
        show_job(QueueClient(state_dir).job(job, tasks=True), as_json=as_json)


@command.command("kill")
@state_option
@click.argument("jobs", metavar="JOB...", nargs=-1, required=True)
def kill(state_dir: Path, jobs: tuple[str, ...]) -> None:
    """Kill jobs. This returns once the request is stored; tasks get their grace period."""
    from frameworks.flow.service.client import QueueClient

    client = QueueClient(state_dir)
    # A mistyped ID must not leave the request half done.
    for job in jobs:
        client.job(job)
    for job in jobs:
        click.echo(f"{job}: {client.kill(job)['state']}")


@command.command("explain")
@state_option
@json_option
@click.argument("task")
def explain(state_dir: Path, as_json: bool, task: str) -> None:
    """Show why TASK waits or was placed where it is.

    TASK is JOB.INDEX, or a job ID for its first waiting task.
    """
    from frameworks.flow.cli.display import show_explanation
    from frameworks.flow.service.client import QueueClient

    show_explanation(QueueClient(state_dir).explain(task), as_json=as_json)
