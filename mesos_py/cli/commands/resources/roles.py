"""The `mesos-py roles` commands, which show role allocations and edit role policies."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any, Final

import click
from click.core import ParameterSource

from mesos_py.base.local_hosts import agent_names
from mesos_py.cli import bare_numbers, completers, output
from mesos_py.cli.options import (
    json_option,
    master_option,
    naming_the_default,
    open_master,
    timeout_option,
    with_master,
)
from mesos_py.cli.output import Column, Row
from mesos_py.cli.reservation_notes import noting_short
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.config.help_sections import SectionedCommand
from mesos_py.config.types import duration_s, duration_text
from mesos_py.errors import InvalidValue, MesosPyError, NotFound
from mesos_py.resources.names import STANDARD, likely_meant

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient
    from mesos_py.v1.types_pb2 import Role, RolePolicy

_TIME_FIELDS: Final = ("default_time_limit", "max_time_limit", "max_gpu_idle")
_dry_run_option: Final = click.option(
    "--dry-run", is_flag=True, help="Show what would change, and what would be preempted or wait."
)


@click.group(short_help=SUMMARIES["roles"], invoke_without_command=True)
@json_option
@master_option
@timeout_option
@click.pass_context
def command(ctx: click.Context, *, as_json: bool, master: str | None, timeout_s: float) -> None:
    """List roles or change their weights, guarantees and limits.

    \b
    Examples:
      mesos-py roles
      mesos-py roles set web --weight 2 --guarantee "cpus:10;mem:20480"
      mesos-py roles show web

    Without a subcommand, list the roles that have a framework or a policy, and their ancestors.
    HELD is what is allocated or offered to a role and its descendants. USAGE is the largest
    fraction of any cluster resource in HELD, divided by the weight. Its JSON key is `share`.
    With the master's --usage-half-life, PAST-USAGE is the weighted mean of what its tasks held.
    """
    if ctx.invoked_subcommand is not None:
        for name in ("as_json", "master", "timeout_s"):
            if ctx.get_parameter_source(name) is ParameterSource.COMMANDLINE:
                option = {"as_json": "json", "timeout_s": "timeout"}.get(name, name)
                raise click.UsageError(
                    f"--{option} must come after {ctx.invoked_subcommand!r}", ctx
                )
        return
    from mesos_py.cli import rows

    with open_master(master, timeout_s) as client, naming_the_default(master):
        listed = [rows.role_row(each) for each in client.roles()]
    shown = columns()
    if any(map(_work_limits, listed)):
        shown.append(Column("WORK-LIMITS", lambda row: ", ".join(_work_limits(row))))
    if any(row["past_usage"] for row in listed):
        shown.append(
            Column("PAST-USAGE", lambda row: output.amounts(row["past_usage"]["resources"]))
        )
    output.show(listed, shown, as_json=as_json, empty="no roles")


def columns() -> list[Column]:
    """Return the columns of the role table."""
    return [
        Column("ROLE", lambda row: row["name"]),
        Column("WEIGHT", lambda row: output.amount(row["weight"]), right=True),
        Column("PRIORITY", lambda row: str(row["priority"]), right=True),
        Column("GUARANTEE", lambda row: output.amounts(row["guarantee"])),
        Column("LIMIT", lambda row: output.amounts(row["limit"])),
        Column("AGENTS", lambda row: str(len(row["agents"])), right=True),
        Column("USAGE", lambda row: _percent(row["share"]), right=True),
        Column("HELD", lambda row: output.amounts(row["resources"])),
        Column("FRAMEWORKS", lambda row: str(len(row["frameworks"])), right=True),
    ]


def _work_limits(row: Row) -> list[str]:
    """Describe the time limits and the caps per user that a role itself sets."""
    texts = {name: row[name] and duration_text(row[name]) for name in _TIME_FIELDS}
    texts["user_limit"] = output.amounts(row["user_limit"])
    texts["user_jobs"] = output.amount(row["user_jobs"])
    return [f"{name.replace('_', ' ')} {text}" for name, text in texts.items() if text]


def _percent(fraction: float | None) -> str:
    return "" if fraction is None else f"{fraction * 100:.1f}%"


# ---- set, unset --------------------------------------------------------------


@command.command(
    "set",
    cls=SectionedCommand,
    sections={
        "Settings": "--weight --guarantee --limit --agents --priority --need-limit",
        "Inherited limits": (
            "--default-time-limit --max-time-limit --max-gpu-idle --user-limit --user-jobs"
        ),
        "Resetting": (
            "--no-weight --no-guarantee --no-limit --no-agents --no-priority --no-need-limit "
            "--no-default-time-limit --no-max-time-limit --no-max-gpu-idle --no-user-limit "
            "--no-user-jobs"
        ),
    },
    short_help="Update a role's policy.",
)
@click.argument("role", shell_complete=completers.roles)
@click.option("--weight", metavar="NUMBER", help="Fair-share weight relative to sibling roles.")
@click.option(
    "--priority",
    metavar="N",
    help="Priority under the master's --allocator priority; higher goes first.",
)
@click.option(
    "--guarantee",
    metavar="AMOUNTS",
    help="Minimum share of the role and its descendants together, kept free while unused.",
)
@click.option(
    "--limit",
    metavar="AMOUNTS",
    help="Maximum resources for the role and its descendants together.",
)
@click.option(
    "--need-limit",
    metavar="AMOUNTS",
    help="Maximum needs that a single framework in the role may declare.",
)
@click.option(
    "--agents",
    metavar="HOST[,HOST...]",
    help="Agents (host names or ids) dedicated to the role and its descendants.",
)
@click.option(
    "--default-time-limit",
    metavar="DURATION",
    callback=bare_numbers.note_time_limit,
    help="Time limit of GPU services, and of batch work that sets none.  [default: the maximum]",
)
@click.option(
    "--max-time-limit",
    metavar="DURATION",
    callback=bare_numbers.note_time_limit,
    help="Longest time limit of batch work.",
)
@click.option(
    "--max-gpu-idle",
    metavar="DURATION",
    help="Stop work that has not used its GPUs for this long, if other work waits.",
)
@click.option("--user-limit", metavar="AMOUNTS", help="Maximum resources of one user.")
@click.option(
    "--user-jobs",
    metavar="N",
    help="Maximum running batch tasks of one user. A gang counts as one.",
)
@click.option("--no-default-time-limit", is_flag=True, help="Remove the default time limit.")
@click.option("--no-max-time-limit", is_flag=True, help="Remove the maximum time limit.")
@click.option("--no-max-gpu-idle", is_flag=True, help="Stop reclaiming idle GPUs.")
@click.option("--no-user-limit", is_flag=True, help="Remove the cap on each user's resources.")
@click.option("--no-user-jobs", is_flag=True, help="Remove the cap on each user's tasks.")
@click.option(
    "--no-weight", is_flag=True, help="Reset the weight to the master's --weights value, or 1."
)
@click.option("--no-priority", is_flag=True, help="Reset the priority to 0.")
@click.option("--no-guarantee", is_flag=True, help="Remove the guarantee.")
@click.option("--no-limit", is_flag=True, help="Remove the limit.")
@click.option("--no-need-limit", is_flag=True, help="Remove the need limit.")
@click.option("--no-agents", is_flag=True, help="Release the dedicated agents.")
@click.option(
    "--force",
    is_flag=True,
    help="Allow guarantees above the cluster's capacity, and names that look misspelt.",
)
@_dry_run_option
@with_master
def set_(
    client: OperatorClient, /, *, role: str, force: bool, dry_run: bool, **options: Any
) -> None:
    """Update the policy of ROLE. Omitted settings are unchanged.

    \b
    Examples:
      mesos-py roles set web --weight 2            # twice the default fair share
      mesos-py roles set web --guarantee cpus:10   # at least 10 CPUs on demand
      mesos-py roles set web/batch --limit cpus:5  # at most 5, for a child role
      mesos-py roles set web --agents db1,db2      # dedicate two machines
      mesos-py roles set web --no-limit            # remove only the limit

    AMOUNTS, such as "cpus:10;mem:2048", replace the option's whole previous value. The change
    applies once it is stored. Running tasks are not shortened, but waiting work can preempt them
    for a new guarantee or share. Use --dry-run to see which.
    """
    policy, fields = changes_of(options)
    if dry_run:
        _preview(client, role, policy, fields, force=force)
        return
    with noting_short(client) if "agents" in fields else contextlib.nullcontext():
        _update(client, role, policy, fields, force=force)
    _warn_unknown_agents(client, policy.agents)
    _warn_unknown_resources(
        client, {*policy.guarantees, *policy.limits, *policy.need_limits, *policy.user_limits}
    )


@command.command(short_help="Remove a role's policy.")
@click.argument("role", shell_complete=completers.roles)
@_dry_run_option
@with_master
def unset(client: OperatorClient, *, role: str, dry_run: bool) -> None:
    """Remove the weight, priority, guarantee, limits and dedicated agents of ROLE.

    Its frameworks keep running.
    """
    from mesos_py.v1.types_pb2 import RolePolicy

    (_preview if dry_run else _update)(client, role, RolePolicy(), [], force=False)


def _preview(
    client: OperatorClient, role: str, policy: RolePolicy, fields: list[str], *, force: bool
) -> None:
    with _naming_options(role):
        for finding in client.check_role(role, policy, fields, force=force):
            click.echo(output.printable(finding))


def _update(
    client: OperatorClient, role: str, policy: RolePolicy, fields: list[str], *, force: bool
) -> None:
    """Change a policy. Print the new one, and on stderr, the values that changed."""
    from mesos_py.policy import policy_from_proto
    from mesos_py.policy_fields import differences
    from mesos_py.v1.types_pb2 import Role

    def current() -> Role | None:
        return next((each for each in client.roles() if each.name == role), None)

    with _naming_options(role):
        before = current()
        client.update_role(role, policy, fields, force=force)
    after = current()
    click.echo(f"{role}: {_summary(after) if after else 'no policy'}")
    old, new = (policy_from_proto("policy", (each or Role()).policy) for each in (before, after))
    for line in differences(role, old, new, "changed"):
        click.echo(output.printable(line), err=True)


def changes_of(options: dict[str, Any]) -> tuple[RolePolicy, list[str]]:
    """Convert `roles set` options to a policy and the names of the fields to update.

    Raises InvalidValue naming the option.
    """
    from mesos_py.policy_fields import FIELDS
    from mesos_py.v1.types_pb2 import RolePolicy

    policy, fields = RolePolicy(), []
    for field in FIELDS:
        name = field.option.removeprefix("--")
        text, cleared = (options[key.replace("-", "_")] for key in (name, f"no-{name}"))
        if text is not None and cleared:
            raise InvalidValue(field.option, text, f"cannot be given together with --no-{name}")
        if text is not None:
            policy.MergeFrom(field.parse(field.option, text))
        if text is not None or cleared:
            fields.append(field.name)
    if not fields:
        raise click.UsageError("nothing to set: specify --weight, --limit or another option")
    return policy, fields


@contextlib.contextmanager
def _naming_options(role: str) -> Iterator[None]:
    """Make the master's errors name options instead of API fields."""
    from mesos_py.policy_fields import naming_field

    try:
        yield
    except MesosPyError as error:
        error.message = naming_field(error.message, role, lambda field: field.option)
        raise


