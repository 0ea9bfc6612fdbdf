"""The `mesos-py simulate` command."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any, Final

import click

from master.simulator.experiment import ARCHITECTURES, CELLS, Experiment
from master.simulator.figures.cli import command as figures
from master.simulator.metrics import Json
from master.simulator.progress import progress_bar
from master.simulator.replay.cli import command as replay
from master.simulator.table import number_column, show_rows
from mesos_py.cli.options import DURATION
from mesos_py.cli.output import Column
from mesos_py.cli.summaries import SUMMARIES

_DEFAULT: Final = Experiment()
# By default the real core gets a cell of about this size. Beyond the maximum scale, jobs would
# average fewer than three tasks.
_REAL_CORE_MACHINES: Final = 125
_MAX_DEFAULT_SCALE: Final = 100


@click.group(short_help=SUMMARIES["simulate"], commands=[figures, replay])
def command() -> None:
    """Compare scheduler architectures or replay a trace in virtual time. No cluster is needed."""


def _option[F: Callable[..., Any]](
    name: str, kind: Any, text: str, metavar: str | None = None
) -> Callable[[F], F]:
    default = getattr(_DEFAULT, name.replace("-", "_"))
    return click.option(
        f"--{name}", type=kind, default=default, show_default=True, help=text, metavar=metavar
    )


@command.command("run", short_help="Simulate one architecture on a synthetic workload.")
@_option("arch", click.Choice(ARCHITECTURES), "Scheduler architecture.")
@_option("cell", click.Choice(list(CELLS), case_sensitive=False), "Cell and workload.", "[A|B|C]")
@_option("t-job", DURATION, "Decision time per service job; with single-path, per job.", "SECONDS")
@_option("t-task", DURATION, "Decision time per task of the same jobs.", "SECONDS")
@_option("t-job-batch", DURATION, "Decision time per batch job.  [default: 0.1]", "SECONDS")
@_option("days", float, "Simulated time.", "N")
@_option("seed", int, "Random seed. The same seed gives the same output.", "N")
@_option("batch-load", float, "Multiplier of the batch arrival rate.", "X")
@_option("service-load", float, "Multiplier of the service arrival rate.", "X")
@_option("sizes", click.Choice(["exponential", "lognormal"]), "Distribution of size and duration.")
@_option("machines", int, "Number of machines.  [default: the cell's]", "N")
@_option("slots", int, "Tasks per machine.  [default: the cell's]", "N")
@_option("batch-schedulers", int, "With shared: the number of batch schedulers.", "N")
@_option("conflicts", click.Choice(["resources", "version"]), "With shared: conflict detection.")
@click.option("--gang", is_flag=True, help="Place all of a job's tasks or none.")
@click.option(
    "--per-job-offers",
    is_flag=True,
    help="With offers: return an offer after one job instead of after the whole queue.",
)
@click.option("--real-core", is_flag=True, help="Run the real master core instead of a model.")
@_option("allocator", str, "With offers and --real-core: the master's allocator.", "NAME")
@click.option(
    "--scale",
    type=float,
    metavar="X",
    help="Shrink the cell by this factor, preserving utilization, busyness and conflicts.  "
    "[default: 1, or up to 100 with --real-core]",
)
@click.option("--json", "as_json", is_flag=True, help="Print JSON instead of a table.")
def run(scale: float | None, *, as_json: bool, **options: Any) -> None:
    """Simulate one scheduler architecture on the workloads of the Omega paper.

    Busyness is the fraction of time that a scheduler spends deciding. Wait is the time until its
    first attempt on a job. Conflicts are failed transactions per successful one.

    \b
    mesos-py simulate run --arch offers --cell B --t-job 100
    mesos-py simulate run --arch shared --cell B --t-job 100
    """
    from master.simulator import runner

    if scale is None:
        machines = options["machines"] or CELLS[options["cell"]].machines
        shrunk = min(_MAX_DEFAULT_SCALE, max(1, machines // _REAL_CORE_MACHINES))
        scale = shrunk if options["real_core"] else 1
    experiment = Experiment(scale=float(scale), **options)
    with progress_bar("simulating", 1) as advance:
        result = runner.run(experiment, advance)
    if as_json:
        click.echo(json.dumps(result, indent=2))
    else:
        _show(experiment, result)


def _show(experiment: Experiment, result: Json) -> None:
    rows = [{**each, "name": name} for name, each in result["schedulers"].items()]
    if len(rows) > 1:
        rows.append({**result, "name": "(all)"})
    columns = [
        Column("SCHEDULER", lambda row: row["name"]),
        number_column("JOBS", "jobs", "d"),
        number_column("BUSYNESS", "busyness", ".3f"),
        number_column("WAIT S", "wait_mean_s", ".3f"),
        number_column("P90 S", "wait_p90_s", ".3f"),
        number_column("CONFLICTS", "conflict_fraction", ".3f"),
        number_column("UNFINISHED", "unfinished", "d"),
        number_column("ABANDONED", "abandoned", "d"),
    ]
    show_rows(rows, columns)
    parameters = result["parameters"]
    scaled = f", scaled down {experiment.scale:g} times" if experiment.scale != 1 else ""
    click.echo(
        f"\nCell {experiment.cell}{scaled}: {parameters['machines']} machines of "
        f"{parameters['slots']} slots, {result['utilization']:.0%} utilized."
    )
    click.echo(f"Assumed: {result['assumed']}.")
