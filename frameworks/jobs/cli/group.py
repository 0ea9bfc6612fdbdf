"""Click definitions of the `mesos-py job` subcommands."""

from __future__ import annotations

import functools
from typing import TYPE_CHECKING, Final

import click

from frameworks.jobs.cli import channels, display, live_usage, waiting
from frameworks.jobs.cli.connection import complete_name
from frameworks.jobs.cli.explaining import Explainer
from frameworks.jobs.cli.session import Session, wait_options, with_session
from frameworks.jobs.cli.submissions import commands as submission_commands
from frameworks.jobs.cli.submissions import controls, repeating, targets
from frameworks.jobs.protocol import Json, job_path
from mesos_py.base.exit_codes import Exit
from mesos_py.cli.commands.tasks.exec import command as exec_command
from mesos_py.cli.commands.tasks.logs import command as logs_command
from mesos_py.cli.commands.tasks.signal import index_option, signal_work
from mesos_py.cli.env_option import HELP as VARIABLES_HELP
from mesos_py.cli.env_option import variables_of
from mesos_py.cli.options import DURATION, dry_run_option, with_master
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.config.help_sections import SectionedCommand, SectionedGroup
from mesos_py.errors import InvalidValue, MesosPyError, NotFound

if TYPE_CHECKING:
    from frameworks.jobs.cli import job_file
    from mesos_py.operator import OperatorClient

name_argument: Final = click.argument("name", shell_complete=complete_name)
optional_name_argument: Final = click.argument("name", required=False, shell_complete=complete_name)
if_version_option: Final = click.option(
    "--if-version",
    type=click.IntRange(0),
    metavar="N",
    help="Refuse unless the job is at this version. 0 means that it does not exist.",
)


@click.group(
    cls=SectionedGroup,
    sections={
        "Any job": "apply list status logs start stop delete history exec signal",
        "Services": "endpoints scale restart promote rollback",
        "Submissions": "submit submissions wait cancel requeue rerun record",
        "Queue": "hold release defer front extend",
        "Job files": "export import",
        "Notifications": "test-channel",
        "Volumes": "volumes forget-volume",
    },
    short_help=SUMMARIES["job"],
)
def command() -> None:
    """Run services, batch jobs and schedules that outlive this command.

    \b
    Examples:
      mesos-py job apply web.toml --wait
      mesos-py job status web
      mesos-py job logs -f web

    NAME and NUMBER accept a number, NUMBER_INDEX, a name, NAME@OWNER or a task ID.
    With --wait, the exit code is 1 if the update or run fails, is rolled back or is superseded.
    See docs/reference/job-file.md for the job file.
    """


for _each in (channels.command, *submission_commands.ALL, *controls.ALL, *repeating.ALL):
    command.add_command(_each)
command.add_command(exec_command, "exec")
command.add_command(logs_command, "logs")


@command.command()
@click.argument("file", type=click.Path(readable=False, allow_dash=True))
@click.option("--dry-run", is_flag=True, help="Only show what would change, restart or not fit.")
@click.option("--owner", metavar="PRINCIPAL", help="Change the existing jobs of this owner.")
@click.option("--keep-instances", is_flag=True, help="Do not scale existing services.")
@wait_options()
@if_version_option
@with_session
def apply(session: Session, file: str, owner: str | None, keep_instances: bool) -> int:
    """Create or update jobs from TOML.

    \b
    Examples:
      mesos-py job apply web.toml --dry-run  # show what would change
      mesos-py job apply web.toml --wait     # deploy, and report the result

    FILE holds one job or a [[job]] list. It may also be a directory of .toml files, or - for stdin.
    Secrets are read from the local environment and files. One that is missing here keeps its stored
    value, with a warning, unless its path has changed. The paths in `files` are relative to FILE.

    This file defines a small service:

    \b
    name = "web"
    type = "service"
    command = "exec python3 -m http.server $PORT"
    ports = [{ name = "http" }]
    health = { http = "/" }
    """
    from frameworks.jobs.cli import job_file

    requests = job_file.read_requests(file)
    for body, _, _ in requests:
        body["owner"] = owner
        body["keep_instances"] = keep_instances
        if unread := job_file.unread_sources(body):
            name = body["job"]["name"] + (f"@{owner}" if owner else "")
            job_file.check_sources(unread, _stored_job(session, name))
    if len(requests) == 1:
        return session.finish(_apply(session, requests[0]))
    if session.if_version:
        raise InvalidValue("--if-version", session.if_version, "must be 0 with several jobs")
    changes: list[Json] = []
    for request in requests:
        name = request.body["job"]["name"]
        try:
            changes.append(_apply(session, request))
        except MesosPyError:
            display.say(f"stopped at job {name}, after {len(changes)} of {len(requests)} jobs")
            raise
        for text in changes[-1]["warnings"]:
            display.say(f"warning: {name}: {text}")
    return session.finish_all(changes)


