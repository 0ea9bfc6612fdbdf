"""Options shared by the subcommands."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

import click

from frameworks.mapreduce.client import (
    LOCAL_VARIABLE,
    TRACKER_VARIABLE,
    Target,
    from_environment,
)
from mesos_py.base.ids import check_role
from mesos_py.base.master_address import DEFAULT_MASTER, MASTER_VARIABLE
from mesos_py.cli.options import expand_file_uri
from mesos_py.errors import InvalidValue
from mesos_py.security.defaults import default_role

tracker_option: Final = click.option(
    "--tracker",
    metavar="URL",
    help=f"URL of a standalone tracker.  [environment: {TRACKER_VARIABLE}]",
)
state_option: Final = click.option(
    "--state",
    metavar="URL",
    default="",
    help=(
        "With --master: directory for shipped files and the state that `resume` needs; must "
        "be accessible to agents.  [default: next to the output]"
    ),
)
json_option: Final = click.option("--json", "as_json", is_flag=True, help="Print JSON.")


def target_options[F: Callable[..., Any]](function: F) -> F:
    """Add --local, --master, --tracker, --state and --role to a command."""
    decorators = (
        click.option(
            "--local",
            type=click.IntRange(1, 1000),
            metavar="N",
            help=f"Run in N local processes, without a cluster.  [environment: {LOCAL_VARIABLE}]",
        ),
        click.option(
            "--master",
            metavar="HOST:PORT[,...]|zk[+tls]://...",
            # Do not use `master_option`, which reads MESOS_PY_MASTER. That variable would then
            # conflict with --local or --tracker.
            callback=expand_file_uri,
            help=(
                "Run on this cluster with an embedded tracker.  [environment: "
                f"{MASTER_VARIABLE}; default: the identity's, or {DEFAULT_MASTER}]"
            ),
        ),
        tracker_option,
        state_option,
        click.option(
            "--role",
            default=default_role,
            help="With --master: the role to run under.  [default: the identity's, or *]",
        ),
    )
    for decorate in reversed(decorators):
        function = decorate(function)
    return function


def target_of(options: dict[str, Any]) -> Target:
    """Pop the options added by `target_options` and build a Target. Raises InvalidValue."""
    state, role = options["state"], check_role("--role", options["role"])
    try:
        target = from_environment(
            Target(
                local=options.pop("local"),
                master=options.pop("master"),
                tracker=options.pop("tracker"),
                state=options.pop("state"),
                role=options.pop("role"),
            )
        )
    except InvalidValue as error:
        raise InvalidValue(f"--{error.field}", error.value, error.reason) from None
    for name, given in (("--state", bool(state)), ("--role", role != default_role())):
        if given and target.master is None:
            click.echo(f"mesos-py: warning: {name} has no effect without --master", err=True)
    return target


def tracker_of(given: str | None) -> Target:
    """Return the target for a command that needs a standalone tracker. Raises InvalidValue."""
    target = Target(tracker=given) if given else from_environment(Target())
    if target.tracker is None:
        raise InvalidValue("--tracker", "", f"is required unless {TRACKER_VARIABLE} is set")
    return target
