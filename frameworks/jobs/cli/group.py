"""Click definitions of the `mesos-py job` subcommands."""

from __future__ import annotations

import contextlib
import functools
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

import click

from frameworks.jobs.cli import display, executing, job_file, toml_output, volumes, waiting
from frameworks.jobs.cli.connection import Json, complete_name, connect, job_path
from frameworks.jobs.cli.explaining import Explainer
from mesos_py.base.exit_codes import Exit
from mesos_py.cli.env_option import HELP as VARIABLES_HELP
from mesos_py.cli.env_option import variables_of
from mesos_py.cli.options import DURATION, master_option, open_master, timeout_option
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.errors import Conflict, InvalidValue, MesosPyError, NotFound

if TYPE_CHECKING:
    from frameworks.jobs.cli.files.shipping import Shipper
    from frameworks.jobs.client import JobClient

_Command = Callable[..., int | None]

name_argument: Final = click.argument("name", shell_complete=complete_name)
optional_name_argument: Final = click.argument("name", required=False, shell_complete=complete_name)
json_option: Final = click.option("--json", "as_json", is_flag=True, help="Print one JSON object.")
if_version_option: Final = click.option(
    "--if-version",
    type=click.IntRange(0),
    metavar="N",
    help="Refuse unless the job is at this version. 0 means that it does not exist.",
)


@dataclass(frozen=True)
class _Session:
    """A client, and the options that several commands share."""

    client: JobClient
    poller: JobClient
    as_json: bool
    wait: bool
    wait_timeout_s: float | None
    if_version: int | None
    master: str | None
    timeout_s: float

    @contextlib.contextmanager
    def shipper(self) -> Iterator[Shipper]:
        from frameworks.jobs.cli.files.shipping import Shipper

        with open_master(self.master, self.timeout_s) as operator, contextlib.ExitStack() as stack:
            yield Shipper(self.master, operator, stack)

    def compare_files(self, *changes: Json) -> bool:
        """Add the changed files to the diffs, and return whether all could be compared."""
        with self.shipper() as shipper:
            return shipper.describe(*changes)

    def post(self, path: str, **body: object) -> Json:
        body["if_version"] = self.if_version
        given = {key: value for key, value in body.items() if value is not None}
        return dict(self.client.request("POST", path, body=given))

    def show(self, reply: Json, as_text: Callable[[Json], None]) -> None:
        (display.show_json if self.as_json else as_text)(reply)

    def finish(self, change: Json, action: str = "", goal: waiting.Goal | None = None) -> int:
        """Report a change, wait for it if requested, and return the exit code."""
        if action and not self.as_json:
            display.show_change(change, action)
        for text in change["warnings"]:
            display.say(f"warning: {text}")
        code = Exit.OK
        if self.wait:
            goal = goal or waiting.goal_of(change)
            code, job = waiting.wait(self.poller, change["name"], goal, self.wait_timeout_s)
            change = change | {"status": job}
        if self.as_json:
            display.show_json(change)
        return code

    def finish_all(self, changes: list[Json]) -> int:
        """Wait for changes in order if requested, and return the exit code of the first failure."""
        code, start_s = Exit.OK, time.monotonic()
        for change in changes if self.wait else ():
            limit_s = self.wait_timeout_s
            if limit_s is not None:
                limit_s = max(0.0, round(limit_s - (time.monotonic() - start_s), 1))
            goal = waiting.goal_of(change)
            code, change["status"] = waiting.wait(self.poller, change["name"], goal, limit_s)
            # A job that depends on the failed one would wait forever.
            if code != Exit.OK:
                break
        if self.as_json:
            display.show_json({"jobs": changes})
        return code


def with_session(function: _Command) -> _Command:
    """Decorate a command to add --json, --master and --timeout and pass it a session."""

    @json_option
    @master_option
    @timeout_option
    @functools.wraps(function)
    def run(master: str | None, timeout_s: float, as_json: bool, **options: Any) -> int | None:
        limit_s, if_version = options.pop("wait_timeout_s", None), options.pop("if_version", None)
        wait = options.pop("wait", False) or limit_s is not None
        with connect(master, timeout_s) as client, connect(master, timeout_s, polls=True) as poller:
            shared = as_json, wait, limit_s, if_version, master, timeout_s
            return function(_Session(client, poller, *shared), **options)

    return run


