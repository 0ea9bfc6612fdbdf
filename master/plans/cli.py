"""The `mesos-py plan` commands."""

from __future__ import annotations

import json
import time
from datetime import UTC, date, datetime
from typing import TYPE_CHECKING, Any, Final

import click

from master.plans import output as show
from master.plans.problems import NOT_FOLLOWED
from mesos_py.base.exit_codes import Exit
from mesos_py.base.ids import check_role
from mesos_py.cli import output
from mesos_py.cli.options import master_option, open_master, timeout_option, with_master
from mesos_py.cli.output import Column
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.config import textfiles
from mesos_py.errors import InvalidValue, NotFound
from mesos_py.policy import is_under

if TYPE_CHECKING:
    from master.allocator.plan.model import Plan
    from mesos_py.operator import OperatorClient
    from mesos_py.v1.plan_pb2 import Review

_VERSION: Final = click.IntRange(0, 2**32 - 1)
_json_option: Final = click.option("--json", "as_json", is_flag=True, help="Print JSON.")
_group_option: Final = click.option(
    "--group",
    metavar="NAME",
    help="The group that --capacity describes.  [default: the default group]",
)
_hosts_option: Final = click.option(
    "--hosts", type=click.IntRange(1), help="The number of agents in the group, for {hosts = N}."
)
_owned_hosts_option: Final = click.option(
    "--owned-hosts",
    multiple=True,
    metavar="PATH=AMOUNT,...",
    help="The part of --capacity that is on the hosts of each consumer with owned_hosts.",
)
_APPLY_OPTIONS: Final = (
    click.option(
        "--if-version",
        type=_VERSION,
        metavar="N",
        help="Fail unless N is the live version; 0 stands for no plan.",
    ),
    click.option("-m", "--message", default="", help="A note for the history."),
    click.option(
        "--drop-role",
        "drop_roles",
        multiple=True,
        metavar="ROLE",
        help="Let a role that holds resources leave the plan. Repeatable.",
    ),
    click.option(
        "--dry-run",
        is_flag=True,
        help="Change nothing; list the new targets and the tasks that would be reclaimed.",
    ),
    _json_option,
)


def _apply_options(function: Any) -> Any:
    for option in reversed(_APPLY_OPTIONS):
        function = option(function)
    return function


@click.group(short_help=SUMMARIES["plan"])
def command() -> None:
    """Check, apply and inspect resource plans.

    \b
    Examples:
      mesos-py plan check plan.toml
      mesos-py plan apply plan.toml --dry-run
      mesos-py plan apply plan.toml -m "more for batch at night"
      mesos-py plan tree

    A plan is a TOML file that says which roles own, lend, borrow and share the cluster, and when.
    It takes effect on a master that runs with --allocator plan. FILE can be - for stdin.
    """


def _read(file: str) -> str:
    from master.plans.parser import MAX_BYTES

    data = textfiles.read_argument("FILE", file, max_bytes=MAX_BYTES)
    return textfiles.decode_text("FILE", data, source=file)


def _print_json(content: object) -> None:
    click.echo(json.dumps(content, indent=2, ensure_ascii=False))


def _report(review: Review, *, as_json: bool) -> dict[str, Any]:
    """Print a review's problems, or all of it as JSON, and exit if the plan has errors."""
    from master.plans.reports import as_dict

    content = as_dict(review)
    valid = not any(each.code.startswith("E") for each in review.problems)
    if as_json:
        _print_json({"valid": valid, **content})
    if not (as_json and valid):
        show.problems(content)
    if not valid:
        raise click.exceptions.Exit(Exit.USAGE)
    return content


def _load(file: str) -> Plan:
    """Read a plan and check it without a cluster. Exits if it has errors."""
    from master.plans.checks import check_text
    from master.plans.reports import review_of

    checked = check_text(_read(file), time.time())
    if checked.plan is None or any(each.is_error for each in checked.problems):
        _report(review_of(checked), as_json=False)
    assert checked.plan is not None
    return checked.plan


def _require_hosts(plan: Plan, group: str, hosts: int | None) -> int:
    from master.allocator.plan.model import Amount

    if hosts is None:
        for interval in (None, *plan.intervals):
            for path in plan.consumers:
                for key, value in plan.given(path, group, interval).items():
                    if isinstance(value, Amount) and value.kind == "hosts":
                        raise click.UsageError(
                            f"--hosts is required, because {path} has {key} = {value}"
                        )
    return hosts or 1


