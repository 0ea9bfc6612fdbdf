"""Plots of goodput and latency over time with revocation, without it and running alone."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from bench.report import Result
from bench.revocation.scenario import ARRIVAL_S, END_S, SLOTS, TaskRun, Trace

COLOURS: Final = {"with revocation": "tab:blue", "without": "tab:red", "alone": "0.6"}
_STEP_S: Final = 1.0


def draw(result: Result, directory: Path) -> list[Path]:
    """Save one plot per workload and scenario and return the paths."""
    import matplotlib as mpl

    mpl.use("Agg")
    from matplotlib import pyplot as plt

    paths = []
    for number, (workload, runs) in enumerate(result.details.items(), 1):
        for scenario in ARRIVAL_S:
            traces = _traces(runs, scenario)
            figure, (goodput, latency) = plt.subplots(
                2, 1, figsize=(10, 7), sharex=True, layout="constrained"
            )
            _goodput(goodput, traces)
            _latency(latency, traces)
            latency.axvline(ARRIVAL_S[scenario], color="0.8", zorder=0)
            goodput.axvline(ARRIVAL_S[scenario], color="0.8", zorder=0)
            figure.suptitle(
                f"{scenario}: {workload}; {result.parameters['scale']:g} times as fast", fontsize=9
            )
            paths.append(directory / f"revocation-{number}{scenario}.png")
            figure.savefig(paths[-1], dpi=110)
            plt.close(figure)
    return paths


def _traces(runs: Mapping[str, Any], scenario: str) -> dict[str, Trace]:
    return {
        mode: Trace([TaskRun(**item) for item in runs[f"{scenario}, {mode}"]])
        for mode in COLOURS
        if f"{scenario}, {mode}" in runs
    }


def _goodput(panel: Any, traces: Mapping[str, Trace]) -> None:
    """Plot the number of slots whose tasks run to completion."""
    times = [step * _STEP_S for step in range(int(END_S / _STEP_S))]
    for mode, trace in traces.items():
        reactive = [trace.goodput("reactive", at_s) for at_s in times]
        total = [
            own + trace.goodput("greedy", at_s) for own, at_s in zip(reactive, times, strict=True)
        ]
        panel.plot(times, total, color=COLOURS[mode], linewidth=0.8, label=f"{mode}: both")
        panel.plot(
            times, reactive, color=COLOURS[mode], linewidth=1.4, linestyle="--", label="reactive"
        )
    panel.set_ylim(0, SLOTS + 0.5)
    panel.set_ylabel("goodput (slots running\ntasks that complete)")
    panel.legend(fontsize=7, ncols=3)


def _latency(panel: Any, traces: Mapping[str, Trace]) -> None:
    for mode, trace in traces.items():
        ran = trace.reactive()
        panel.plot(
            [item.wanted_s for item in ran],
            [item.end_s - item.wanted_s for item in ran],
            color=COLOURS[mode],
            marker=".",
            markersize=4,
            linewidth=0.8,
            label=mode,
        )
    panel.set_ylim(0)
    panel.set_ylabel("latency of reactive tasks (s)")
    panel.set_xlabel("arrival time (s)")
    panel.legend(fontsize=7)
