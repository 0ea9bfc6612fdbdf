"""Text and JSON output of the `mesos-py job` commands."""

from __future__ import annotations

import json
import time
from collections.abc import Mapping, Sequence
from typing import Any, Final

import click

from frameworks.jobs.protocol import Json
from mesos_py.base.human_units import counted, format_duration, format_size
from mesos_py.base.local_hosts import agent_name
from mesos_py.cli import output
from mesos_py.cli.output import Column, Row, amount, printable
from mesos_py.errors import shortened
from mesos_py.model.run_states import NOT_STARTED, QUEUED, RunState
from mesos_py.resources.gpus import count_gpus

_RECENT_RUNS: Final = 5
_MAX_ORPHANS: Final = 20


def say(text: str) -> None:
    """Print a message on stderr."""
    click.echo(f"mesos-py job: {printable(text)}", err=True)


def echo(text: str) -> None:
    """Print a line without its control characters."""
    click.echo(printable(text))


def show_json(reply: object) -> None:
    click.echo(json.dumps(reply, indent=2))


def with_message(text: str, row: Row) -> str:
    return f"{text}: {row['message']}" if row["message"] else text


def state_of(row: Row) -> str:
    """Return the state of a job, run or ended task. Only what is not a run has no `run_state`."""
    return str(row["run_state"] or row["state"])


def run_progress(run: Row) -> str:
    if run["state"] in ("missed", "skipped"):
        return counted(run["times"], "time")
    text = f"{run['succeeded']}/{run['instances']} succeeded"
    if not run["failed"]:
        return text
    noun = "index" if run["failed"] == 1 else "indices"
    return f"{text}, {run['failed']} failed ({noun} {shortened(run['failed_indices'], 60)})"


def wait_reason(wait: Row) -> str:
    if not wait["count"]:
        return str(wait["reason"])
    run = f"run {wait['run']}, " if wait["run"] else ""
    noun = "instance" if wait["count"] == 1 else "instances"
    return f"{run}{noun} {shortened(wait['indices'], 60)}: {wait['reason']}"


def _moment(unix_s: float | None) -> str:
    return "" if unix_s is None else time.strftime("%Y-%m-%d %H:%M:%S %Z", time.localtime(unix_s))


def column(key: str, title: str = "", *, right: bool = False) -> Column:
    return Column(title or key.upper(), lambda row: amount(row[key]), right=right)


def age_column(title: str, key: str) -> Column:
    return Column(title, lambda row: output.age(row[key], time.time()), right=True)


def table(rows: Sequence[Row], columns: Sequence[Column]) -> None:
    # Print long tables as plain text, because `rich` takes about a second per thousand rows.
    if output.on_terminal() and len(rows) <= 100:
        output.show_table(rows, columns)
    else:
        click.echo("\n".join(output.aligned(rows, columns)))


def section(title: str, rows: Sequence[Row], columns: Sequence[Column]) -> None:
    if rows:
        click.echo(f"\n{title}:")
        table(rows, columns)


def _ready(job: Row) -> str:
    return "" if job["type"] == "batch" else f"{job['ready']}/{job['instances']}"


def _detail(job: Row) -> str:
    parts = []
    if (update := job["update"]) and update["state"] != "complete":
        parts.append(f"version {update['version']} {update['state'].replace('_', ' ')}")
    if run := job["last_run"]:
        outcome = run_progress(run) if run["end_time"] is None else run["run_state"]
        parts.append(f"run {run['run']}: {outcome}")
    if paused := job["paused_instances"]:
        parts.append(f"{counted(paused, 'instance')} lending CPUs")
    if job["next_run_time"] is not None:
        parts.append(f"next at {_moment(job['next_run_time'])}")
    return "; ".join(parts)


def _running(job: Row) -> int:
    count = job["run_counts"].get(RunState.RUNNING, 0) if job["type"] == "batch" else job["running"]
    return int(count)


def _waiting(job: Row) -> int:
    if job["type"] != "batch":
        return int(job["waiting"])
    return sum(job["run_counts"].get(each, 0) for each in QUEUED)


