"""The `python -m bench` command, which runs benchmarks and prints and saves their results."""

from __future__ import annotations

import importlib
import os
import signal
import sys
from collections.abc import Callable
from pathlib import Path
from types import ModuleType
from typing import Any, Final, cast

import click
from rich.console import Console

from bench import plot
from bench.processes import ROOT, BenchFailed
from bench.report import Result, machine, save, show, tracking
from master.compiled import build, manifest

# Benchmark name -> module. Each module defines `run(quick)`, and may define `draw(result,
# directory)` for additional plots.
BENCHES: Final = {
    "launch": "bench.launch",
    "throughput": "bench.throughput",
    "commands": "bench.run_command",
    "offer_latency": "bench.offer_latency",
    "offer_timeouts": "bench.offer_timeouts",
    "master_cpu": "bench.master_cpu",
    "history": "bench.history",
    "uploads": "bench.uploads",
    "projects": "bench.projects",
    "outputs": "bench.outputs",
    "relay": "bench.relay",
    "slurm": "bench.slurm",
    "isolation": "bench.isolation",
    "failover": "bench.failover",
    "scale": "bench.scale",
    "transactions": "bench.transactions",
    "simulator": "bench.simulator",
    "replay": "bench.replay",
    "replay_queue": "bench.replay_queue",
    "pausing": "bench.scheduling.pausing",
    "advance_reservation": "bench.scheduling.reservation",
    "gpu_packing": "bench.scheduling.gpus",
    "allocation": "bench.allocation",
    "plans": "bench.plans",
    "plan_figures": "bench.plans.figures",
    "console": "bench.console",
    "console_runs": "bench.console.runs",
    "revocation": "bench.revocation",
    "sharing": "bench.sharing",
    "images": "bench.isolation.images",
    "image_rebuild": "bench.isolation.rebuild",
    "jobs": "bench.jobs",
    "marathon": "bench.jobs.marathon",
    "submissions": "bench.jobs.submissions",
    "runs": "bench.jobs.runs",
    "services": "bench.services",
    "templates": "bench.jobs.templates",
    "mapreduce": "bench.mapreduce",
    "opportunism": "bench.opportunism",
    "torque": "bench.torque",
    "webfarm": "bench.webfarm",
    "mpi": "bench.mpi",
    "rdd": "bench.rdd.bench",
    "spark": "bench.engines.spark",
    "dask": "bench.engines.dask_array",
    "futures": "bench.engines.futures",
    "http": "bench.http",
    "security": "bench.security",
    "own_account": "bench.own_account",
    "flow": "bench.flow",
    "flow_latency": "bench.flow.versions",
    "flow_figures": "bench.flow.figures",
}
# Option -> the benchmarks that read it.
_READERS: Final = {
    "master": ("scale", "commands", "runs", "throughput", "failover", "flow_latency"),
    "peer": ("failover", "scale"),
    "probes": ("scale",),
    "rate": ("scale",),
    "sizes": ("scale", "failover"),
    "dump": ("flow",),
    "trace": ("replay", "replay_queue"),
    "age": ("pausing",),
}


