"""The plots of a replay's report, drawn with matplotlib."""

from __future__ import annotations

import io
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

import matplotlib as mpl
from matplotlib.axes import Axes
from matplotlib.figure import Figure

from master.simulator.replay import timeline
from master.simulator.replay.outcome import Start

_RESOURCES: Final = {"cpus": "CPUs", "gpus": "GPUs", "mem": "memory (MB)"}
_UNITS: Final = ((86_400, "days"), (3600, "hours"), (60, "minutes"))
_WAIT_TICKS: Final = {0: "0", 1: "1 s", 10: "10 s", 60: "1 min", 600: "10 min", 3600: "1 h"} | {
    21_600: "6 h",
    86_400: "1 day",
    604_800: "1 week",
}

Runs = Mapping[str, Sequence[Start]]


def draw(runs: Runs) -> Iterator[tuple[str, bytes]]:
    """Yield the title and SVG of each plot, with one curve per run."""
    runs = {name: starts for name, starts in runs.items() if starts}
    everything = [start for starts in runs.values() for start in starts]
    if not everything:
        return
    end_s = max(start.end_s for start in everything) or 1.0
    used = [name for name in _RESOURCES if any(name in s.job.each.scalars for s in everything)]
    for resource in used:
        series = {name: timeline.allocated(each, resource, end_s) for name, each in runs.items()}
        yield f"Allocated {_RESOURCES[resource]}", _over_time(series, end_s, _RESOURCES[resource])
    series = {name: timeline.waiting(starts, end_s) for name, starts in runs.items()}
    yield "Queue length", _over_time(series, end_s, "waiting tasks or gangs")
    yield "Distribution of waits", _waits(runs, max(start.wait_s for start in everything))
    if used:
        yield "Mean wait by size", _by_size(runs, used[0])


def _over_time(series: Mapping[str, list[float]], end_s: float, label: str) -> bytes:
    axes, (unit_s, unit) = _axes(), _unit(end_s)
    edges = [end_s / unit_s * n / timeline.BINS for n in range(timeline.BINS + 1)]
    for index, (name, means) in enumerate(series.items()):
        axes.step(edges, [*means, means[-1]], where="post", **_style(index, name))
    axes.set(xlabel=f"{unit} since the first submission", ylabel=label, xlim=(0, edges[-1]))
    return _svg(axes)


def _waits(runs: Runs, longest_s: float) -> bytes:
    axes, right_s = _axes(), max(10, 1.5 * longest_s)
    for index, (name, starts) in enumerate(runs.items()):
        waits, weights = [s.wait_s for s in starts], [s.weight for s in starts]
        # An extra point with weight 0 extends every curve to the right edge.
        axes.ecdf([*waits, right_s], [*weights, 0], **_style(index, name))
    axes.set_xscale("symlog", linthresh=1, linscale=0.5)
    axes.set_xticks(list(_WAIT_TICKS), list(_WAIT_TICKS.values()))
    axes.minorticks_off()
    axes.yaxis.set_major_formatter("{x:.0%}")
    axes.set(xlabel="wait", ylabel="started within this wait", xlim=(0, right_s), ylim=(0, 1.03))
    return _svg(axes)


def _by_size(runs: Runs, resource: str) -> bytes:
    series = {name: timeline.wait_by_size(starts, resource) for name, starts in runs.items()}
    axes, (unit_s, unit) = _axes(), _unit(max(max(each.values()) for each in series.values()))
    sizes = sorted({size for each in series.values() for size in each})
    for index, (name, means) in enumerate(series.items()):
        waits = [wait_s / unit_s for wait_s in means.values()]
        axes.plot(list(map(sizes.index, means)), waits, marker="o", **_style(index, name))
    axes.set_xticks(range(len(sizes)), [f"≤{size}" for size in sizes])
    axes.set(xlabel=f"{_RESOURCES[resource]} of the task or gang", ylabel=unit)
    return _svg(axes)


def _unit(longest_s: float) -> tuple[int, str]:
    return next((each for each in _UNITS if longest_s >= 3 * each[0]), (1, "seconds"))


def _style(index: int, name: str) -> dict[str, Any]:
    # Vary the line style, so that overlapping curves stay visible.
    return {"label": name, "linestyle": ("-", "--", ":")[index % 3], "linewidth": 1.4}


def _axes() -> Axes:
    return Figure(figsize=(6.4, 3.6), layout="constrained").subplots()


def _svg(axes: Axes) -> bytes:
    figure, out = axes.figure, io.BytesIO()
    assert isinstance(figure, Figure)
    axes.set_ylim(bottom=0)
    axes.grid(alpha=0.3)
    # A fixed salt and no date make the output reproducible.
    with mpl.rc_context({"svg.hashsalt": "replay", "text.parse_math": False}):
        figure.legend(loc="outside upper center", ncols=3, frameon=False, fontsize="small")
        figure.savefig(out, format="svg", metadata={"Date": None})
    return out.getvalue()
