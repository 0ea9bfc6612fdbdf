"""The description of a figure: its runs, its panels and its comparisons."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

from master.simulator.experiment import Experiment
from master.simulator.figures.comparison import Comparison
from master.simulator.metrics import Json

# Results by curve label and x value.
type Curves = Mapping[str, Mapping[float, Json]]


class Panel(NamedTuple):
    """One plot of a figure. `path` selects a value of each result, as in `value_at`."""

    label: str
    path: str
    log: bool = False


@dataclass(frozen=True)
class Figure:
    """A published experiment. The `days` of its runs are multiples of the requested duration.

    With `grid`, each label is "ARCHITECTURE T_TASK", and the figure is one heat map for each
    architecture.
    """

    name: str
    title: str
    x_label: str
    sweeps: Mapping[str, Mapping[float, Experiment]]
    panels: tuple[Panel, ...]
    compare: Callable[[Curves], Iterable[Comparison]]
    log_x: bool = True
    grid: bool = False


def value_at(result: Json, path: str) -> float:
    """Return the number at a dotted path, or NaN. "batch" also matches the first of several."""
    found: Any = result
    for key in path.split("."):
        found = found.get(key, found.get(f"{key}-0")) if found is not None else None
    return float("nan") if found is None else float(found)


def is_saturated(result: Json) -> bool:
    """Return whether more than 1% of the jobs were abandoned or still queued at the end."""
    return bool(result["unfinished"] + result["abandoned"] > max(5, 0.01 * result["jobs"]))