@click.command()
@click.argument("names", nargs=-1, type=click.Choice(list(BENCHES)))
@click.option("--quick", is_flag=True, help="Run a short smoke test; timings are not meaningful.")
@click.option(
    "--results",
    type=click.Path(path_type=Path, file_okay=False),
    default=ROOT / "bench" / "results",
    help="Output directory for NAME.json and NAME.png.",
)
@click.option(
    "--peer",
    type=click.Path(path_type=Path, exists=True, dir_okay=False),
    help="Script that starts Apache Mesos for comparison (failover, scale).",
)
@click.option(
    "--master",
    "masters",
    multiple=True,
    type=click.Path(
        path_type=Path, exists=True, dir_okay=False, executable=True, resolve_path=True
    ),
    help="The mesos-py command of another installation, for comparison "
    f"({', '.join(_READERS['master'])}). Repeatable.",
)
@click.option("--probes", type=click.IntRange(2), help="Number of 10 s probe tasks (scale).")
@click.option(
    "--rate",
    type=click.IntRange(1),
    help="Tasks per second on the full cluster; this sets the tasks' duration (scale).",
)
@click.option("--sizes", help="Comma-separated agent counts, such as 1000,5000 (scale, failover).")
@click.option(
    "--front",
    type=click.Choice(["lean", "grpc"]),
    default="lean",
    help="Value of the master's --front flag (scale, transactions, flow, flow_latency).",
)
@click.option(
    "--tls", is_flag=True, help="Give each agent its own mutual TLS connection (scale, failover)."
)
@click.option("--size-mb", type=click.IntRange(1), help="Input size in MB (mapreduce, rdd).")
@click.option("--shuffle-mb", type=click.IntRange(1), help="Shuffle size in MB (rdd).")
@click.option(
    "--runs",
    type=click.IntRange(1),
    help="Number of runs per variant (scale, mapreduce, rdd, failover, pausing, "
    "advance_reservation, gpu_packing).",
)
@click.option(
    "--only",
    type=click.Choice(
        ["throughput", "overhead", "locality", "logistic", "tasks", "shuffle", "cold"]
    ),
    help="Run only this part. The first three belong to mapreduce, the next three to rdd, "
    "and cold to failover.",
)
@click.option(
    "--pyspark",
    type=click.Path(path_type=Path, exists=True, dir_okay=False),
    help="Python interpreter with PySpark installed, for comparison (rdd).",
)
@click.option(
    "--mesos",
    help="HOST:PORT of a new local Apache Mesos master without agents, for comparison (http).",
)
@click.option(
    "--dump",
    type=click.Path(path_type=Path, dir_okay=False, writable=True, resolve_path=True),
    help="Write the last round at 90% load in DIMACS format, with its cost in a comment (flow).",
)
@click.option(
    "--trace",
    type=click.Path(path_type=Path, exists=True, dir_okay=False, resolve_path=True),
    help="Trace file to use instead of a generated one (replay, replay_queue).",
)
@click.option(
    "--age", type=click.IntRange(1), help="Age of the running tasks in seconds (pausing)."
)
@click.option(
    "--source",
    type=click.Path(path_type=Path, exists=True, file_okay=False, resolve_path=True),
    help="Checkout of another version to measure instead of this one (gpu_packing).",
)
def main(
    *,
    names: tuple[str, ...],
    quick: bool,
    results: Path,
    peer: Path | None,
    masters: tuple[Path, ...],
    probes: int | None,
    rate: int | None,
    sizes: str | None,
    front: str,
    tls: bool,
    size_mb: int | None,
    shuffle_mb: int | None,
    runs: int | None,
    only: str | None,
    pyspark: Path | None,
    mesos: str | None,
    dump: Path | None,
    trace: Path | None,
    age: int | None,
    source: Path | None,
) -> None:
    """Run the benchmarks NAMES (default: all) and compare them with their baselines.

    The exit status is 1 if a run had errors, such as lost tasks. A missed target is not an error.
    """
    _check_options(
        names, peer=peer, probes=probes, rate=rate, sizes=sizes, dump=dump, trace=trace, age=age
    )
    _check_masters(names, masters)
    if source is not None and names != ("gpu_packing",):
        raise click.UsageError("--source applies only to the gpu_packing benchmark")
    if tls and not (names and {"scale", "failover"}.issuperset(names)):
        raise click.UsageError("--tls applies only to the scale and failover benchmarks")
    _check_part(names, only)
    # Unwind on SIGTERM so that child processes are stopped too.
    signal.signal(signal.SIGTERM, _on_sigterm)
    if not quick:
        _compile_master()
    counts = () if sizes is None else tuple(map(int, sizes.split(",")))
    failed = []
    for name in names or BENCHES:
        module = importlib.import_module(BENCHES[name])
        run = cast("Callable[..., Result]", module.run)
        extra = {
            "failover": (peer, tls, counts, runs, masters, only == "cold"),
            "commands": (masters,),
            "runs": (masters,),
            "throughput": (masters,),
            "transactions": (front,),
            "flow": (front, dump),
            "flow_latency": (front, masters),
            "replay": (trace,),
            "replay_queue": (trace,),
            "pausing": (age, runs),
            "advance_reservation": (runs,),
            "gpu_packing": (source, runs),
        }
        args: tuple[object, ...] = (quick, *extra.get(name, ()))
        if name == "scale":
            from bench.scale import SIZES, Options

            options = Options(counts or SIZES, front, peer, tls, masters, probes, runs or 1, rate)
            args = (quick, options)
        elif name == "mapreduce":
            from bench import mapreduce

            text_mb = size_mb or mapreduce.SIZE_MB
            args = (quick, mapreduce.Options(text_mb, runs or mapreduce.RUNS, only))
        elif name == "rdd":
            from bench.rdd import bench as rdd

            sizes_mb = (size_mb or rdd.SIZE_MB, shuffle_mb or rdd.SHUFFLE_MB)
            args = (quick, rdd.Options(*sizes_mb, runs or rdd.RUNS, pyspark, only))
        elif name == "http":
            from bench import http

            args = (quick, http.Options(mesos))
        where: dict[str, Any] = machine() | {"quick": quick}
        _warn_if_busy(where["load_average_before"][0])
        try:
            with tracking(name, where, results):
                result = run(*args)
        except BenchFailed as error:
            raise click.ClickException(f"{name}: {error}") from None
        if result.errors:
            result.met = False
            failed.append(name)
        _publish(result, module, where, results)
    if failed:
        raise click.ClickException(f"these benchmarks had errors: {', '.join(failed)}")


