"""The `mesos-py doctor` command."""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from mesos_py.base.master_address import DEFAULT_MASTER
from mesos_py.cli import output
from mesos_py.cli.commands.doctor.findings import Finding, exit_code, report
from mesos_py.cli.options import DEFAULT_TIMEOUT, DURATION, json_option, master_option
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.errors import InvalidValue, MesosPyError
from mesos_py.version import VERSION

if TYPE_CHECKING:
    from mesos_py.cli.commands.doctor.cluster import Record

WORK_DIR: Final = Path("/var/lib/mesos-py/agent")
_MAX_TIMEOUT_S: Final = 3600


@click.command(short_help=SUMMARIES["doctor"])
@click.option(
    "--host",
    "on_host",
    is_flag=True,
    help="Check whether this machine can run an agent, and omit the agents of other machines.",
)
@click.option(
    "--work-dir",
    type=click.Path(file_okay=False, readable=False, path_type=Path),
    help=f"With --host, the directory whose disk to check.  [default: {WORK_DIR}]",
)
@click.option("--gpus", is_flag=True, help="Instead, test every free GPU with a short CUDA task.")
@click.option("--verbose", is_flag=True, help="Print every result on its own line.")
@json_option
@master_option
@click.option(
    "--timeout",
    "timeout_s",
    type=DURATION,
    default=DEFAULT_TIMEOUT,
    show_default=True,
    help="Timeout for each request to a master or agent.",
)
def command(
    *,
    on_host: bool,
    work_dir: Path | None,
    gpus: bool,
    verbose: bool,
    as_json: bool,
    master: str | None,
    timeout_s: float,
) -> None:
    """Check the cluster or this host, and say what to fix.

    \b
    Examples:
      sudo mesos-py doctor    # on a master: all masters and agents
      mesos-py doctor --host  # this machine
      mesos-py doctor --gpus  # CUDA, isolation and measurement

    The checks cover reachability in both directions, firewalls between the hosts, Unix accounts,
    GPUs that are not offered, agent health, clocks, certificates, versions, ZooKeeper, the registry
    and its backups, security policies, the protection of tenants, cgroups, disk space, descriptor
    limits and image tools. They change nothing. Some of them need an administrator.

    Exits with 1 if there is a problem, or else with 5 if a check could not run. Warnings do not
    affect the exit code.
    """
    from mesos_py.cli.commands.doctor import checks, host

    if work_dir is not None and (gpus or not on_host):
        raise InvalidValue("--work-dir", str(work_dir), "applies only with --host, without --gpus")
    if not 0 < timeout_s <= _MAX_TIMEOUT_S:
        raise InvalidValue("--timeout", f"{timeout_s:g}s", "must be more than 0s and at most 1h")
    names = host.own_names() if on_host else None

    def is_wanted(record: Record) -> bool:
        return names is None or bool(names & {record.agent_info.ip, record.agent_info.hostname})

    check = _check_gpus if gpus else _check_cluster
    findings = list(check(master or DEFAULT_MASTER, timeout_s, is_wanted))
    if on_host and not gpus:
        findings += checks.check_host(host.inspect_host(work_dir or WORK_DIR))
    if as_json:
        output.show_json([each._asdict() for each in findings])
    else:
        click.echo("\n".join(map(output.printable, report(findings, verbose=verbose or gpus))))
    click.get_current_context().exit(exit_code(findings))


def _check_gpus(
    master: str, timeout_s: float, is_wanted: Callable[[Record], bool]
) -> Iterator[Finding]:
    from mesos_py.cli.commands.doctor import gpus

    click.echo("mesos-py doctor: testing the GPUs, which can take a minute or two", err=True)
    yield from gpus.check_driver()
    yield from gpus.check_tasks(master, timeout_s, is_wanted)


def _check_cluster(
    master: str, timeout_s: float, is_wanted: Callable[[Record], bool]
) -> Iterator[Finding]:
    """Check the masters and the wanted agents."""
    from mesos_py.cli.commands.doctor import checks, host
    from mesos_py.cli.commands.doctor.cluster import Survey
    from mesos_py.security.expiry import own_expiry
    from mesos_py.security.identity import Identity
    from mesos_py.telemetry import logs

    # Silence the connection warnings that Python prints if a logger has no handler. The `zookeeper`
    # check reports the same problems.
    for logger in ("kazoo", f"{logs.ROOT}.zookeeper"):
        logging.getLogger(logger).addHandler(logging.NullHandler())
    try:
        identity = Identity.from_environment()
    except MesosPyError as error:
        yield from checks.unusable_identity(error.message, host.inspect_master())
        return
    survey = Survey(master, identity, timeout_s)
    own = {"this identity": identity, "this identity for ZooKeeper": survey.zookeeper_identity}
    for name, each in own.items():
        if each is None or each.renews:
            continue
        if (tls := each.tls()) is not None and math.isfinite(tls.expires_s):
            yield checks.check_identity(name, *own_expiry(tls), time.time())
    cluster = survey.run(is_wanted)
    if cluster.error or any(each.error for each in cluster.masters):
        cluster.local = host.inspect_master()
    yield from checks.check_cluster(cluster, VERSION, time.time())
