"""The `mesos-py simulate replay` command."""

from __future__ import annotations

import importlib.util
import json
import os
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from master.simulator.progress import progress_bar
from master.simulator.replay.tables import show_reservations, show_roles, show_users
from mesos_py.base.exit_codes import Exit
from mesos_py.errors import InvalidValue, MesosPyError

if TYPE_CHECKING:
    from master.simulator.replay.scenario import Scenario
    from master.simulator.replay.trace import Trace
    from mesos_py.policy import RolePolicy


def _role_option[F: Callable[..., Any]](name: str, metavar: str, text: str) -> Callable[[F], F]:
    return click.option(name, multiple=True, metavar=f"ROLE={metavar}", help=f"{text} Repeatable.")


@click.command("replay", short_help="Replay a trace under other settings and compare the results.")
@click.argument("trace", type=click.Path(path_type=Path, dir_okay=False))
@click.option(
    "--format",
    "kind",
    type=click.Choice(["json", "csv", "sacct", "swf"]),
    help="Format of TRACE.  [default: detected]",
)
@click.option(
    "--column",
    "columns",
    multiple=True,
    metavar="FIELD=NAME",
    help="Read a field from the column with this name or number. Append *N or /N to convert "
    "units, or leave NAME empty to ignore the field. Repeatable.",
)
@click.option(
    "--agents",
    type=click.IntRange(1, 100_000),
    multiple=True,
    metavar="N",
    help="Number of agents. Repeat to compare sizes.  "
    "[default: the size in an SWF header, or enough for the trace's peak]",
)
@click.option(
    "--agent-resources",
    metavar="RESOURCES",
    help="Resources of each agent, such as 'cpus:16;mem:65536'.  [default: 8 CPUs or more]",
)
@click.option(
    "--agents-per-rack",
    type=click.IntRange(1, 100_000),
    metavar="N",
    help="Number of agents in each rack, for gangs that must run in one.  [default: no racks]",
)
@click.option(
    "--allocator",
    multiple=True,
    metavar="NAME",
    help="drf, priority, lottery or a plug-in. Repeat to compare them.  [default: drf]",
)
@_role_option("--weight", "NUMBER", "Fair-share weight of a role.")
@_role_option("--priority", "N", "Priority of a role under --allocator priority.")
@_role_option("--guarantee", "AMOUNTS", "Resources set aside for a role, such as web=cpus:8.")
@_role_option("--limit", "AMOUNTS", "Maximum resources of a role.")
@click.option(
    "--plan",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Resource plan to compare with the baseline. Implies --allocator plan.",
)
@click.option(
    "--master-flag",
    multiple=True,
    metavar="NAME=VALUE",
    help="A scheduling flag of the master, such as fair-share-wait=1h. Repeatable.",
)
@click.option(
    "--reservation",
    nargs=4,
    multiple=True,
    metavar="ROLE WHAT START DURATION",
    help="Book resources or agents for a role, such as: lab 4xcpus:8 2h 30m. Repeatable.",
)
@click.option(
    "--maintenance",
    nargs=3,
    multiple=True,
    metavar="AGENTS START DURATION",
    help="Take agents down as scheduled, such as: machine-0,machine-1 2h 30m. Repeatable.",
)
@click.option("--no-pause", is_flag=True, help="Compare with a cluster that never lends CPUs.")
@click.option(
    "--scheduler",
    type=click.Choice(["jobs", "queue"]),
    help="What runs the jobs: the real job scheduler, or a faster model with one queue per role "
    "and no users or preemption.  [default: jobs, if it can run the trace]",
)
@click.option("--seed", type=int, default=0, show_default=True, help="Seed of the allocator.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON instead of a table.")
@click.option(
    "--html",
    type=click.Path(path_type=Path, dir_okay=False, writable=True),
    help="Also write a self-contained report with plots. Needs the plot extra.",
)
def command(
    trace: Path, kind: str | None, *, as_json: bool, html: Path | None, **options: Any
) -> int:
    """Replay TRACE on the real master and job scheduler in virtual time.

    Reports waits and utilization by role, and turnaround, kills, lost work and CPU loans by user.

    TRACE is the output of `mesos-py tasks --all --json` or Slurm's `sacct -P`, a Standard Workload
    Format file, or a CSV file. CSV needs the fields submit, duration or end, and cpus or gpus, and
    may have start, mem, disk, role, user, job, kind, count, gang, time_limit, pausable, same and
    interactive.
    The first scenario is the baseline: drf on the first size, with default flags and no policy.

    \b
    mesos-py simulate replay log.csv --column submit=Queued --html report.html
    mesos-py simulate replay tasks.json --agents 10 --agents 6
    mesos-py simulate replay jobs.csv --agents 4 --weight research=3 --limit ci=cpus:8
    mesos-py simulate replay jobs.csv --agents 4 --master-flag fair-share-wait=1h

    Exits with 1 if a policy keeps some task from ever starting.
    """
    from master.simulator.replay import job_player, queue_player, summary
    from master.simulator.replay.formats import read_trace
    from master.simulator.replay.outcome import Outcome

    if html is not None:
        _check_report(html, trace)
    found = read_trace(trace, kind, options["columns"])
    jobs, scenarios = found.jobs, _scenarios(found, options)
    scheduler = _scheduler(found, scenarios, options)
    for note in found.note_lines():
        click.echo(f"note: {note}", err=True)
    for scenario in scenarios:
        scenario.require_fit(jobs)
    with progress_bar("replaying", len(scenarios) * sum(job.count for job in jobs)) as advance:
        outcomes = {
            each.name: job_player.play(jobs, each, advance)
            if scheduler == "jobs"
            else Outcome(queue_player.play(jobs, each, advance))
            # Replay the baseline scenario last, so that an invalid plan or flag fails at once.
            for each in reversed(scenarios)
        }
    runs = {"recorded": summary.recorded_starts(jobs)}
    runs |= {each.name: outcomes[each.name].starts for each in scenarios}
    results = [summary.replayed(jobs, each, outcomes[each.name]) for each in scenarios]
    recorded = summary.recorded(runs["recorded"])
    compared = [recorded, *results] if recorded else results
    if as_json:
        output = {"recorded": recorded, "scenarios": results, "notes": found.notes}
        click.echo(json.dumps(output | {"scheduler": scheduler}, indent=2))
    else:
        click.echo(f"Each agent has {scenarios[0].each}.")
        show_roles(compared)
        click.echo()
        show_users(summary.user_rows(compared))
        show_reservations(summary.reservation_rows(results))
    if html is not None:
        from master.simulator.replay.report import render

        facts = _facts(found, scenarios[0], options) | {"Scheduler": scheduler}
        html.write_text(render(trace.name, facts, found.note_lines(), compared, runs), "utf-8")
    stuck = [result for result in results if result["never_started"]]
    for result in stuck:
        roles = ", ".join(name for name, each in result["roles"].items() if each["never_started"])
        text = f"tasks that can never start: {result['never_started']}, in roles: {roles}"
        click.echo(f"mesos-py: error: with {result['name']}: {text}", err=True)
    return Exit.NEGATIVE if stuck else Exit.OK


