"""Draw the figures with matplotlib."""

from __future__ import annotations

from collections.abc import Mapping
from itertools import cycle
from pathlib import Path
from typing import Any, Final

from matplotlib.figure import Figure as Canvas

from master.simulator.figures import mesos_model
from master.simulator.figures.figure import Curves, Figure, is_saturated, value_at
from master.simulator.figures.omega import peak_busyness

_STYLES: Final = ("o-", "s-", "^--", "x--", "v:", "+:")


def _canvas(title: str, panels: int) -> tuple[Canvas, Any]:
    canvas = Canvas(figsize=(max(8.5, 4 * panels), 4), layout="constrained")
    canvas.suptitle(title)
    return canvas, canvas.subplots(1, panels, squeeze=False)[0]


def draw(figure: Figure, curves: Curves, path: Path) -> None:
    """Save a figure's curves or heat maps."""
    canvas = _heat_maps(figure, curves) if figure.grid else _lines(figure, curves)
    canvas.savefig(path, dpi=110)


def _lines(figure: Figure, curves: Curves) -> Canvas:
    canvas, panels = _canvas(figure.title, len(figure.panels))
    for axes, panel in zip(panels, figure.panels, strict=True):
        # Distinct markers and dashes keep curves that coincide visible.
        for (label, curve), style in zip(curves.items(), cycle(_STYLES)):
            values = [value_at(result, panel.path) for result in curve.values()]
            axes.plot(list(curve), values, style, fillstyle="none", label=label)
        axes.set(
            xlabel=figure.x_label, ylabel=panel.label, xscale="log" if figure.log_x else "linear"
        )
        if panel.log:
            axes.set_yscale("symlog", linthresh=0.01)
        _finish(axes)
    panels[0].legend(fontsize="small")
    return canvas


def _finish(axes: Any) -> None:
    axes.set_ylim(0, 1.1 * axes.get_ylim()[1])
    axes.grid(alpha=0.3)


def _heat_maps(figure: Figure, curves: Curves) -> Canvas:
    maps: dict[str, dict[str, Any]] = {}
    for label, curve in curves.items():
        arch, t_task = label.split()
        maps.setdefault(arch, {})[t_task] = curve
    canvas, panels = _canvas(figure.title, len(maps))
    for axes, (arch, rows) in zip(panels, maps.items(), strict=True):
        grid = [list(curve.values()) for curve in rows.values()]
        values = [[peak_busyness(result) for result in row] for row in grid]
        image = axes.imshow(values, origin="lower", vmin=0, vmax=1)
        crosses = [
            (x, y) for y, row in enumerate(grid) for x, r in enumerate(row) if is_saturated(r)
        ]
        axes.scatter([x for x, _ in crosses], [y for _, y in crosses], marker="x", color="red")
        times = [f"{x:g}" for x in next(iter(rows.values()))]
        axes.set_xticks(range(len(times)), times)
        axes.set_yticks(range(len(rows)), list(rows))
        axes.set(title=arch, xlabel="time per job (s)", ylabel="time per task (s)")
    canvas.colorbar(image, ax=panels[-1])
    return canvas


def draw_model(found: Mapping[bool, Mapping[int, mesos_model.Outcome]], path: Path) -> None:
    """Save the simulated outcomes of the Mesos model beside the published formulas."""
    fields = mesos_model.Outcome._fields
    title = (
        f"The Mesos model in task durations, beta = {mesos_model.BETA:g} (dissertation table 4.1)"
    )
    canvas, panels = _canvas(title, len(fields))
    for position, (axes, name) in enumerate(zip(panels, fields, strict=True)):
        for exponential, curve in found.items():
            kind, color = ("exponential", "C1") if exponential else ("constant", "C0")
            table = [
                mesos_model.published(k, mesos_model.BETA, exponential=exponential) for k in curve
            ]
            for outcomes, style, source in (
                (curve.values(), "o", "simulated"),
                (table, "-", "published"),
            ):
                values = [outcome[position] for outcome in outcomes]
                axes.plot(list(curve), values, style, color=color, label=f"{kind}, {source}")
        axes.set(xlabel="slots (k)", ylabel=name.replace("_", " "), xscale="log")
        _finish(axes)
    panels[0].legend(fontsize="small")
    canvas.savefig(path, dpi=110)