# --- Commands that need no cluster ---------------------------------------------------------------


@command.command(short_help="Check a plan file.")
@click.argument("file")
@click.option(
    "--capacity", metavar="AMOUNT", help="Check against this capacity instead of a cluster."
)
@_group_option
@_hosts_option
@_owned_hosts_option
@_json_option
@master_option
@timeout_option
def check(
    *,
    file: str,
    capacity: str | None,
    group: str | None,
    hosts: int | None,
    owned_hosts: tuple[str, ...],
    as_json: bool,
    master: str | None,
    timeout_s: float,
) -> None:
    """Check a plan file, and print how long each lender may wait for its units.

    With a master address, the plan is also checked against that cluster's agents and roles. The
    exit code is 2 if the plan has errors.
    """
    from master.plans import checks, simulation
    from master.plans.reports import review_of

    if capacity is None and (group or hosts):
        raise click.UsageError("--group and --hosts require --capacity")
    if capacity is None and owned_hosts:
        raise click.UsageError("--owned-hosts requires --capacity")
    text = _read(file)
    checked = checks.check_text(text, time.time())
    if (plan := checked.plan) is not None and capacity is not None:
        name = simulation.find_group(plan, group).name
        units = simulation.parse_units(plan, "--capacity", capacity)
        size = checks.Capacity(units, _require_hosts(plan, name, hosts))
        size = simulation.with_owned_hosts(plan, size, owned_hosts)
        checked = checks.check(plan, {name: size}, time.time())
    review = review_of(checked)
    uses_master = bool(master) and capacity is None
    if master and uses_master and not any(each.is_error for each in checked.problems):
        with open_master(master, timeout_s) as client:
            review = client.check_plan(text)
    content = _report(review, as_json=as_json)
    if not as_json and plan is not None:
        scope = "" if uses_master or capacity else " (not checked against a capacity)"
        click.echo(f"plan {plan.name!r} is valid{scope}")
        show.return_times(content)


@command.command(short_help="Compute a plan's targets without a cluster.")
@click.argument("file")
@click.option(
    "--capacity",
    required=True,
    metavar="AMOUNT",
    help='The size of the group: slots, or resources such as "cpus:64;mem:262144".',
)
@click.option(
    "--want",
    "wants",
    multiple=True,
    required=True,
    metavar="PATH=AMOUNT,...",
    help="Demand by consumer; max means as much as possible. Others want nothing.",
)
@click.option("--at", metavar="HH:MM", help="The time in the plan's time zone.  [default: now]")
@click.option(
    "--date",
    "day",
    type=click.DateTime(["%Y-%m-%d"]),
    metavar="YYYY-MM-DD",
    help="The date in the plan's time zone.  [default: today]",
)
@_group_option
@_hosts_option
@_owned_hosts_option
@_json_option
def simulate(
    *,
    file: str,
    capacity: str,
    wants: tuple[str, ...],
    at: str | None,
    day: datetime | None,
    group: str | None,
    hosts: int | None,
    owned_hosts: tuple[str, ...],
    as_json: bool,
) -> None:
    """Compute what each leaf consumer would get in one group.

    \b
    Examples:
      mesos-py plan simulate plan.toml --capacity 144 --at 17:00 --want web=20,batch=max
    """
    from master.allocator.plan.model import UNPLANNED
    from master.allocator.plan.tree import Tree
    from master.plans import simulation
    from master.plans.checks import Capacity
    from master.plans.reports import quantity

    plan = _load(file)
    name = simulation.find_group(plan, group).name
    units = simulation.parse_units(plan, "--capacity", capacity)
    demand = simulation.parse_wants(plan, wants, units)
    tree = Tree(plan, name, interval := _interval(plan, at, day.date() if day else None))
    size = Capacity(units, _require_hosts(plan, name, hosts))
    size = simulation.with_owned_hosts(plan, size, owned_hosts)
    simulation.require_owned_hosts(plan, interval, owned_hosts)
    targets = simulation.simulate(tree, size, demand)
    asked = {simulation.leaf_path(plan, path): path for path in demand}
    rows: list[dict[str, Any]] = []
    for leaf in tree.leaves:
        if leaf.path in asked or not (leaf.implied or leaf.path == UNPLANNED):
            row: dict[str, Any] = {"path": asked.get(leaf.path, leaf.path)}
            for key in ("want", "own", "share", "borrow", "lent", "total"):
                amounts = (getattr(each, key)[leaf.index] for each in targets)
                row["target" if key == "total" else key] = quantity(plan, amounts)
            rows.append(row)
    if as_json:
        found = {row["path"]: row["target"].get("slots", row["target"]) for row in rows}
        _print_json({"targets": found})
        return
    click.echo(f"group {name}, " + (f"interval {interval!r}" if interval else "base values"))
    columns = map(show.unit_column, ("want", "own", "share", "borrow", "lent", "target"))
    show.table(rows, [Column("CONSUMER", lambda row: row["path"]), *columns])