def _check_report(path: Path, trace: Path) -> None:
    """Check that the HTML report can be written, before spending minutes on the replay."""
    if importlib.util.find_spec("matplotlib") is None:
        raise MesosPyError("--html needs matplotlib: pip install 'mesos-py[plot]'")
    if not path.exists():
        if not path.parent.is_dir() or not os.access(path.parent, os.W_OK):
            raise InvalidValue("--html", str(path), "is not in a writable folder")
    elif trace.exists() and path.samefile(trace):
        raise InvalidValue("--html", str(path), "would overwrite TRACE")


def _facts(trace: Trace, baseline: Scenario, options: dict[str, Any]) -> dict[str, str]:
    fields = "weight", "priority", "guarantee", "limit"
    plan = {"Plan": options["plan"].name} if options["plan"] else {}
    return {
        "Jobs": f"{len({job.key for job in trace.jobs}):,}",
        "Each agent": str(baseline.each),
        "Policy": " ".join(f"--{name} {item}" for name in fields for item in options[name])
        or "none",
        **plan,
        **{
            name.capitalize(): "; ".join(map(" ".join, options[name]))
            for name in ("reservation", "maintenance")
            if options[name]
        },
        "Master flags": " ".join(options["master_flag"]) or "defaults",
        "Seed": str(options["seed"]),
    }


def _scheduler(trace: Trace, scenarios: Sequence[Scenario], options: dict[str, Any]) -> str:
    """Choose the real job scheduler ("jobs") or the simplified queue model ("queue").

    If the queue model is chosen automatically, add the reason to the trace's notes.
    """
    from master.simulator.replay import job_player, queue_player

    chosen, obstacle = options["scheduler"], ""
    if chosen != "queue":
        obstacle = job_player.oversized(trace.jobs)
        for name in sorted({each.allocator for each in scenarios}):
            if not queue_player.accepts_transactions(name):
                obstacle = f"the job scheduler needs transactions, which {name} does not accept"
        if not obstacle:
            return "jobs"
        if chosen == "jobs":
            raise InvalidValue("--scheduler", chosen, f"cannot run this replay: {obstacle}")
    reason = "requires --scheduler jobs" + (f", but {obstacle}" if obstacle else "")
    _reject_job_settings(trace, options, reason)
    if obstacle:
        trace.notes[f"used --scheduler queue, which never preempts, because {obstacle}"] = 0
    return "queue"