def _instances(job: Row) -> str:
    paused = f" ({job['paused_instances']} lending CPUs)" if job["paused_instances"] else ""
    running = f"{_running(job)} running{paused}"
    if job["type"] != "batch":
        return f"{_ready(job)} ready, {running}, {job['waiting']} waiting"
    counts = {RunState.WAITING: 0} | job["run_counts"]
    others = (f"{count} {state}" for state, count in counts.items() if state != RunState.RUNNING)
    return ", ".join((running, *others))


def _task_state(task: Row) -> str:
    if task["run"] or task["run_state"] == RunState.OUT_OF_CONTACT:
        state = str(task["run_state"])
    else:
        state = "ready" if task["ready"] else str(task["state"])
        state = "lending" if state == "paused" else state
    if lent_s := task["paused_seconds"]:
        state += f" (lent CPUs for {format_duration(lent_s)})"
    return f"{state} (canary)" if task["canary"] else state


def _duration(run: Row) -> str:
    if not run["has_launched"] or run["run_state"] in NOT_STARTED:
        return ""
    return format_duration(max(0.0, (run["end_time"] or time.time()) - run["start_time"]))


def _run_age(run: Row) -> str:
    # Measure the age from the actual start, because a rerun starts long after its scheduled time.
    has_run = run["state"] not in ("missed", "skipped")
    return output.age(run["start_time"], time.time()) if has_run else ""


def _repeat_hint(job: Json) -> str:
    """Return a hint on rerunning a scheduled or dependent job whose last run did not succeed."""
    if not (job["runs"] and (job["schedule"] or job["after"])):
        return ""
    run = job["runs"][0]
    if run["state"] in ("running", "succeeded") or job["running"] or job["waiting"]:
        return ""
    command = f"mesos-py job start {job['name']} --repeat {run['run']}"
    return f"`{command}` runs the time of the {state_of(run)} run {run['run']}"


def _image_digests(job: Json) -> list[str]:
    """Describe the image digests of the active runs, or else of the latest run."""
    runs = [run for run in job["runs"] if run["state"] == "running"] or job["runs"][:1]
    return [f"{run['image_digest']} (run {run['run']})" for run in runs if run["image_digest"]]


def _changed_fields(version: Row) -> str:
    names = (each["field"] for each in version["diff"] or ())
    return ", ".join(dict.fromkeys("files" if name == "files_digest" else name for name in names))


def _address(row: Row) -> str:
    return (
        f"[{row['host']}]:{row['port']}" if ":" in row["host"] else f"{row['host']}:{row['port']}"
    )


_VERSION: Final = column("version", right=True)
_STATE: Final = Column("STATE", state_of)
_INDEX: Final = column("index", right=True)
_HOST: Final = Column("HOST", lambda row: agent_name(row["host"]))
_NUMBER: Final = Column("NUMBER", lambda row: str(row["submission"] or ""), right=True)
_RUN: Final = column("run", right=True)
_TIME: Final = Column("TIME", lambda row: _moment(row["time"]))
_JOBS: Final = (
    *map(column, ("name", "type")),
    _STATE,
    _VERSION,
    Column("READY", _ready, right=True),
    Column("RUNNING", lambda job: str(_running(job)), right=True),
    Column("WAITING", lambda job: str(_waiting(job)), right=True),
    Column("DETAIL", _detail),
)
_TASKS: Final = (
    _INDEX,
    _VERSION,
    Column("STATE", _task_state),
    _HOST,
    Column("PORTS", lambda row: ",".join(f"{name}={port}" for name, port in row["ports"].items())),
    age_column("AGE", "start_time"),
    column("task_id", "TASK"),
    column("message"),
)
USAGE: Final = (
    Column(
        "PEAK MEM", lambda row: format_size(n) if (n := row.get("peak_memory")) else "", right=True
    ),
    Column(
        "CPU TIME",
        lambda row: "" if (n := row.get("cpu_time")) is None else format_duration(n),
        right=True,
    ),
)
_GPU_USAGE: Final = (
    Column(
        "GPU USE",
        lambda row: output.gpu_use(row.get("gpu_utilization")) if row["start_time"] else "",
        right=True,
    ),
    Column(
        "GPU MEM",
        lambda row: format_size(n) if (n := row.get("peak_gpu_memory")) else "",
        right=True,
    ),
)
_ENDED: Final = (
    _INDEX,
    _VERSION,
    _STATE,
    _HOST,
    column("exit_code", "EXIT", right=True),
    *USAGE,
    age_column("AGO", "end_time"),
    column("task_id", "TASK"),
    column("message"),
)
_RUNS: Final = (
    _RUN,
    _VERSION,
    _STATE,
    column("cause"),
    Column("TIME", lambda row: _moment(row["scheduled_time"] or row["start_time"])),
    Column("AGO", _run_age, right=True),
    Column("DURATION", _duration, right=True),
    Column("RESULT", lambda row: with_message(run_progress(row), row)),
)
_VERSIONS: Final = (
    _VERSION,
    _TIME,
    *map(column, ("author", "cause")),
    Column("STABLE", lambda row: "yes" if row["stable"] else ""),
    Column("CHANGED", _changed_fields),
)
_ENDPOINTS: Final = (
    column("job"),
    _INDEX,
    _VERSION,
    column("name", "PORT"),
    column("protocol"),
    Column("ADDRESS", _address),
)