def _interval(plan: Plan, at: str | None, day: date | None) -> str:
    from master.allocator.plan import schedule
    from master.plans import values

    now = datetime.now(plan.zone)
    try:
        minute = now.hour * 60 + now.minute if at is None else values.clock(at)
        if minute == schedule.MINUTES_PER_DAY:
            raise ValueError
    except ValueError:
        raise InvalidValue("--at", at, "must be a time from 00:00 to 23:59") from None
    try:
        return schedule.interval_at(plan, values.day(day or now.date()), minute)
    except ValueError:
        raise InvalidValue("--date", str(day), "must be in the years 1971 to 9998") from None


@command.command(short_help="Compare a plan file with the live plan.")
@click.argument("file")
@click.argument("other", required=False)
@click.option("--against", type=_VERSION, metavar="N", help="Compare with this version instead.")
@_json_option
@master_option
@timeout_option
def diff(
    *,
    file: str,
    other: str | None,
    against: int | None,
    as_json: bool,
    master: str | None,
    timeout_s: float,
) -> None:
    """List the values in which FILE differs from the live plan.

    With two files, list the changes from FILE to OTHER; that needs no cluster.
    """
    from master.plans import parser
    from master.plans.diff import compare

    if other is not None and against is not None:
        raise click.UsageError("--against cannot be combined with a second file")
    new = _load(other or file)
    if other is not None:
        old: Plan | None = _load(file)
    else:
        with open_master(master, timeout_s) as client:
            text = client.plan(against).revision.text
        old = parser.load(text) if text else None
    changes = [each._asdict() for each in compare(old, new)]
    if as_json:
        _print_json(changes)
    else:
        show.changes(changes)


# --- Changing the plan ---------------------------------------------------------------------------


@command.command(short_help="Put a plan in force.")
@click.argument("file")
@_apply_options
@with_master
def apply(client: OperatorClient, /, *, file: str, **options: Any) -> None:
    """Check a plan against the cluster, store it as a new version and put it in force.

    \b
    Examples:
      mesos-py plan apply plan.toml --dry-run
      mesos-py plan apply plan.toml -m "more for web"

    A plan with errors, or a stale --if-version, changes nothing.
    """
    from master.plans import parser

    text = _read(file)
    if len(text.encode()) > parser.MAX_BYTES:
        parser.load(text)
    _apply(client, text, **options)


@command.command(short_help="Apply an earlier version again.")
@click.argument("version", type=_VERSION)
@_apply_options
@with_master
def rollback(client: OperatorClient, /, *, version: int, message: str, **options: Any) -> None:
    """Apply the text of an earlier VERSION as a new version."""
    text = client.plan(version).revision.text
    _apply(client, text, message=message or f"Roll back to version {version}", **options)


def _apply(
    client: OperatorClient,
    text: str,
    *,
    if_version: int | None,
    message: str,
    drop_roles: tuple[str, ...],
    dry_run: bool,
    as_json: bool,
) -> None:
    # Check first, because that reports every problem.
    review = client.check_plan(text, if_version=if_version, drop_roles=drop_roles, dry_run=dry_run)
    codes = [each.code for each in review.problems]
    # If the master does not run the plan allocator, send even an invalid plan. The master's refusal
    # then names the real problem, which is more useful than the plan's errors.
    if not dry_run and (NOT_FOLLOWED in codes or not any(code.startswith("E") for code in codes)):
        review = client.apply_plan(
            text, if_version=review.version, message=message, drop_roles=drop_roles
        )
    content = _report(review, as_json=as_json)
    if as_json:
        return
    if dry_run:
        show.dry_run(content)
        click.echo(f"\ndry run: nothing was changed; the live version is {review.version}")
    else:
        click.echo(f"applied as version {review.version}")


