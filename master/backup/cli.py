"""The `mesos-py registry` commands."""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import click
from click.core import ParameterSource

from master.backup import client, file, offline
from master.backup.accept import accept
from master.core.state import registry as keys
from master.registry.restoring import as_new_cluster, with_restoration
from master.uploads.store import path_of
from mesos_py.base.human_units import format_size
from mesos_py.cli import options
from mesos_py.cli.output import printable
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.election.zookeeper.url import parse_url
from mesos_py.errors import InvalidValue, MesosPyError, shortened
from mesos_py.v1.security_pb2 import Revision

_file_argument: Final = click.argument(
    "path", metavar="FILE", type=click.Path(dir_okay=False, path_type=Path)
)


def _place_options(function: Callable[..., None]) -> Callable[..., None]:
    function = click.option(
        "--zk",
        metavar="zk[+tls]://...|file://PATH",
        callback=options.expand_file_uri,
        help="Use the registry in ZooKeeper directly. Give the masters' --zk.",
    )(function)
    function = click.option(
        "--work-dir",
        type=click.Path(file_okay=False, path_type=Path),
        help="Use a master's work directory directly: its uploads and, without --zk, its registry.",
    )(function)
    return options.master_option(options.timeout_option(function))


def _offline_place(work_dir: Path | None, zk: str | None, timeout_s: float) -> offline.Place | None:
    """Return the registry to use directly, or None to ask the leader."""
    if work_dir is None and zk is None:
        return None
    if click.get_current_context().get_parameter_source("master") is ParameterSource.COMMANDLINE:
        raise click.UsageError("--master cannot be combined with --work-dir or --zk")
    return offline.Place(work_dir, None if zk is None else parse_url(zk, "--zk"), timeout_s)


@click.group("registry", short_help=SUMMARIES["registry"])
def command() -> None:
    """Back up and restore the registry, which holds the cluster's jobs, secrets and policies."""


command.add_command(accept)


@command.command("backup", short_help="Save the registry and the jobs' uploads in a file.")
@_file_argument
@click.option("--force", is_flag=True, help="Back up even a registry that seems empty or outdated.")
@_place_options
def backup(path: Path, force: bool, master: str | None, **where: Any) -> None:
    """Save the leader's registry and the uploads of stored jobs in FILE. For administrators.

    FILE holds secrets and gets mode 0600. Only a verified backup replaces an existing FILE.
    """
    if str(path) == "-":
        raise InvalidValue("FILE", "-", "a backup is verified on disk, so it cannot be streamed")
    if (place := _offline_place(**where)) is not None:
        written = offline.backup(place, path)
    else:
        leader = options.open_master(master, where["timeout_s"])
        with leader, options.naming_the_default(master):
            written = client.backup(leader, path, force=force)
    click.echo(f"wrote {path}: {_contents(written)}, {format_size(written.size)}")
    _require_all_uploads(written)


@command.command("inspect", short_help="Verify a backup and summarize it.")
@_file_argument
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
def inspect(path: Path, as_json: bool) -> None:
    """Verify the checksum of FILE and summarize its contents, without showing any secret."""
    with path.open("rb") as opened:
        source = file.read(opened, str(path))
    summary = _summary(source)
    if as_json:
        click.echo(json.dumps(summary, indent=2))
    else:
        summary.update(time=_time(source), size=format_size(source.size))
        for name, value in summary.items():
            click.echo(printable(f"{name.replace('_', ' '):<25}{'-' if value is None else value}"))
    _require_all_uploads(source)


@command.command("restore", short_help="Replace the registry by a backup.")
@_file_argument
@click.option(
    "--force", is_flag=True, help="Replace a registry that holds jobs or settings, or is newer."
)
@click.option(
    "--resume-runs",
    is_flag=True,
    help="Continue the batch runs that were unfinished in the backup, which can repeat work.",
)
@click.option(
    "--new-cluster",
    is_flag=True,
    help="Restore for a drill: with a new cluster ID, stopped jobs and no notifications.",
)
@_place_options
def restore(
    path: Path, force: bool, resume_runs: bool, new_cluster: bool, master: str | None, **where: Any
) -> None:
    """Replace the registry by the backup in FILE, entirely or not at all. For administrators.

    The masters keep running and elect a leader again. Later certificate revocations stay in force.
    """
    if new_cluster and (force or resume_runs):
        raise click.UsageError("--new-cluster cannot be combined with --force or --resume-runs")
    place = _offline_place(**where)
    with path.open("rb") as opened:
        source = file.read(opened, str(path))
        taken_ns = source.header.time.nanoseconds
        snapshot = with_restoration(source.snapshot, taken_ns, resume_runs=resume_runs)
        if new_cluster:
            snapshot = as_new_cluster(snapshot)
        if place is not None:
            policy_differs = offline.restore(place, source, snapshot, force=force)
        else:
            leader = options.open_master(master, where["timeout_s"])
            with leader, options.naming_the_default(master):
                policy_differs = client.restore(leader, source, snapshot, force=force)
    click.echo(f"restored the backup of {_time(source)}: {_contents(source)}")
    if new_cluster:
        click.echo(f"the new cluster is {snapshot.cluster_id}")
        click.echo("its jobs are stopped, and it sends no notifications")
    elif source.snapshot.jobs:
        click.echo("check `mesos-py job status` in two minutes for runs that need your decision")
    if policy_differs:
        click.echo("kept later changes to the security policy; see `mesos-py security status`")
    _require_all_uploads(source, where["work_dir"])


def _summary(source: file.Backup) -> dict[str, object]:
    header, snapshot = source.header, source.snapshot
    policy = Revision.FromString(snapshot.records.get(keys.SECURITY_POLICY, b""))
    return {
        "time": header.time.nanoseconds / 1e9,
        "release": header.release,
        "cluster_id": header.cluster_id or None,
        "epoch": snapshot.epoch,
        "registry_format": snapshot.format,
        "size": source.size,
        "jobs": snapshot.jobs,
        "uploads": len(header.uploads),
        "missing_uploads": len(header.missing_uploads),
        "agents": len(snapshot.names(keys.AGENT)),
        "role_policies": len(snapshot.names(keys.ROLE) | snapshot.names(keys.WEIGHT)),
        "plan_versions": len(snapshot.names(keys.PLAN)),
        "advance_reservations": len(snapshot.names(keys.CALENDAR)),
        "security_policy_version": policy.version or None,
    }


def _time(source: file.Backup) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(source.header.time.nanoseconds / 1e9))


def _contents(source: file.Backup) -> str:
    counts = {"job": source.snapshot.jobs, "upload": len(source.header.uploads)}
    return ", ".join(f"{count} {name}{'s' * (count != 1)}" for name, count in counts.items())


def _require_all_uploads(source: file.Backup, work_dir: Path | None = None) -> None:
    """Raise MesosPyError if an upload is neither in the backup nor in `work_dir`."""
    missing = [
        each
        for each in source.header.missing_uploads
        if work_dir is None or not path_of(work_dir, each.user, each.digest).exists()
    ]
    if missing:
        names = shortened(", ".join(f"{each.digest[:12]} of {each.user!r}" for each in missing))
        raise MesosPyError(
            f"the backup is usable, but lacks uploads of which no intact copy was found: {names}"
        )