def with_gpus(columns: Sequence[Column], has_gpus: object) -> Sequence[Column]:
    """Insert the columns of GPU use before the last two columns, if the work has GPUs."""
    return (*columns[:-2], *_GPU_USAGE, *columns[-2:]) if has_gpus else columns


def _orphan_remedy(orphans: Sequence[Row]) -> str:
    remedies = []
    if names := ", ".join(sorted({each["service"] for each in orphans if "service" in each})):
        remedies.append(f"apply the job file of {shortened(names, 200)} to adopt the instances")
    if any("batch_job" in each for each in orphans):
        remedies.append("let batch tasks finish")
    return ", or ".join([*remedies, "use `mesos-py kill TASK`"])


def show_jobs(reply: Json) -> None:
    """Print the list of jobs, and warn about tasks that belong to no job."""
    if reply["jobs"]:
        number = [_NUMBER] if any(job["submission"] for job in reply["jobs"]) else []
        owner = [column("owner")] if len({job["owner"] for job in reply["jobs"]}) > 1 else []
        table(reply["jobs"], (_JOBS[0], *number, *owner, *_JOBS[1:]))
    else:
        click.echo("no jobs", err=True)
    for each in reply.get("unlisted", ()):
        more = f"{each['user']} has {each['count']} more {each['run_state']}"
        echo(f"{more}; `mesos-py job submissions --active` lists them.")
    if "warning" in reply:
        say(f"warning: {reply['warning']}")
    for job in reply["jobs"]:
        if "warning" in job:
            say(f"warning: {job['name']}: {job['warning']}")
    if orphans := reply["orphans"]:
        say(f"warning: no job owns {counted(len(orphans), 'task')}; {_orphan_remedy(orphans)}")
        for each in orphans[:_MAX_ORPHANS]:
            say(f"orphan: {each['task_id']} on agent {each['agent_id']}")
        if len(orphans) > _MAX_ORPHANS:
            say("--json lists the other orphans")


def show_job(job: Json) -> None:
    """Print a job's state, why its instances wait, and its tasks."""
    is_batch, stable = job["type"] == "batch", job["stable_version"]
    facts = [
        ("Job", f"{job['name']} ({job['type']})"),
        ("Number", job["submission"]),
        ("State", state_of(job)),
        ("Command", job.get("command")),
        (
            "Grid",
            "grid" in job
            and f"{', '.join(job['grid'])}; see `mesos-py job status {job['submission']}`",
        ),
        ("Origin", describe_origin(job.get("git"), job.get("rerun_of", ""))),
        ("Version", f"{job['version']}" + (f" (stable: {stable})" if stable else "")),
        ("Owner", job["owner"]),
        ("Runs as", f"user {job['user']}, role {job['role']}"),
        ("Framework", ", ".join(job["framework_ids"])),
        ("Priority", job["priority"]),
        ("Labels", ", ".join(f"{key}={value}" for key, value in job["labels"].items())),
        ("Instances", _instances(job)),
        *(("Address", f"{text} ({name})") for name, text in job["addresses"].items()),
        ("Update", job["update"] and describe_update(job)),
        *(("Image", text) for text in _image_digests(job)),
        ("Schedule", job["schedule"]),
        ("After", ", ".join(job["after"])),
        ("Next run", _moment(job["next_run_time"])),
        ("Succeeded", _moment(job["last_success_time"])),
        *(("Waiting", wait_reason(each)) for each in job["waits"]),
        ("Results", job.get("results")),
        ("Warning", job.get("warning")),
        ("Repeat", _repeat_hint(job)),
    ]
    for title, text in facts:
        if text:
            echo(f"{title + ':':<11}{text}")
    if job["waiting"] and job["framework_ids"]:
        echo(f"{'':<11}`mesos-py explain {job['name']}` shows who is ahead")
    runs = [r for i, r in enumerate(job["runs"]) if i < _RECENT_RUNS or r["state"] == "running"]
    section("Runs", runs, _RUNS)
    first, gpus = (_RUN,) if is_batch else (), count_gpus(job["resources"])
    section("Tasks", job["tasks"], (*first, *with_gpus(_TASKS, gpus)))
    section("Recently ended", job["ended"], (*first, *with_gpus(_ENDED, gpus)))