def _stored_job(session: Session, name: str) -> Json:
    try:
        return dict(session.client.request("GET", job_path(name, "export"))["job"])
    except NotFound:
        return {}


def _apply(session: Session, request: job_file.Request) -> Json:
    for text in request.warnings:
        display.say(f"warning: {text}")
    # The shipper makes dry runs of its own, so it decides which requests are dry.
    post, dry_run = (
        functools.partial(session._replace(dry_run=False).post, "/jobs"),
        session.dry_run,
    )
    with session.shipper() as shipper:
        change = shipper.apply(post, request.body, request.file, dry_run=dry_run)
        shipper.describe(change)
    if not session.as_json:
        display.show_applied(change, dry_run=dry_run)
    return change


@command.command("import")
@click.argument("file", type=click.Path(readable=False, allow_dash=True))
@click.option(
    "--format",
    "source",
    type=click.Choice(["marathon", "chronos", "metronome"]),
    help="Format of the input.  [default: detected]",
)
@click.option(
    "--drop", multiple=True, metavar="FIELD", help="Leave out a refused field. Repeatable."
)
@click.option(
    "-o",
    "--output-dir",
    "output",
    type=click.Path(file_okay=False),
    metavar="DIR",
    help="Write one file per job here instead of printing.",
)
@click.option("--force", is_flag=True, help="Overwrite files in --output-dir.")
def import_(
    file: str, source: str | None, drop: tuple[str, ...], output: str | None, force: bool
) -> int:
    """Convert Marathon, Chronos or Metronome JSON to TOML.

    \b
    Examples:
      mesos-py job import app.json > app.toml
      mesos-py job import apps.json -o jobs && mesos-py job apply jobs

    FILE is an app, a group, a job, a list of them or a saved API reply, or - for stdin. No cluster
    is needed. If any field is refused, nothing is converted and the exit code is 2.

    See docs/reference/job-import.md for how each field is converted.
    """
    from frameworks.jobs.cli import importing

    if output == "":
        raise InvalidValue("--output-dir", output, "must not be empty")
    if force and output is None:
        raise click.UsageError("--force requires --output-dir")
    return importing.run(file, source, drop, output, force)


@command.command("list")
@with_session
def list_(session: Session) -> None:
    """List jobs, like `status` without a name.

    \b
    Examples:
      mesos-py job list
    """
    _show_jobs(session)


def _show_jobs(session: Session) -> None:
    jobs = session.client.request("GET", "/jobs")
    session.show(jobs, display.show_jobs)


@command.command()
@optional_name_argument
@click.option(
    "--limit", type=click.IntRange(0), metavar="N", help="Most tasks to list.  [default: 1000]"
)
@wait_options("the latest update or run ends, and exit with its result")
@with_session
def status(session: Session, name: str | None, limit: int | None) -> int:
    """List jobs, or show one and why its instances wait.

    \b
    Examples:
      mesos-py job status      # all jobs
      mesos-py job status web  # the instances of one job
    """
    client, code = session.client, Exit.OK
    if name is None:
        if session.wait or limit is not None:
            raise click.UsageError(f"{'--wait' if session.wait else '--limit'} requires NAME")
        _show_jobs(session)
        return code
    works = targets.resolve(client, name)
    if works[0].match != "job" and works[0].number is not None:
        return submission_commands.show_status(session, targets.load(client, works), limit)
    name = works[0].job or name
    query = {} if limit is None else {"limit": str(limit)}
    job = client.request("GET", job_path(name), query)
    if session.wait:
        goal = waiting.current_goal(job)
        code, last = waiting.wait(session.poller, name, goal, session.wait_timeout_s)
        if last is None:
            return code
        job = client.request("GET", job_path(name), query)
    live_usage.add_to_job(client, job)
    session.show(Explainer(session.client).explained(job), display.show_job)
    if limit is None and len(job["tasks"]) < job["task_count"]:
        display.say(f"listed {len(job['tasks'])} of {job['task_count']} tasks; raise --limit")
    return code