def wait_options(until: str = "the update or run ends") -> Callable[[_Command], _Command]:
    flag = click.option("--wait", is_flag=True, help=f"Wait until {until}.")
    limit = click.option(
        "--wait-timeout",
        "wait_timeout_s",
        type=DURATION,
        help="Like --wait, but exit with code 124 after this time. The job is not affected.",
    )
    return lambda function: flag(limit(function))


@click.group(short_help=SUMMARIES["job"])
def command() -> None:
    """Run services, batch jobs and schedules that outlive this command.

    \b
    mesos-py job apply web.toml --wait
    mesos-py job status web
    mesos-py job logs -f web

    With --wait, the exit code is 1 if the update or run fails, is rolled back or is superseded.
    See docs/reference/job-file.md for the job file.
    """


command.add_command(executing.command)


@command.command()
@click.argument("file", type=click.Path(readable=False, allow_dash=True))
@click.option("--dry-run", is_flag=True, help="Only show what would change, restart or not fit.")
@wait_options()
@if_version_option
@with_session
def apply(session: _Session, file: str, dry_run: bool) -> int:
    """Create or update jobs from TOML.

    FILE holds one job or a [[job]] list. It may also be a directory of .toml files, or - for stdin.
    Secrets are read from the local environment and files. One that is missing here keeps its stored
    value, with a warning, unless its path has changed. The paths in `files` are relative to FILE.

    \b
    name = "web"
    type = "service"
    command = "exec python3 -m http.server $PORT"
    ports = [{ name = "http" }]
    health = { http = "/" }
    """
    if dry_run and session.wait:
        raise InvalidValue("--dry-run", True, "cannot be used with --wait")
    requests = job_file.read_requests(file)
    for body, _, _ in requests:
        if unread := job_file.unread_sources(body):
            job_file.check_sources(unread, _stored_job(session, body["job"]["name"]))
    if len(requests) == 1:
        return session.finish(_apply(session, requests[0], dry_run))
    if session.if_version:
        raise InvalidValue("--if-version", session.if_version, "must be 0 with several jobs")
    changes: list[Json] = []
    for request in requests:
        name = request.body["job"]["name"]
        try:
            changes.append(_apply(session, request, dry_run))
        except MesosPyError:
            display.say(f"stopped at job {name}, after {len(changes)} of {len(requests)} jobs")
            raise
        for text in changes[-1]["warnings"]:
            display.say(f"warning: {name}: {text}")
    return session.finish_all(changes)


def _stored_job(session: _Session, name: str) -> Json:
    try:
        return dict(session.client.request("GET", job_path(name, "export"))["job"])
    except NotFound:
        return {}


