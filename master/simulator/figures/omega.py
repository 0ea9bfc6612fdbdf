"""The simulations of the Omega paper (Schwarzkopf et al., EuroSys 2013).

Titles also name the figures of Konwinski's dissertation (UCB/EECS-2012-273). Where the sources
give only a plot, the result is checked against the M/G/1 formula with their parameters.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from itertools import pairwise
from typing import Any, Final

from master.simulator.experiment import CELLS, Experiment
from master.simulator.figures.comparison import (
    Comparison,
    check,
    close,
    not_comparable,
    published_value,
    trend,
    unchanged,
)
from master.simulator.figures.figure import Curves, Figure, Panel, is_saturated, value_at
from master.simulator.metrics import Json
from master.simulator.queueing import predict

_T_JOB: Final = "decision time per service job (s)"
_TIMES: Final = (0.1, 1, 10, 30, 100)
_BATCH_BUSY: Final = Panel("batch busyness", "schedulers.batch.busyness")
_SERVICE_BUSY: Final = Panel("service busyness", "schedulers.service.busyness")
_BATCH_WAIT: Final = Panel("batch wait (s)", "workloads.batch.wait_mean_s", log=True)
_SERVICE_WAIT: Final = Panel("service wait (s)", "workloads.service.wait_mean_s", log=True)
_CONFLICTS: Final = Panel("service conflict fraction", "schedulers.service.conflict_fraction")
_BUSY: Final = Panel("busyness", "busyness")
_UNFINISHED: Final = Panel("unfinished jobs", "unfinished")
# The workload of cell B on a cell with less spare room.
_FULL: Final = Experiment(machines=10_000, slots=3)
_SLO_S: Final = 30


def _sweep(base: Experiment, name: str, values: Iterable[float]) -> dict[float, Experiment]:
    changes: dict[float, dict[str, Any]] = {value: {name: value} for value in values}
    return {value: replace(base, **change) for value, change in changes.items()}


def _by_cell(arch: str, values: Iterable[float]) -> dict[str, dict[float, Experiment]]:
    return {cell: _sweep(Experiment(arch, cell), "t_job", values) for cell in CELLS}


def _at(curve: Mapping[float, Json], panel: Panel) -> dict[float, float]:
    return {x: value_at(result, panel.path) for x, result in curve.items()}


def _saturation_bounds(curve: Mapping[float, Json]) -> tuple[float, float]:
    """Return the x values of the last run before saturation and of the first saturated one."""
    high = min((x for x in curve if is_saturated(curve[x])), default=float("inf"))
    return max((x for x in curve if x < high), default=0), high


def _bracket(subject: str, expected: float, curve: Mapping[float, Json]) -> Comparison:
    """Check that the expected saturation point lies between the measured bounds, within 10%."""
    low, high = _saturation_bounds(curve)
    within = high < float("inf") and 0.9 * low <= expected <= 1.1 * high
    return check(subject, f"{expected:.3g}", f"{low:g} to {high:g}", within)


def _saturation_s(cell: str, kinds: tuple[str, ...]) -> float:
    """Return the decision time per job at which one scheduler is always busy."""
    spec = CELLS[cell]
    busyness, _ = predict(Experiment("single-path", cell, t_job=0), kinds)
    return (1 - busyness) / float(sum(getattr(spec, kind).jobs_per_s for kind in kinds))


def _single_path(curves: Curves) -> Iterator[Comparison]:
    for cell, curve in curves.items():
        expected_s = _saturation_s(cell, ("batch", "service"))
        yield _bracket(f"{cell}: saturating decision time (s)", expected_s, curve)
        busyness, wait_s = predict(Experiment("single-path", cell, t_job=1))
        yield close(f"{cell}: busyness at 1 s", busyness, curve[1]["busyness"], 0.05)
        yield close(f"{cell}: wait at 1 s (s)", wait_s, curve[1]["wait_mean_s"], 0.1)
    waits = (_at(curves["B"], panel)[1] for panel in (_SERVICE_WAIT, _BATCH_WAIT))
    yield unchanged("B: service wait / batch wait at 1 s", next(waits) / next(waits), 0.1)


def _multi_path(curves: Curves) -> Iterator[Comparison]:
    for cell, curve in curves.items():
        busyness, wait_s = predict(Experiment("multi-path", cell, t_job=100))
        yield close(f"{cell}: busyness at 100 s", busyness, curve[100]["busyness"], 0.15)
        yield close(f"{cell}: batch wait at 100 s (s)", wait_s, _at(curve, _BATCH_WAIT)[100], 0.25)


def _arrival_rate(curves: Curves) -> Iterator[Comparison]:
    for cell, curve in curves.items():
        busyness, _ = predict(Experiment("single-path", cell))
        yield _bracket(f"{cell}: saturating load multiplier", 1 / busyness, curve)


def _offers(curves: Curves) -> Iterator[Comparison]:
    busy = {label: _at(curve, _BATCH_BUSY)[100] for label, curve in curves.items()}
    yield unchanged(
        "batch busyness at 100 s, offers / shared", busy["offers"] / busy["shared"], 0.1
    )
    for label, published, low, high in (("offers", "4 or more", 4, 1e9), ("shared", "1", 0.9, 1.1)):
        waits = _at(curves[label], _BATCH_WAIT)
        growth = waits[100] / waits[1]
        subject = f"{label}: batch wait at 100 s / at 1 s"
        yield trend(subject, published, f"{growth:.3g}", low <= growth <= high)
    ratio = busy["offers, heavy tail"] / busy["shared, heavy tail"]
    subject = "heavy tail: batch busyness, offers / shared"
    yield trend(subject, "much higher (2 or more)", f"{ratio:.3g}", ratio >= 2)
    offers, shared = (
        curves[f"{arch}, full cell"][100]["workloads"]["batch"] for arch in ("offers", "shared")
    )
    yield trend(
        "full cell at 100 s: unfinished batch jobs",
        "offers far above shared",
        f"{offers['unfinished']} and {shared['unfinished']}",
        offers["unfinished"] > 10 * max(1, shared["unfinished"]),
    )
    abandoned = sum(curves[label][100]["abandoned"] for label in curves if "offers" in label)
    yield trend("offers: jobs abandoned after 1,000 tries", "some", str(abandoned), abandoned > 0)


def _shared(curves: Curves) -> Iterator[Comparison]:
    for cell, curve in curves.items():
        for panel in (_BATCH_BUSY, _BATCH_WAIT):
            values = _at(curve, panel)
            subject = f"{cell}: {panel.label.removesuffix(' (s)')} at 100 s / at 0.1 s"
            yield unchanged(subject, values[100] / values[0.1], 0.05)
        saturated = sum(map(is_saturated, curve.values()))
        yield trend(f"{cell}: runs with a backlog", "0", str(saturated), not saturated)


def _conflict_modes(curves: Curves) -> Iterator[Comparison]:
    found = {label: _at(curve, _CONFLICTS) for label, curve in curves.items()}
    order = [found[label][100] for label in curves]
    measured = ", ".join(f"{value:.2f}" for value in order)
    subject = f"conflicts at 100 s: {'; '.join(curves)}"
    yield trend(subject, "increasing", measured, order == sorted(order))
    base = max(found["resources"][10], 1e-9)
    subject = "conflicts at 10 s, {} / resources"
    yield published_value(subject.format("version"), (2, 3), found["version"][10] / base)
    yield published_value(subject.format("gang"), 2, found["resources, gang"][10] / base)


def _first_attempt(curves: Curves) -> Iterator[Comparison]:
    spec = CELLS["C"]
    for label, curve in curves.items():
        size = spec.service.mean_size
        claims = spec.batch.jobs_per_s * spec.batch.mean_size * (10 + 0.005 * size)
        x = claims * size / int(label.split()[0])
        service = curve[10]["workloads"]["service"]
        measured = service["first_attempt_conflicts"] / max(1, service["jobs"])
        yield close(f"{label}: first attempts in conflict (derived)", x / (1 + x), measured, 0.25)


def _load(curves: Curves) -> Iterator[Comparison]:
    for cell, published in (("A", 2.5), ("B", 6), ("C", 9.5)):
        yield _bracket(
            f"{cell}: saturating batch load (cell sized to match)", published, curves[cell]
        )


def _many_schedulers(curves: Curves) -> Iterator[Comparison]:
    curve = curves["B, 6 times the load"]
    busy = _at(curve, _BATCH_BUSY)
    yield close("busyness with 2 schedulers / with 32", 16, busy[2] / busy[32], 0.15)
    conflicts = [curve[k]["conflict_fraction"] for k in curve]
    rising = conflicts[-1] > conflicts[0] and all(b >= 0.9 * a for a, b in pairwise(conflicts))
    measured = ", ".join(f"{value:.3f}" for value in conflicts)
    yield trend("conflict fraction for 1 to 32 schedulers", "rising", measured, rising)


def _three_schedulers(curves: Curves) -> Iterator[Comparison]:
    for label, published_s in (("1 scheduler", 4), ("3 schedulers", 15)):
        subject = f"{label}: saturating decision time (s)"
        measured_s = sum(_saturation_bounds(curves[label])) / 2
        yield published_value(subject, published_s, measured_s, higher_is_better=True)
    conflicts = curves["3 schedulers"][9]["conflict_fraction"]
    yield not_comparable("3 schedulers: conflicts at 9 s", "0.1", conflicts)


def _slow_service(curves: Curves) -> Iterator[Comparison]:
    # These results are not comparable with the paper's. The conflict rate depends on the cell size,
    # which is assumed here, and on the paper's placement constraints.
    service = curves["B"][10]["schedulers"]["service"]
    yield not_comparable("B: conflict fraction at 10 s", "1", service["conflict_fraction"])
    extra = service["busyness"] / max(service["busyness_without_conflicts"], 1e-9) - 1
    yield not_comparable("B: busyness added by conflicts at 10 s (%)", "40", 100 * extra)
    wait_s = value_at(service, "wait_mean_s")
    yield not_comparable("B: service wait at 10 s (s)", f"over {_SLO_S:g}", wait_s)


def peak_busyness(result: Json) -> float:
    """Return the busyness of the busiest scheduler."""
    return float(max(each["busyness"] for each in result["schedulers"].values()))


def _grid(curves: Curves) -> Iterator[Comparison]:
    area: dict[str, int] = {}
    for label, curve in curves.items():
        good = sum(peak_busyness(each) < 0.5 and not is_saturated(each) for each in curve.values())
        arch = label.split()[0]
        area[arch] = area.get(arch, 0) + good
    measured = ", ".join(f"{arch} {count}" for arch, count in area.items())
    largest = area["shared"] == max(area.values())
    yield trend("points under 0.5 busyness without backlog", "most for shared", measured, largest)


def _loaded(cell: str, load: float) -> Experiment:
    return Experiment(
        "single-path", cell, days=0.125, batch_load=load, service_load=load, machines=100_000
    )


FIGURES: Final = (
    Figure(
        "single-path",
        "Monolithic scheduler, one path (Omega 5a and 6a, dissertation 3.3)",
        "decision time per job (s)",
        _by_cell("single-path", (0.1, 0.5, 1, 1.4, 1.7, 3, 3.4, 3.8, 4.3, 4.8, 10)),
        (_BUSY, _BATCH_WAIT, _SERVICE_WAIT),
        _single_path,
    ),
    Figure(
        "multi-path",
        "Monolithic scheduler with a fast path for batch (Omega 5b and 6b)",
        _T_JOB,
        _by_cell("multi-path", _TIMES),
        (_BUSY, _BATCH_WAIT, _SERVICE_WAIT),
        _multi_path,
    ),
    Figure(
        "arrival-rate",
        "Monolithic scheduler under more load, on a large cell (dissertation 3.4)",
        "load multiplier",
        {cell: {x: _loaded(cell, x) for x in (1, 4, 8, 12, 14, 15, 17)} for cell in "AC"},
        (_BUSY, _BATCH_WAIT),
        _arrival_rate,
        log_x=False,
    ),
    Figure(
        "offers",
        "Offers against shared state on cell B (Omega 7, dissertation 4.4)",
        _T_JOB,
        {
            f"{arch}{label}": _sweep(replace(base, arch=arch), "t_job", (1, 10, 100))
            for label, base in (
                ("", Experiment()),
                (", full cell", _FULL),
                (", heavy tail", replace(_FULL, sizes="lognormal")),
            )
            for arch in ("offers", "shared")
        },
        (_BATCH_BUSY, _BATCH_WAIT, _UNFINISHED),
        _offers,
    ),
    Figure(
        "shared",
        "Shared state (Omega 5c and 6c, dissertation 6.4)",
        _T_JOB,
        _by_cell("shared", _TIMES),
        (_BATCH_BUSY, _SERVICE_BUSY, _BATCH_WAIT, _SERVICE_WAIT),
        _shared,
    ),
    Figure(
        "conflict-modes",
        "Conflict detection and gang scheduling on cell C (Omega 14, dissertation 6.5)",
        _T_JOB,
        {
            mode + (", gang" if gang else ""): _sweep(
                # Cell C has only a hundred service jobs per day.
                Experiment(cell="C", days=4, conflicts=mode, gang=gang),
                "t_job",
                (1, 10, 100),
            )
            for mode in ("resources", "version")
            for gang in (False, True)
        },
        (_CONFLICTS, _SERVICE_BUSY),
        _conflict_modes,
    ),
    Figure(
        "first-attempt",
        "Conflicts by version on cell C, at two cell sizes",
        _T_JOB,
        {
            f"{machines} machines": _sweep(
                Experiment(cell="C", conflicts="version", service_load=8.8, machines=machines),
                "t_job",
                (1, 3, 10, 30),
            )
            for machines in (12_500, 25_000)
        },
        (_CONFLICTS,),
        _first_attempt,
    ),
    Figure(
        "batch-load",
        "Shared state under more batch load (Omega 8)",
        "batch load multiplier",
        {
            cell: _sweep(Experiment(cell=cell, days=days), "batch_load", loads)
            for cell, days, loads in (
                ("A", 1, (1, 2, 2.4, 2.6, 3)),
                ("B", 0.25, (1, 4, 5.5, 6.2, 7)),
                ("C", 0.5, (1, 5, 9, 10.5, 12)),
            )
        },
        (_BATCH_BUSY, _BATCH_WAIT, _CONFLICTS),
        _load,
        log_x=False,
    ),
    Figure(
        "many-schedulers",
        "Several batch schedulers on 40,000 machines (Omega 9)",
        "batch schedulers",
        {
            "B, 6 times the load": _sweep(
                Experiment(days=0.25, batch_load=6, machines=40_000, slots=4),
                "batch_schedulers",
                (1, 2, 4, 8, 16, 32),
            )
        },
        (_BATCH_BUSY, Panel("conflict fraction", "conflict_fraction")),
        _many_schedulers,
    ),
    Figure(
        "three-schedulers",
        "One or three batch schedulers on cell C (Omega 13)",
        "decision time per batch job (s)",
        {
            label: _sweep(
                Experiment(cell="C", batch_schedulers=count),
                "t_job_batch",
                (0.1, 1, 3.4, 3.8, 9, 10, 11, 15),
            )
            for label, count in (("1 scheduler", 1), ("3 schedulers", 3))
        },
        (_BATCH_WAIT, Panel("conflict fraction", "conflict_fraction")),
        _three_schedulers,
    ),
    Figure(
        "slow-service",
        "A slow service scheduler (Omega 12, which replays a trace with constraints)",
        _T_JOB,
        {
            "B": _sweep(Experiment(), "t_job", _TIMES),
            "B, full cell": _sweep(_FULL, "t_job", _TIMES),
        },
        (_CONFLICTS, _SERVICE_BUSY, _SERVICE_WAIT),
        _slow_service,
    ),
    Figure(
        "decision-times",
        "Busyness of the busiest scheduler on cell B; crosses mark a backlog (Omega 10 and 11)",
        _T_JOB,
        {
            f"{arch} {t_task}": _sweep(
                Experiment(arch, t_task=t_task, days=0.1), "t_job", (0.1, 0.3, 1, 3, 10, 30, 100)
            )
            for arch in ("single-path", "multi-path", "offers", "shared")
            for t_task in (0.001, 0.003, 0.01, 0.03, 0.1, 0.3, 1)
        },
        (),
        _grid,
        grid=True,
    ),
)
