"""The plots. Published values are red; the paper's curves are not redrawn."""

from __future__ import annotations

import math
import statistics
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

from matplotlib import pyplot as plt
from matplotlib.axes import Axes
from matplotlib.ticker import FuncFormatter, NullFormatter

from bench.flow.figures.criteria import PUBLISHED_IDEAL_S, half_full, p99_gains
from bench.stats import percentile

type Details = dict[str, Any]
RED: Final = "tab:red"
GREY: Final = "0.45"
COLORS: Final = ("tab:blue", "tab:orange", "tab:green", "tab:purple")
_CAPTION: Final = (
    "Synthetic workload on a simulated cell. Red: published by Gog et al. (Firmament, OSDI 2016) "
    "for other workloads and hardware."
)


def draw(details: Details, directory: Path) -> None:
    """Save one file per subject."""
    pages: dict[str, Sequence[Callable[[Axes, Details], None]]] = {
        "solver": (_sizes, _loads, _large_jobs, _speedup),
        "latency": (_latency, _overload, _short_tasks, _rates),
        "placement": (_locality, _locality_latency, _response, _gains),
    }
    for name, panels in pages.items():
        figure, grid = plt.subplots(2, 2, figsize=(12, 9.5), layout="constrained")
        for axes, panel in zip(grid.flat, panels, strict=True):
            panel(axes, details)
            axes.title.set_fontsize(10)
            axes.grid(alpha=0.25)
            # Below the panel, a legend covers no data, whatever the results are.
            place = (0.5, -0.15)
            axes.legend(
                fontsize=8, ncols=2, loc="upper center", bbox_to_anchor=place, frameon=False
            )
        figure.suptitle(_CAPTION, fontsize=10)
        figure.savefig(directory / f"flow-figures-{name}.png", dpi=90)
        plt.close(figure)


def _log(axes: Axes, which: str) -> None:
    for name in which:
        axes.set(**{f"{name}scale": "log"})
        axis = axes.xaxis if name == "x" else axes.yaxis
        axis.set_major_formatter(FuncFormatter(lambda value, _: f"{value:,g}"))
        axis.set_minor_formatter(NullFormatter())


def _published(axes: Axes, x: float, y: float, marker: str, label: str) -> None:
    label = f"published: {label}"
    axes.plot([x], [y], marker, color=RED, markersize=11, fillstyle="none", label=label)


def _sizes(axes: Axes, details: Details) -> None:
    cells = half_full(details)
    sizes = [cell["machines"] for cell in cells]
    cold_s = [[each["cold_s"] for each in cell["cold"]] for cell in cells]
    widths = [size / 5 for size in sizes]
    axes.boxplot(cold_s, positions=sizes, widths=widths, whis=(0, 100), medianprops={"color": GREY})
    axes.plot(sizes, [*map(statistics.median, cold_s)], color=GREY, label="OR-Tools from scratch")
    for key, label in (("total_s", "whole round, mean"), ("solve_s", "solver alone, mean")):
        axes.plot(sizes, [statistics.fmean(cell[key]) for cell in cells], "o-", label=label)
    _published(axes, 12_500, 64, "s", "cost scaling, median 64 s")
    _published(axes, 12_500, 83, "_", "cost scaling, p99 83 s")
    _published(axes, 12_500, 0.2, "v", "relaxation, under 0.2 s")
    _log(axes, "xy")
    axes.set_xticks(sizes)
    axes.set(title="Figures 3 and 7: cluster size at 50% load", xlabel="machines", ylabel="seconds")
    axes.set_xlim(0.7 * sizes[0], 17_000)


def _loads(axes: Axes, details: Details) -> None:
    cells = details["large_cell"]["loads"][1:]
    loads = [cell["load"] for cell in cells]
    cold_s = [cell["cold"][0]["cold_s"] for cell in cells]
    axes.plot(loads, cold_s, "s-", color=GREY, label="OR-Tools from scratch")
    for percent in (99, 50):
        values = [percentile(cell["total_s"], percent) for cell in cells]
        axes.plot(loads, values, "o-", label=f"whole round, p{percent}")
    axes.axvline(93, color=RED, linestyle="--", label="published: relaxation crosses cost scaling")
    axes.hlines(400, 100, 105, RED, label="published: oversubscribed relaxation, over 400 s")
    _log(axes, "y")
    title = f"Figure 8: load on {cells[0]['machines']:,} machines"
    axes.set(title=title, xlabel="tasks, % of slots", ylabel="seconds", xticks=loads)


def _large_jobs(axes: Axes, details: Details) -> None:
    jobs = details["large_jobs"]
    for key, label in (("total_s", "whole round"), ("solve_s", "solver alone")):
        values = [1e3 * statistics.median(job[key]) for job in jobs]
        axes.plot([job["tasks"] for job in jobs], values, "o-", label=label)
    axes.axvline(
        3000, color=RED, linestyle="--", label="published: relaxation crosses cost scaling"
    )
    axes.set(title="Figure 9: one job, load spreading", xlabel="tasks", ylabel="milliseconds")


def _speedup(axes: Axes, details: Details) -> None:
    cells = details["large_cell"]["loads"]
    speedups = [statistics.median(c["cold_s"] / c["solve_s"] for c in x["cold"]) for x in cells]
    bars = axes.bar([str(cell["load"]) for cell in cells], speedups, label="incremental solver")
    excess = [sum(each["excess_cost"] for each in cell["cold"]) for cell in cells]
    labels = [f"{x:.0f}x\ncost {cost:+}" for x, cost in zip(speedups, excess, strict=True)]
    axes.bar_label(bars, labels, fontsize=8)
    axes.axhline(2, color=RED, label="published: incremental, 2x")
    _log(axes, "y")
    axes.set_ylim(1, 3 * max(*speedups, 10))
    title = "Figures 10 and 11: speedup and cost difference to OR-Tools, same networks"
    axes.set(title=title, xlabel="tasks, % of slots", ylabel="speedup")