# --- Inspection ----------------------------------------------------------------------------------


@command.command("show", short_help="Print the live plan or an earlier version.")
@click.argument("version", type=_VERSION, required=False)
@_json_option
@with_master
def show_plan(client: OperatorClient, *, version: int | None, as_json: bool) -> None:
    """Print the text of the live plan, or of VERSION. The version number goes to stderr."""
    from master.plans.reports import as_dict

    revision = client.plan(version).revision
    if not revision.version:
        raise NotFound("plan", "current", "none has been applied; use `mesos-py plan apply FILE`")
    if as_json:
        _print_json(as_dict(revision))
    else:
        click.echo(f"version {revision.version}", err=True)
        click.echo(revision.text, nl=not revision.text.endswith("\n"))


@command.command(short_help="List the stored versions.")
@_json_option
@with_master
def history(client: OperatorClient, *, as_json: bool) -> None:
    """List the last 20 versions of the plan, newest first."""
    rows = [
        {"version": each.version, "time": each.time, "author": each.author, "message": each.message}
        for each in client.plan().history
    ]
    columns = [
        Column("VERSION", lambda row: str(row["version"]), right=True),
        Column("APPLIED", lambda row: f"{datetime.fromtimestamp(row['time'], UTC):%FT%TZ}"),
        Column("AUTHOR", lambda row: row["author"]),
        Column("MESSAGE", lambda row: row["message"]),
    ]
    output.show(rows, columns, as_json=as_json, empty="no plan has been applied")


def _status(client: OperatorClient, group: str | None) -> dict[str, Any]:
    from master.plans.reports import as_dict

    status = as_dict(client.plan_status())
    names = [each["name"] for each in status["groups"]]
    if group is not None and group not in names:
        raise NotFound("group", group, f"unknown; groups: {', '.join(names)}")
    # The hosts that consumers own in a group are listed as GROUP:OWNER.
    status["groups"] = [
        each
        for each in status["groups"]
        if group in (None, each["name"], each["name"].partition(":")[0])
    ]
    for warning in status["warnings"]:
        click.echo(f"warning: {warning}", err=True)
    return status


@command.command(short_help="Show what each consumer owns, uses and should get.")
@click.argument("group", required=False)
@_json_option
@with_master
def tree(client: OperatorClient, *, group: str | None, as_json: bool) -> None:
    """Show the consumer tree of each group, or of GROUP.

    USED counts tasks and outstanding offers, and is split into OWN, SHARE and BORROW. TARGET is
    what the consumer should hold at the current demand. Balance is what no consumer owns.

    The hosts that a consumer owns are shown after their group, as GROUP:CONSUMER.
    """
    status = _status(client, group)
    if as_json:
        _print_json(status)
    else:
        show.tree(status)


def _consumer_of(role: str, rows: list[dict[str, Any]], sees_all: bool) -> str:
    """Return the consumer that a role outside the plan is charged to. Raises NotFound."""
    from master.allocator.plan.model import UNPLANNED

    if role != UNPLANNED:
        check_role("PATH", role)
    for row in rows:
        if role in row["roles"] or (row["leaf"] and is_under(role, row["path"])):
            return str(row["path"])
    if not sees_all:
        raise NotFound("consumer", role, "is not in the plan; see `mesos-py plan tree`")
    return UNPLANNED


@command.command(short_help="Explain why a consumer does not get more.")
@click.argument("path")
@_json_option
@with_master
def explain(client: OperatorClient, *, path: str, as_json: bool) -> None:
    """Explain why the consumer PATH, and each leaf below it, does not get more.

    PATH can also be a role that is not in the plan. Its consumer is explained instead.
    """
    status, path = _status(client, None), path.removeprefix("/")
    known = [{"group": g["name"], **row} for g in status["groups"] for row in g["consumers"]]
    rows, note = [row for row in known if is_under(row["path"], path)], ""
    if not rows:
        consumer = _consumer_of(path, known, all("total" in g for g in status["groups"]))
        rows = [row for row in known if row["path"] == consumer]
        note = f"role {path!r} is not in the plan, and is charged to {consumer}"
        note += "" if rows else ", which has no framework"
    if as_json:
        _print_json(rows)
        return
    click.echo(show.heading(status))
    if note:
        click.echo(output.printable(note))
    for row in rows:
        click.echo(show.explanation(row["group"], row))