def describe_origin(git: Mapping[str, Any] | None, rerun_of: str) -> str:
    """Name the commit of a submission's code, and the submission that it repeats."""
    commit = git and f"commit {git['commit'][:12]}{' with uncommitted changes' * git['changed']}"
    return ", ".join(each for each in (rerun_of and f"repeats {rerun_of}", commit) if each)


def describe_update(job: Json) -> str:
    """Describe the state of a job's update, and what the user must do next."""
    update = job["update"]
    text = f"version {update['version']} {update['state'].replace('_', ' ')}"
    if update["state"] == "awaiting_promotion":
        name = job["name"]
        return f"{text}: run `mesos-py job promote {name}` or `mesos-py job rollback {name}`"
    if update["state"] == "rolling":
        return f"{text}, {update['updated']}/{job['instances']} updated"
    return with_message(text, update)


def show_history(reply: Json, *, diff: bool) -> None:
    click.echo("Versions:")
    table(reply["versions"], _VERSIONS)
    for each in reply["versions"]:
        if diff and each["diff"]:
            click.echo(f"\nVersion {each['version']}:")
            _show_diff(each["diff"])
    section("Runs", reply["runs"], _RUNS)
    section("Events", reply["events"], (_TIME, column("message")))


def show_endpoints(reply: Json) -> None:
    if reply["endpoints"]:
        table(reply["endpoints"], _ENDPOINTS)
    else:
        click.echo("no ready endpoints", err=True)


def show_applied(change: Json, *, dry_run: bool) -> None:
    """Print what `apply` did or would do."""
    verb = "create" if change["created"] else "update"
    show_change(change, f"would {verb}" if dry_run else f"{verb}d")
    if not change["created"]:
        _show_diff(change["diff"])
    elif dry_run:
        _show_diff([each for each in change["diff"] if "files" in each])
    if count := change["restarts"]:
        echo(f"{counted(count, 'instance')} {'would' if dry_run else 'will'} restart")
    if count := change.get("reloads"):
        verb = "would" if dry_run else "will"
        echo(f"{counted(count, 'instance')} {verb} reload templates without a restart")
    if count := change.get("unplaced"):
        verb = "would queue" if change["type"] == "batch" else "would not fit in what is free now"
        echo(f"{counted(count, 'instance')} {verb}: {change['unplaced_reason']}")


def show_change(change: Json, action: str) -> None:
    run = f", run {change['run']}" if change["run"] and change["changed"] else ""
    if change.get("scheduled_time"):
        run += f" for {_moment(change['scheduled_time'])}"
    what = f"{action} job {change['name']}"
    if not change["changed"]:
        what = f"job {change['name']} is unchanged"
    echo(f"{what} (version {change['version']}{run})")
    if change["run"] and not change["changed"]:
        say(
            f"the latest run is {change['run']}; `mesos-py job start {change['name']}` adds another"
        )
    if change["changed"] and "restored" in change:
        echo(f"restoring version {change['restored']}")
        _show_diff(change["diff"])


def _show_diff(diff: Sequence[Row]) -> None:
    from frameworks.jobs.cli import diffs

    for line in diffs.lines(diff):
        echo(f"  {line}")
