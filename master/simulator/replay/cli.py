"""The `mesos-py simulate replay` command."""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from master.simulator.progress import progress_bar
from master.simulator.table import number_column, show_rows
from mesos_py.base.exit_codes import Exit
from mesos_py.cli.options import F
from mesos_py.cli.output import Column
from mesos_py.errors import InvalidValue

if TYPE_CHECKING:
    from master.simulator.metrics import Json
    from master.simulator.replay.scenario import Scenario
    from master.simulator.replay.trace import TraceJob
    from mesos_py.policy import RolePolicy


def _role_option(name: str, metavar: str, text: str) -> Callable[[F], F]:
    return click.option(name, multiple=True, metavar=f"ROLE={metavar}", help=f"{text} Repeatable.")


@click.command("replay", short_help="Replay a trace under other settings and compare the results.")
@click.argument("trace", type=click.Path(path_type=Path, dir_okay=False))
@click.option(
    "--format",
    "kind",
    type=click.Choice(["json", "csv", "swf"]),
    help="Format of TRACE.  [default: detected]",
)
@click.option(
    "--agents",
    type=click.IntRange(1, 100_000),
    multiple=True,
    metavar="N",
    help="Number of agents. Repeat to compare sizes.  [default: enough for the trace's peak]",
)
@click.option(
    "--agent-resources",
    metavar="RESOURCES",
    help="Resources of each agent, such as 'cpus:16;mem:65536'.  [default: 8 CPUs or more]",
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
@click.option("--seed", type=int, default=0, show_default=True, help="Seed of the allocator.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON instead of a table.")
def command(trace: Path, kind: str | None, *, as_json: bool, **options: Any) -> int:
    """Replay TRACE on the real master core in virtual time, and compare waits and utilization.

    TRACE is the output of `mesos-py tasks --all --json`, a Standard Workload Format file, or a CSV
    file with the columns submit, duration and cpus, and optionally mem, disk, gpus, role, count,
    gang, start and time_limit. The first scenario is the baseline: drf on the first size, without a
    policy.

    \b
    mesos-py simulate replay tasks.json --agents 10 --agents 6
    mesos-py simulate replay jobs.csv --agents 4 --weight research=3 --limit ci=cpus:8

    Exits with 1 if a policy keeps some task from ever starting.
    """
    from master.simulator.replay import player, summary
    from master.simulator.replay.formats import read_trace

    found = read_trace(trace, kind)
    for note, count in found.notes.items():
        click.echo(f"note: {note}" + (f": {count}" if count else ""), err=True)
    jobs = found.jobs
    scenarios = _scenarios(jobs, options)
    for scenario in scenarios:
        scenario.require_fit(jobs)
    with progress_bar("replaying", len(scenarios) * sum(job.count for job in jobs)) as advance:
        results = [player.replay(jobs, scenario, advance) for scenario in scenarios]
    recorded = summary.recorded(jobs)
    if as_json:
        output = {"recorded": recorded, "scenarios": results, "notes": found.notes}
        click.echo(json.dumps(output, indent=2))
    else:
        click.echo(f"Each agent has {scenarios[0].each}.")
        _show([recorded, *results] if recorded else results)
    stuck = [result for result in results if result["never_started"]]
    for result in stuck:
        roles = ", ".join(name for name, each in result["roles"].items() if each["never_started"])
        text = f"tasks that can never start: {result['never_started']}, in roles: {roles}"
        click.echo(f"mesos-py: error: with {result['name']}: {text}", err=True)
    return Exit.NEGATIVE if stuck else Exit.OK


def _scenarios(jobs: Sequence[TraceJob], options: dict[str, Any]) -> list[Scenario]:
    from master.simulator.cluster import allocator_factory
    from master.simulator.replay.scenario import (
        Scenario,
        default_agent,
        default_agents,
        smallest_offer,
    )
    from mesos_py.allocation import AllocatorOptions
    from mesos_py.resources import Resources

    text = options["agent_resources"]
    each = default_agent(jobs) if text is None else Resources.parse(text, "--agent-resources")
    if each.ranges or each.sets:
        raise InvalidValue("--agent-resources", text, "must be scalars, such as cpus:16;mem:65536")
    sizes = options["agents"] or [default_agents(jobs, each)]
    allocators = options["allocator"] or ["drf"]
    for name in allocators:
        allocator_factory(name)
    if options["priority"] and set(allocators) <= {"drf", "lottery"}:
        raise InvalidValue("--priority", options["priority"][0], "requires --allocator priority")
    plain = AllocatorOptions(min_offer=smallest_offer(jobs), seed=options["seed"])
    changed = replace(plain, policies=_policies({job.role for job in jobs}, options, each.scalars))
    scenarios = [Scenario(sizes[0], each, "drf", plain)]
    scenarios += [Scenario(size, each, name, changed) for size in sizes for name in allocators]
    return list({scenario.name: scenario for scenario in scenarios}.values())


def _policies(
    roles: Collection[str], options: dict[str, Any], resources: Collection[str]
) -> dict[str, RolePolicy]:
    from mesos_py.policy import DEFAULT_POLICY, ancestors, parse_amounts

    known = {name for role in roles for name in ancestors(role)}
    policies: dict[str, RolePolicy] = {}
    for field, parse in (
        ("weight", float),
        ("priority", int),
        ("guarantee", None),
        ("limit", None),
    ):
        option = f"--{field}"
        for role, text in _assignments(option, options[field], known):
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


def _show(results: Sequence[Json]) -> None:
    """Print each role's scenarios next to each other, and then the totals."""
    roles = sorted({role for result in results for role in result["roles"]})
    rows = [
        {**result["roles"][role], "role": role, "name": result["name"]}
        for role in (roles if len(roles) > 1 else ())
        for result in results
        if role in result["roles"]
    ]
    rows += [{**result, "role": "(all)" if len(roles) > 1 else roles[0]} for result in results]
    for row in rows:
        row["cpu"] = row["utilization"].get("cpus")
    columns = [
        Column("ROLE", lambda row: row["role"]),
        Column("SCENARIO", lambda row: row["name"]),
        number_column("TASKS", "tasks", "d"),
        number_column("WAIT S", "wait_mean_s", ".1f"),
        number_column("P90 S", "wait_p90_s", ".1f"),
        number_column("MAX S", "wait_max_s", ".1f"),
        number_column("CPU USE", "cpu", ".1%"),
        number_column("MAKESPAN S", "makespan_s", ".1f"),
    ]
    show_rows(rows, columns)