def _latency(axes: Axes, details: Details) -> None:
    stream = details["large_cell"]["streams"][0]
    axes.plot(stream["latency_s"], range(101), label=f"{stream['rate']:,} tasks/s")
    _published(axes, 1, 90, "<", "Firmament, p90 under 1 s")
    axes.axvspan(25, 60, color=RED, alpha=0.2, label="published: Quincy, 25-60 s")
    _log(axes, "x")
    title = "Figure 14: placement latency at 90% load"
    axes.set(title=title, xlabel="seconds from arrival to commit", ylabel="% of tasks")


def _overload(axes: Axes, details: Details) -> None:
    rounds = details["large_cell"]["overload"]["rounds"]
    start_s, end_s = (next(x["at_s"] for x in rounds if x["phase"] == n) for n in (1, 2))
    axes.plot(
        [x["at_s"] for x in rounds], [x["total_s"] for x in rounds], ".-", label="whole round"
    )
    axes.axvspan(start_s, end_s, color=GREY, alpha=0.2, label="105% load")
    axes.axhspan(10, 15, color=RED, alpha=0.2, label="published: 10-15 s per run")
    _log(axes, "y")
    title = "Figure 16: transient overload at 97% load"
    axes.set(title=title, xlabel="start of the round, simulated seconds", ylabel="seconds")


def _short_tasks(axes: Axes, details: Details) -> None:
    for cell, color, marker in zip(details["short_tasks"], COLORS, "osD", strict=False):
        size = f"{cell['machines']:,} machines"
        axes.plot(*zip(*cell["points"], strict=True), f"{marker}-", color=color, label=size)
        ideal_s = PUBLISHED_IDEAL_S[cell["machines"]]
        _published(axes, ideal_s, ideal_s, marker, f"ideal down to {ideal_s:g} s, {size}")
    axes.plot([0.003, 50], [0.003, 50], "k:", label="ideal")
    _log(axes, "xy")
    title = "Figure 17: 10-task jobs at 80% load"
    axes.set(title=title, xlabel="task duration, seconds", ylabel="mean job response time, seconds")


def _rates(axes: Axes, details: Details) -> None:
    for stream in details["large_cell"]["streams"]:
        axes.plot(stream["latency_s"], range(101), label=f"{stream['rate']:,} tasks/s")
    _published(axes, 1, 75, "<", "p75 under 1 s, trace at 300x")
    axes.axvline(10, color=RED, linestyle="--", label="published: cost scaling, over 10 s at 1x")
    _log(axes, "x")
    title = "Figure 18: arrival rates at 90% load"
    axes.set(title=title, xlabel="seconds from arrival to commit", ylabel="% of tasks")


def _locality(axes: Axes, details: Details) -> None:
    result = details["locality"]
    shares = {f"Quincy {each['threshold']}%": each["local"] for each in result["sweep"]}
    bars = axes.bar([*shares], [*shares.values()], label="Quincy policy, by threshold")
    axes.bar_label(bars, fmt="%.1f", fontsize=8, label_type="center", color="white")
    others = result["baselines"]
    bars = axes.bar([*others], [*others.values()], color=GREY, label="baselines")
    axes.bar_label(bars, fmt="%.1f", fontsize=8)
    axes.axhline(
        result["best"], color="black", linestyle=":", label="each task on its best machine"
    )
    axes.plot([0, len(shares) - 1], [56, 71], "s", color=RED, label="published: 56% and 71%")
    axes.tick_params(axis="x", labelsize=9)
    title = f"Figure 15: data locality on {result['machines']:,} machines"
    axes.set(title=title, xlabel="placement", ylabel="% of input bytes on the task's machine")


def _locality_latency(axes: Axes, details: Details) -> None:
    for each in details["locality"]["sweep"]:
        axes.plot(each["latency_s"], range(101), label=f"threshold {each['threshold']}%")
    axes.axvline(1, color=RED, linestyle="--", label="published: under 1 s")
    _log(axes, "x")
    title = "Figure 15: placement latency by locality threshold"
    axes.set(title=title, xlabel="seconds from arrival to commit", ylabel="% of tasks")


def _response(axes: Axes, details: Details) -> None:
    run = details["network"][-1]
    for (name, values), color in zip(run["response_s"].items(), COLORS, strict=True):
        result = "overloaded" if name in run["overloaded"] else f"p99 {values[99]:.1f} s"
        axes.plot(values, range(101), color=color, label=f"{name}: {result}")
    _log(axes, "x")
    axes.set_xticks([3, 10, 30, 100, 300])
    title = f"Figure 19: 40 machines at {run['utilization']}% network utilization"
    axes.set(title=title, xlabel="task response time, seconds", ylabel="% of tasks")


def _gains(axes: Axes, details: Details) -> None:
    runs = details["network"]
    gains, loads = [p99_gains(run) for run in runs], [run["utilization"] for run in runs]
    for name, color in zip([*runs[0]["response_s"]][1:], COLORS[1:], strict=True):
        ratios = [each.get(name, math.nan) for each in gains]
        axes.plot(loads, ratios, "o-", color=color, label=name)
    axes.axhline(3.4, color=RED, label="published: SwarmKit and Kubernetes, 3.4x")
    axes.axhline(6.2, color=RED, linestyle="--", label="published: Sparrow, 6.2x")
    _log(axes, "y")
    axes.set_yticks([0.5, 1, 3, 10, 30])
    title = "Figure 19: p99 response time relative to the network-aware policy"
    axes.set(title=title, xlabel="network utilization, %", ylabel="ratio", xticks=loads)