def _apply(session: _Session, request: job_file.Request, dry_run: bool) -> Json:
    for text in request.warnings:
        display.say(f"warning: {text}")
    post = functools.partial(session.post, "/jobs")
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

    FILE is an app, a group, a job, a list of them or a saved API reply, or - for stdin. No cluster
    is needed. If any field is refused, nothing is converted and the exit code is 2.

    \b
    mesos-py job import app.json > app.toml
    mesos-py job import apps.json -o jobs && mesos-py job apply jobs

    See docs/reference/job-import.md for how each field is converted.
    """
    from frameworks.jobs.cli import importing

    if output == "":
        raise InvalidValue("--output-dir", output, "must not be empty")
    if force and output is None:
        raise click.UsageError("--force requires --output-dir")
    return importing.run(file, source, drop, output, force)


@command.command()
@optional_name_argument
@click.option(
    "--limit", type=click.IntRange(0), metavar="N", help="Most tasks to list.  [default: 1000]"
)
@wait_options("the latest update or run ends, and exit with its result")
@with_session
def status(session: _Session, name: str | None, limit: int | None) -> int:
    """List jobs, or show one and why its instances wait."""
    client, code = session.client, Exit.OK
    if name is None:
        if session.wait or limit is not None:
            raise click.UsageError(f"{'--wait' if session.wait else '--limit'} requires NAME")
        session.show(client.request("GET", "/jobs"), display.show_jobs)
        return code
    query = {} if limit is None else {"limit": str(limit)}
    job = client.request("GET", job_path(name), query)
    if session.wait:
        goal = waiting.current_goal(job)
        code, last = waiting.wait(session.poller, name, goal, session.wait_timeout_s)
        if last is None:
            return code
        job = client.request("GET", job_path(name), query)
    session.show(Explainer(session.client).explained(job), display.show_job)
    if limit is None and len(job["tasks"]) < job["task_count"]:
        display.say(f"listed {len(job['tasks'])} of {job['task_count']} tasks; raise --limit")
    return code


@command.command()
@name_argument
@click.option("-i", "--index", type=click.IntRange(0), metavar="N", help="Only this instance.")
@click.option(
    "--run", type=click.IntRange(1), metavar="N", help="Run of a batch job.  [default: the latest]"
)
@click.option("-a", "--all", "earlier", is_flag=True, help="Include each instance's earlier tasks.")
@click.option("-f", "--follow", is_flag=True, help="Stream until the run ends or the job stops.")
@click.option("--stdout", "from_stdout", is_flag=True, help="Show only stdout.")
@click.option("--stderr", "from_stderr", is_flag=True, help="Show only stderr, on stdout.")
@click.option(
    "--tail", "lines", type=click.IntRange(0), metavar="N", help="Only each stream's last N lines."
)
@click.option(
    "--prefix/--no-prefix",
    default=None,
    help="Prefix each line with its instance.  [default: with several instances or tasks]",
)
@master_option
@timeout_option
def logs(master: str | None, timeout_s: float, **options: Any) -> int:
    """Print the output of a job's instances.

    Shows each instance's current or last task, with its stdout on stdout and its stderr on stderr.
    The output of an ended task is available until its agent removes the sandbox. Exits with code 5
    if some output is missing.
    """
    from frameworks.jobs.cli.log_tasks import MAX_TASKS
    from frameworks.jobs.cli.logs import JobLogs, Options

    with connect(master, timeout_s) as client:
        job = client.request("GET", job_path(options["name"]), {"limit": str(MAX_TASKS)})
    with (
        connect(master, timeout_s, polls=True) as poller,
        open_master(master, timeout_s) as operator,
    ):
        return JobLogs(job, poller, operator, Options(master, **options)).show()


@command.command()
@optional_name_argument
@click.option("--port", metavar="NAME", help="Only the port with this name.")
@with_session
def endpoints(session: _Session, name: str | None, port: str | None) -> None:
    """List the addresses of ready instances."""
    query = {key: value for key, value in (("job", name), ("port", port)) if value is not None}
    reply = session.client.request("GET", "/endpoints", query)
    if name is not None and not reply["endpoints"]:
        # A mistyped name must not look like an outage.
        job = session.client.request("GET", job_path(name, "export"))["job"]
        if port is not None and all(each["name"] != port for each in job.get("ports", ())):
            raise NotFound("port", port, f"job {name} has no port of this name")
    session.show(reply, display.show_endpoints)


@command.command()
@name_argument
@click.option("--diff", is_flag=True, help="Also show each version's changed values and files.")
@with_session
def history(session: _Session, name: str, diff: bool) -> int:
    """List a job's versions, runs and events."""
    reply = session.client.request("GET", job_path(name, "history"))
    is_complete = not diff or session.compare_files(*reply["versions"])
    session.show(reply, functools.partial(display.show_history, diff=diff))
    return Exit.OK if is_complete else Exit.INCOMPLETE


@command.command()
@name_argument
@click.option(
    "--version", type=click.IntRange(1), metavar="N", help="Version.  [default: the current one]"
)
@with_session
def export(session: _Session, name: str, version: int | None) -> None:
    """Print a job's file, without the values of secrets."""
    query = {} if version is None else {"version": str(version)}
    reply = session.client.request("GET", job_path(name, "export"), query)
    # TOML is UTF-8 in every locale.
    session.show(reply, lambda _: click.echo(toml_output.as_toml(reply["job"]).encode(), nl=False))


@command.command()
@name_argument
@click.argument("instances", type=click.IntRange(0))
@wait_options("all instances are ready")
@if_version_option
@with_session
def scale(session: _Session, name: str, instances: int) -> int:
    """Change the number of a service's instances.

    The next `apply` sets the number to that of its file.
    """
    return session.finish(session.post(job_path(name, "scale"), instances=instances), "scaling")


@command.command()
@name_argument
@wait_options("the update ends")
@if_version_option
@with_session
def restart(session: _Session, name: str) -> int:
    """Replace all instances in a rolling update."""
    return session.finish(session.post(job_path(name, "restart")), "restarting")


@command.command()
@name_argument
@wait_options("the update ends")
@if_version_option
@with_session
def promote(session: _Session, name: str) -> int:
    """Accept an update's canaries and replace the other instances."""
    return session.finish(session.post(job_path(name, "promote")), "promoted")


