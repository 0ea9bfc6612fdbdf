"""Run the plan experiments on the real master core, and plot them beside the expected results."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

from bench.plans import experiments as ex
from bench.report import Result, Row
from bench.stats import Spread

# The shares of the Megos report as slots of its 144, in each phase of the experiment.
PUBLISHED: Final[dict[str, list[tuple[int, ...]]]] = {
    "M1": [(22, 90), (90, 22)],
    "M2": [(92, 23, 29), (0, 115, 29), (0, 0, 144)],
    "M2 flat": [(96, 24, 24), (0, 72, 72), (0, 0, 144)],
}
# The report has no experiments on lending. These follow from the rules.
EXPECTED_M3: Final[list[tuple[int, ...]]] = [(29, 115, 0), (22, 90, 32)]
EXPECTED_M4: Final = {20: 76, 40: 56, 60: 36, 90: 32}


def run(quick: bool) -> Result:
    phase_s = 600.0 if quick else ex.HOUR_S
    runs = {
        "M1": ex.time_policy(),
        "M2": ex.hierarchy(phase_s=phase_s),
        "M2 flat": ex.hierarchy(flat=True, phase_s=phase_s),
        "M3": ex.owner_returns(),
    }
    expected = {**PUBLISHED, "M3": EXPECTED_M3}
    details: dict[str, Any] = {}
    rows, worst = [], 0
    for name, each in runs.items():
        ends_s = [59.0, 180.0]
        if name != "M3":
            count = len(expected[name])
            ends_s = [each.times_s[-1] * (n + 1) / count - 15 for n in range(count)]
        for phase, (end_s, wanted) in enumerate(zip(ends_s, expected[name], strict=True), 1):
            for load, got, slots in zip(each.loads, each.at(end_s), wanted, strict=True):
                rows += _rows(f"{name}, phase {phase}, {load}", got, slots)
                # Exclude the "M2 flat" baseline from the pass/fail result. It uses the `drf`
                # allocator, which offers whole agents and so cannot match the shares exactly.
                if name != "M2 flat":
                    worst = max(worst, abs(got - slots))
        details[name] = {"times_s": each.times_s, "held": each.held, "ends_s": ends_s}
        details[name] |= {"expected": expected[name], "kills": each.kills}
    details["M4"] = {"held": {}}
    for want, slots in EXPECTED_M4.items():
        got = details["M4"]["held"][want] = ex.siblings_first(want).now()[1]
        rows += _rows(f"M4, ConsB1 wants {want}, ConsA1", got, slots)
        worst = max(worst, abs(got - slots))
    back_s = max(runs["M3"].loads["F3"].launched_s) - 60
    return Result(
        name="plan_figures",
        title="plans: the Megos experiments and lending, in virtual time",
        rows=rows,
        aim="the expected slots in every phase under a plan",
        reached=f"largest difference {worst} slots; the owner of M3 had all 32 after {back_s:g} s",
        met=not worst,
        details=details,
        notes=[f"tasks killed: {', '.join(f'{n} {r.kills}' for n, r in runs.items())}"],
    )


def _rows(what: str, got: int, expected: int) -> list[Row]:
    return [
        Row(what, Spread.of([got]), "slots", digits=0),
        Row("  expected", Spread.of([expected]), "slots", floor=True, digits=0),
    ]


def draw(result: Result, directory: Path) -> None:
    """Save each experiment's measured slots next to its published or expected ones."""
    import matplotlib as mpl

    mpl.use("Agg")
    from matplotlib import pyplot as plt

    titles = {
        "M1": "M1: ratios 1:4, then 4:1 at 16:00",
        "M2": "M2: hierarchy; F1, then F2 stop",
        "M2 flat": "M2 baseline: flat weights under drf",
        "M3": "M3: the owner F3 returns",
    }
    figure, panels = plt.subplots(5, 2, figsize=(10, 12), sharey="row", layout="constrained")
    for (name, title), (ours, theirs) in zip(titles.items(), panels, strict=False):
        _draw_timeline(name, result.details[name], ours, theirs)
        ours.set_title(f"{title}: measured", fontsize=10)
        source = "shares in the Megos report" if name in PUBLISHED else "expected from the rules"
        theirs.set_title(source, fontsize=10)
    for panel, held, title in (
        (panels[4][0], result.details["M4"]["held"], "M4: siblings borrow first: measured"),
        (panels[4][1], EXPECTED_M4, "expected from the rules"),
    ):
        panel.bar_label(panel.bar([str(want) for want in held], list(held.values())))
        panel.set(xlabel="slots that ConsB1 wants", ylabel="slots of ConsA1", ylim=(0, 90))
        panel.set_title(title, fontsize=10)
    figure.savefig(directory / "plan-figures.png", dpi=80)
    plt.close(figure)


def _draw_timeline(name: str, data: dict[str, Any], ours: Any, theirs: Any) -> None:
    unit_s, label = (1.0, "seconds") if name == "M3" else (ex.HOUR_S, "hours")
    offset = 14 if name == "M1" else 0
    edges = [offset + each / unit_s for each in (0, *data["ends_s"])]
    for index, (load, held) in enumerate(data["held"].items()):
        ours.plot([offset + each / unit_s for each in data["times_s"]], held, label=load)
        theirs.stairs([each[index] for each in data["expected"]], edges, baseline=None, lw=1.5)
    ours.legend(fontsize=8)
    ours.set(xlabel=label, ylabel="slots")
    theirs.set(xlabel=label)