def _reject_job_settings(trace: Trace, options: dict[str, Any], reason: str) -> None:
    """Raise InvalidValue for the first setting that `--scheduler queue` would ignore."""
    if options["master_flag"]:
        raise InvalidValue("--master-flag", options["master_flag"][0], reason)
    for name in ("reservation", "maintenance"):
        if options[name]:
            raise InvalidValue(f"--{name}", " ".join(options[name][0]), reason)
    if options["no_pause"]:
        raise InvalidValue("--no-pause", True, reason)
    if job := next((job for job in trace.jobs if job.same_rack), None):
        raise InvalidValue(f"{job.where}: same", "rack", reason)
    if options["plan"]:
        raise InvalidValue("--plan", str(options["plan"]), reason)


def _scenarios(trace: Trace, options: dict[str, Any]) -> list[Scenario]:
    from master.plans.parser import MAX_BYTES as MAX_PLAN_BYTES
    from master.simulator.cluster import allocator_factory
    from master.simulator.replay.master_flags import parse_master_flags
    from master.simulator.replay.scenario import (
        Scenario,
        agents_with,
        default_agent,
        default_agents,
        smallest_offer,
    )
    from master.simulator.replay.windows import parse_maintenance, parse_reservations
    from mesos_py.allocation import AllocatorOptions
    from mesos_py.config.textfiles import read_text
    from mesos_py.policy import ancestors
    from mesos_py.resources import Resources

    jobs, text = trace.jobs, options["agent_resources"]
    each = default_agent(jobs) if text is None else Resources.parse(text, "--agent-resources")
    if each.ranges or each.sets:
        raise InvalidValue("--agent-resources", text, "must be scalars, such as cpus:16;mem:65536")
    sizes = options["agents"]
    if not sizes and trace.cpus:
        # Default to one agent with all CPUs. One-CPU tasks fit anywhere, so more agents would only
        # slow down the replay.
        each = Resources.of(cpus=trace.cpus) if text is None else each
        sizes = [agents_with(trace.cpus, each)]
        trace.notes[f"took the cluster size of {trace.cpus} CPUs from the header"] = 0
    sizes = sizes or [default_agents(jobs, each)]
    allocators, plan = list(options["allocator"]), None
    if options["plan"]:
        plan = read_text("--plan", options["plan"], max_bytes=MAX_PLAN_BYTES)
        allocators.append("plan")
    allocators = allocators or ["drf"]
    for name in allocators:
        allocator_factory(name)
    if options["priority"] and set(allocators) <= {"drf", "lottery"}:
        raise InvalidValue("--priority", options["priority"][0], "requires --allocator priority")
    plain = AllocatorOptions(min_offer=smallest_offer(jobs), seed=options["seed"])
    roles = {name for job in jobs for name in ancestors(job.role)}
    baseline = Scenario(
        sizes[0], each, "drf", plain, agents_per_rack=options["agents_per_rack"] or 0
    )
    changed = replace(
        baseline,
        options=replace(plain, policies=_policies(roles, options, each.scalars)),
        flags=parse_master_flags(options["master_flag"]),
        can_pause=not options["no_pause"],
        reservations=parse_reservations(options["reservation"], roles, min(sizes)),
        maintenance=parse_maintenance(options["maintenance"], min(sizes)),
    )
    scenarios = [baseline] + [
        replace(changed, agents=size, allocator=name, plan=plan if name == "plan" else None)
        for size in sizes
        for name in allocators
    ]
    return list({scenario.name: scenario for scenario in scenarios}.values())


def _policies(
    roles: Collection[str], options: dict[str, Any], resources: Collection[str]
) -> dict[str, RolePolicy]:
    from mesos_py.policy import DEFAULT_POLICY, parse_amounts

    policies: dict[str, RolePolicy] = {}
    for field, parse in (
        ("weight", float),
        ("priority", int),
        ("guarantee", None),
        ("limit", None),
    ):
        option = f"--{field}"
        for role, text in _assignments(option, options[field], roles):
            try:
                value: Any = parse(text) if parse else parse_amounts(option, text)
            except ValueError:
                kind = "an integer" if parse is int else "a number"
                raise InvalidValue(option, f"{role}={text}", f"must have {kind} after =") from None
            if not parse and (absent := value.keys() - resources):
                raise InvalidValue(option, f"{role}={text}", f"the agents have no {min(absent)}")
            policies[role] = replace(policies.get(role, DEFAULT_POLICY), **{field: value})
    for role, policy in policies.items():
        policy.check(role)
    return policies


def _assignments(
    option: str, items: Sequence[str], known: Collection[str]
) -> Iterator[tuple[str, str]]:
    seen = set()
    for item in items:
        role, equals, text = item.rpartition("=")
        if not equals or role not in known:
            names = ", ".join(sorted(known)[:20])
            raise InvalidValue(
                option, item, f"must be ROLE=VALUE with a role of the trace: {names}"
            )
        if role in seen:
            raise InvalidValue(option, item, "names a role twice")
        seen.add(role)
        yield role, text