def _warn_if_busy(load_average: float) -> None:
    if load_average > 0.5 * (os.cpu_count() or 1):
        click.echo("Warning: this machine is busy, which affects the results.")


def _publish(result: Result, module: ModuleType, where: dict[str, Any], directory: Path) -> None:
    """Print a result, and save it with its plots."""
    console = Console()
    show(result, console)
    path = save(result, where, directory)
    if not result.rows:
        return
    plot.draw(result, path.with_suffix(".png"))
    if hasattr(module, "draw"):
        module.draw(result, directory)
    console.print(f"{path} and .png", style="dim", highlight=False)


def _compile_master() -> None:
    """Compile the master as an installation would, so that benchmarks measure the same build."""
    if manifest.setting() is not False and (problem := build.ensure_built()):
        click.echo(f"warning: measuring the pure Python master; {problem}", err=True)


def _check_options(names: tuple[str, ...], **options: object) -> None:
    """Reject an option that none of the chosen benchmarks reads."""
    for option, value in options.items():
        if value is not None and names and set(_READERS[option]).isdisjoint(names):
            wanted = " or ".join(_READERS[option])
            raise click.UsageError(f"--{option} requires the {wanted} benchmark")


def _check_masters(names: tuple[str, ...], masters: tuple[Path, ...]) -> None:
    if masters and (others := [name for name in names if name not in _READERS["master"]]):
        raise click.UsageError(f"--master does not apply to the {others[0]} benchmark")


def _check_part(names: tuple[str, ...], only: str | None) -> None:
    if only == "cold" and names != ("failover",):
        raise click.UsageError("--only cold applies only to the failover benchmark")
    if only not in (None, "cold") and names == ("failover",):
        raise click.UsageError(f"--only {only} is not a part of the failover benchmark")


def _on_sigterm(*_: object) -> None:
    """Exit on the first SIGTERM and ignore later ones.

    `timeout` signals both the process and its group, and the second signal must not interrupt the
    cleanup.
    """
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    sys.exit(128 + signal.SIGTERM)