@command.command()
@optional_name_argument
@click.option("--port", metavar="NAME", help="Only the port with this name.")
@with_session
def endpoints(session: Session, name: str | None, port: str | None) -> None:
    """List the addresses of ready instances.

    \b
    Examples:
      mesos-py job endpoints web --port http
    """
    name = name and targets.job_name(session.client, name)
    query = {key: value for key, value in (("job", name), ("port", port)) if value is not None}
    reply = session.client.request("GET", "/endpoints", query)
    if name is not None and not reply["endpoints"]:
        # Report a mistyped port name as an error, because an empty list looks like an outage.
        job = session.client.request("GET", job_path(name, "export"))["job"]
        if port is not None and all(each["name"] != port for each in job.get("ports", ())):
            raise NotFound("port", port, f"job {name} has no port of this name")
    session.show(reply, display.show_endpoints)


@command.command()
@name_argument
@click.option("--diff", is_flag=True, help="Also show each version's changed values and files.")
@with_session
def history(session: Session, name: str, diff: bool) -> int:
    """List a job's versions, runs and events.

    \b
    Examples:
      mesos-py job history web --diff
    """
    reply = session.client.request("GET", session.path(name, "history", changes=False))
    is_complete = not diff or session.compare_files(*reply["versions"])
    session.show(reply, functools.partial(display.show_history, diff=diff))
    return Exit.OK if is_complete else Exit.INCOMPLETE


@command.command()
@name_argument
@click.option(
    "--version", type=click.IntRange(1), metavar="N", help="Version.  [default: the current one]"
)
@with_session
def export(session: Session, name: str, version: int | None) -> None:
    """Print a job's file, without the values of secrets.

    \b
    Examples:
      mesos-py job export web > web.toml
    """
    from frameworks.jobs.cli import toml_output

    query = {} if version is None else {"version": str(version)}
    reply = session.client.request("GET", session.path(name, "export", changes=False), query)
    # TOML is UTF-8 in every locale.
    session.show(reply, lambda _: click.echo(toml_output.as_toml(reply["job"]).encode(), nl=False))


@command.command()
@name_argument
@click.argument("instances", type=click.IntRange(0))
@dry_run_option
@wait_options("all instances are ready")
@if_version_option
@with_session
def scale(session: Session, name: str, instances: int) -> int:
    """Change the number of a service's instances.

    \b
    Examples:
      mesos-py job scale web 8 --wait

    The next `apply` sets the number to that of its file.
    """
    return session.finish(session.post(session.path(name, "scale"), instances=instances), "scaling")


@command.command()
@name_argument
@dry_run_option
@wait_options("the update ends")
@if_version_option
@with_session
def restart(session: Session, name: str) -> int:
    """Replace all instances in a rolling update.

    \b
    Examples:
      mesos-py job restart web --wait
    """
    return session.finish(session.post(session.path(name, "restart")), "restarting")


@command.command()
@name_argument
@dry_run_option
@wait_options("the update ends")
@if_version_option
@with_session
def promote(session: Session, name: str) -> int:
    """Accept an update's canaries and replace the other instances.

    \b
    Examples:
      mesos-py job promote web --wait
    """
    return session.finish(session.post(session.path(name, "promote")), "promoted")


@command.command()
@name_argument
@click.option(
    "--version",
    type=click.IntRange(1),
    metavar="N",
    help="Version to return to, from `job history`.  [default: the previous stable one]",
)
@dry_run_option
@wait_options("the update ends")
@if_version_option
@with_session
def rollback(session: Session, name: str, version: int | None) -> int:
    """Return to an earlier version.

    \b
    Examples:
      mesos-py job rollback web --wait       # to the previous stable version
      mesos-py job rollback web --version 3  # to a version from `job history`
    """
    change = session.post(session.path(name, "rollback"), version=version)
    if not session.dry_run:
        session.compare_files(change)
    return session.finish(change, "rolling back")