def _warn_unknown_agents(client: OperatorClient, named: Iterable[str]) -> None:
    """Warn about unknown agent names, which may be typos or agents yet to register."""
    unknown = _unknown_agents(client, named)
    if unknown:
        click.echo(
            f"note: no agent is known as {', '.join(unknown)} (it may register later)", err=True
        )


def _warn_unknown_resources(client: OperatorClient, names: set[str]) -> None:
    custom = names.difference(STANDARD)
    if custom:
        custom -= {each.name for agent in client.agents() for each in agent.total_resources}
    for name in sorted(custom):
        hint = f"; did you mean {meant!r}?" if (meant := likely_meant(name)) else ""
        click.echo(f"note: no agent has a resource named {name!r}{hint}", err=True)


def _unknown_agents(client: OperatorClient, named: Iterable[str]) -> list[str]:
    wanted = set(named)
    if not wanted:
        return []
    for agent in client.agents():
        wanted -= {*agent_names(agent.agent_info.hostname), agent.agent_info.id.value}
    return sorted(wanted)


# ---- show --------------------------------------------------------------------


@command.command(short_help="Show a role's policy and allocation.")
@click.argument("role", shell_complete=completers.roles)
@json_option
@with_master
def show(client: OperatorClient, *, role: str, as_json: bool) -> None:
    """Show the policy of ROLE and the resources held by it and its descendants."""
    from mesos_py.cli import rows

    row = rows.role_row(_find(client, role))
    if as_json:
        output.show_json([row])
        return
    unknown = _unknown_agents(client, row["agents"])
    agents = [host if host not in unknown else f"{host} (unknown)" for host in row["agents"]]
    lines = {
        "weight": output.amount(row["weight"]),
        "priority": str(row["priority"]),
        "guarantee": output.amounts(row["guarantee"]),
        "limit": output.amounts(row["limit"]),
        "need limit": output.amounts(row["need_limit"]),
        "agents": ", ".join(agents),
        "usage": _percent(row["share"]),
        "held": output.amounts(row["resources"]),
        "frameworks": ", ".join(row["frameworks"]),
    }
    if limits := _work_limits(row):
        lines["work limits"] = ", ".join(limits)
    click.secho(f"role {row['name']}", bold=True)
    for name, text in lines.items():
        click.echo(f"  {name + ':':<12} {text or output.NOTHING}")
    if (past := row["past_usage"]) is not None:
        mean = output.amounts(past["resources"]) or output.NOTHING
        click.echo(f"  {'past usage:':<12} {mean} (half-life {duration_s.show(past['half_life'])})")
        for user, amounts in past["users"].items():
            click.echo(output.printable(f"    {user or output.NOTHING}: {output.amounts(amounts)}"))


def _find(client: OperatorClient, role: str) -> Role:
    for each in client.roles():
        if each.name == role:
            return each
    raise NotFound("role", role, "has no frameworks and no policy")


def _summary(role: Role) -> str:
    """Return a one-line summary of the role's current policy."""
    from mesos_py.cli import rows

    row = rows.role_row(role)
    parts = [f"weight {output.amount(row['weight'])}"]
    if row["priority"]:
        parts.append(f"priority {row['priority']}")
    for name in ("guarantee", "limit", "need_limit"):
        if row[name]:
            parts.append(f"{name.replace('_', ' ')} {output.amounts(row[name])}")
    if row["agents"]:
        parts.append(f"agents {','.join(row['agents'])}")
    return ", ".join(parts + _work_limits(row))