@command.command()
@name_argument
@click.option(
    "--version",
    type=click.IntRange(1),
    metavar="N",
    help="Version to return to, from `job history`.  [default: the previous stable one]",
)
@wait_options("the update ends")
@if_version_option
@with_session
def rollback(session: _Session, name: str, version: int | None) -> int:
    """Return to an earlier version."""
    change = session.post(job_path(name, "rollback"), version=version)
    session.compare_files(change)
    return session.finish(change, "rolling back")


@command.command()
@name_argument
@click.option("-e", "--env", multiple=True, metavar="NAME[=VALUE]", help=VARIABLES_HELP)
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
@wait_options()
@if_version_option
@with_session
def start(
    session: _Session,
    name: str,
    env: tuple[str, ...],
    repeat: int | None,
    scheduled_time: str | None,
) -> int:
    """Start a stopped job, or a run of a batch job.

    --env, --repeat and --scheduled-time are for batch jobs, and apply to this run only. The jobs
    that follow with `after` inherit its scheduled time. If another run is active, the job's
    schedule.overlap decides whether the new one waits for it, replaces it or runs beside it.

    \b
    mesos-py job start export --repeat 12
    mesos-py job start export --scheduled-time 2030-01-31
    """
    if repeat is not None and scheduled_time is not None:
        raise InvalidValue("--scheduled-time", scheduled_time, "cannot be used with --repeat")
    variables = {each.name: each.value for each in variables_of(env)}
    change = session.post(
        job_path(name, "start"), env=variables or None, repeat=repeat, scheduled_time=scheduled_time
    )
    return session.finish(change, "started")


@command.command("signal")
@name_argument
@click.argument("signal")
@click.option("-i", "--index", type=click.IntRange(0), metavar="N", help="Only this instance.")
@master_option
@timeout_option
def signal_(master: str | None, timeout_s: float, name: str, signal: str, index: int | None) -> int:
    """Send SIGNAL, such as HUP or SIGUSR1, to the program of each running instance.

    Exits with code 5 if only some of the instances could get the signal.
    """
    from frameworks.jobs.cli.log_tasks import MAX_TASKS
    from mesos_py.cli.commands.tasks.signal import send
    from mesos_py.model.stopping import signal_name

    chosen = signal_name("SIGNAL", signal)
    with connect(master, timeout_s) as client:
        tasks = client.request("GET", job_path(name), {"limit": str(MAX_TASKS)})["tasks"]
    if not (wanted := [each for each in tasks if index in (None, each["index"])]):
        which = "" if index is None else f" with index {index}"
        raise Conflict(f"job {name!r} has no running instance{which}")
    with open_master(master, timeout_s) as operator:
        return send(operator, chosen, ((each["framework_id"], each["task_id"]) for each in wanted))


@command.command()
@name_argument
@click.option(
    "--grace",
    "grace_s",
    type=DURATION,
    help="Signal the tasks without their drain time, and kill them after at most this long. Also "
    "works for a job that is already stopping.",
)
@wait_options("its tasks have ended")
@if_version_option
@with_session
def stop(session: _Session, name: str, grace_s: float | None) -> int:
    """Stop a job's tasks and schedule until `job start`."""
    change = session.post(job_path(name, "stop"), grace=grace_s)
    return session.finish(change, "stopping", waiting.stopped)


@command.command()
@name_argument
@wait_options("its tasks have ended")
@with_session
def delete(session: _Session, name: str) -> int:
    """Stop a job and remove its versions and secrets. Its volumes keep their data."""
    change = session.client.request("DELETE", job_path(name))
    return session.finish(change, "deleting", waiting.deleted)


@command.command("volumes")
@with_session
def list_volumes(session: _Session) -> None:
    """List the volumes of jobs, including deleted jobs."""
    session.show(session.client.request("GET", "/volumes"), volumes.show_list)


@command.command("forget-volume")
@click.argument("volume_id", metavar="ID")
@click.option("--role", help="Role of the volume, if several roles have this ID.")
@with_session
def forget_volume(session: _Session, volume_id: str, role: str | None) -> None:
    """Let jobs replace a lost volume with an empty one.

    This drops the record of the volume's agent, and erases no data. A job that declares the volume
    then creates it again, unless a reachable agent has it.
    """
    session.show(session.post("/volumes:forget", id=volume_id, role=role), volumes.show_forgotten)