@command.command(
    cls=SectionedCommand,
    sections={"The run": "--env --failed --repeat --scheduled-time --no-run"},
)
@name_argument
@click.option("-e", "--env", multiple=True, metavar="NAME[=VALUE]", help=VARIABLES_HELP)
@click.option(
    "--failed", is_flag=True, help="Run only the unsuccessful indices of the latest run again."
)
@click.option(
    "--repeat",
    type=click.IntRange(1),
    metavar="RUN",
    help="Use the scheduled time and variables of this earlier run.",
)
@click.option(
    "--scheduled-time",
    metavar="TIME",
    help="The run's MESOS_PY_SCHEDULED_TIME: a date of the schedule, or an ISO 8601 time.  "
    "[default: now, or with `after` the time of the parents' runs]",
)
@click.option("--no-run", is_flag=True, help="Resume a stopped schedule without running it now.")
@dry_run_option
@wait_options()
@if_version_option
@with_session
def start(
    session: Session,
    name: str,
    env: tuple[str, ...],
    failed: bool,
    repeat: int | None,
    scheduled_time: str | None,
    no_run: bool,
) -> int:
    """Start a stopped job, or a run of a batch job.

    \b
    Examples:
      mesos-py job start report --wait       # run now
      mesos-py job start report --failed     # repeat the failed indices
      mesos-py job start report --repeat 12  # repeat run 12
      mesos-py job start report --scheduled-time 2030-01-31

    --env, --repeat and --scheduled-time are for batch jobs, and apply to this run only. The jobs
    that follow with `after` inherit its scheduled time. If another run is active, the job's
    schedule.overlap decides whether the new one waits for it, replaces it or runs beside it.
    """
    if repeat is not None and scheduled_time is not None:
        raise InvalidValue("--scheduled-time", scheduled_time, "cannot be used with --repeat")
    if failed and (env or repeat or scheduled_time is not None):
        raise click.UsageError("--failed cannot be used with --env, --repeat or --scheduled-time")
    if no_run and (env or failed or repeat or scheduled_time is not None or session.wait):
        raise click.UsageError("--no-run cannot be used with --wait or the options of a run")
    variables = {each.name: each.value for each in variables_of(env)}
    change = session.post(
        session.path(name, "start"),
        env=variables or None,
        failed=failed or None,
        repeat=repeat,
        scheduled_time=scheduled_time,
        run=False if no_run else None,
    )
    if failed or "count" in change:
        noun = "index" if change.get("count") == 1 else "indices"
        return session.finish(change, f"requeued {change.get('count', 'the failed')} {noun} of")
    return session.finish(change, "resumed" if no_run else "started")


@command.command("signal")
@name_argument
@click.argument("signal")
@index_option
@with_master
def signal_(client: OperatorClient, *, name: str, signal: str, index: int | None) -> int:
    """Send SIGNAL, such as HUP or SIGUSR1, to the program of each running instance.

    \b
    Examples:
      mesos-py job signal web HUP

    This is `mesos-py signal SIGNAL NAME`, with the arguments in the other order.
    """
    return signal_work(client, signal, [name], index)


@command.command()
@name_argument
@click.option(
    "--grace",
    "grace_s",
    type=DURATION,
    help="Signal the tasks without their drain time, and kill them after at most this long. Also "
    "works for a job that is already stopping.",
)
@dry_run_option
@wait_options("its tasks have ended")
@if_version_option
@with_session
def stop(session: Session, name: str, grace_s: float | None) -> int:
    """Stop a job's tasks and schedule until `job start`.

    \b
    Examples:
      mesos-py job stop web --wait
    """
    change = session.post(session.path(name, "stop"), grace=grace_s)
    return session.finish(change, "stopping", waiting.stopped)


@command.command()
@name_argument
@dry_run_option
@wait_options("its tasks have ended")
@with_session
def delete(session: Session, name: str) -> int:
    """Stop a job and remove its versions and secrets. Its volumes keep their data.

    \b
    Examples:
      mesos-py job delete web --wait
    """
    body = {"dry_run": True} if session.dry_run else None
    change = session.client.request("DELETE", session.path(name), body=body)
    return session.finish(change, "deleting", waiting.deleted)


@command.command("volumes")
@with_session
def list_volumes(session: Session) -> None:
    """List the volumes of jobs, including deleted jobs.

    \b
    Examples:
      mesos-py job volumes --json
    """
    from frameworks.jobs.cli import volumes

    session.show(session.client.request("GET", "/volumes"), volumes.show_list)


@command.command("forget-volume")
@click.argument("volume_id", metavar="ID")
@click.option("--role", help="Role of the volume, if several roles have this ID.")
@with_session
def forget_volume(session: Session, volume_id: str, role: str | None) -> None:
    """Let jobs replace a lost volume with an empty one.

    \b
    Examples:
      mesos-py job forget-volume db-0

    This drops the record of the volume's agent, and erases no data. A job that declares the volume
    then creates it again, unless a reachable agent has it.
    """
    from frameworks.jobs.cli import volumes

    session.show(session.post("/volumes:forget", id=volume_id, role=role), volumes.show_forgotten)
