"""The HTML report of a replay: one file, without scripts or external resources."""

from __future__ import annotations

import base64
import html
from collections.abc import Mapping, Sequence
from typing import Final

from master.simulator.metrics import Json
from master.simulator.replay import plots, summary, timeline
from mesos_py.base.human_units import format_duration
from mesos_py.cli.output import printable

_HEAD: Final = """<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta http-equiv="Content-Security-Policy"
  content="default-src 'none'; img-src data:; style-src 'unsafe-inline'">
<style>
body { font: 15px/1.5 system-ui, sans-serif; color: #1c2128; background: #fff;
  max-width: 76rem; margin: 2rem auto; padding: 0 1rem; }
h1, dd, li { overflow-wrap: anywhere; }
dl { display: grid; grid-template-columns: max-content 1fr; gap: 0 1.5rem; }
dt, figcaption { font-weight: 600; }
dd, figure { margin: 0; }
img { width: 100%; }
table { border-collapse: collapse; font-variant-numeric: tabular-nums; }
th, td { padding: .3rem .7rem; border-bottom: 1px solid #d0d7de; text-align: right;
  white-space: nowrap; }
tr > :first-child, .roles tr > :nth-child(2) { text-align: left; }
.scenarios, .roles { overflow-x: auto; }
.plots { display: grid; gap: 1.5rem;
  grid-template-columns: repeat(auto-fill, minmax(min(30rem, 100%), 1fr)); }
</style>"""
_DURATIONS: Final = {
    "Mean wait": "wait_mean_s",
    "90th percentile": "wait_p90_s",
    "Longest wait": "wait_max_s",
    "Makespan": "makespan_s",
}
_JOB_DURATIONS: Final = {
    "Mean turnaround": "turnaround_mean_s",
    "Mean delay": "delay_mean_s",
    "Longest delay": "delay_max_s",
}


def render(
    name: str,
    facts: Mapping[str, str],
    notes: Sequence[str],
    results: Sequence[Json],
    runs: plots.Runs,
) -> str:
    """Return the HTML page for the trace `name`.

    `facts` describe the size of the trace and the settings of the replay.
    """
    resources = sorted({key for result in results for key in result["utilization"]})
    roles = sorted({role for result in results for role in result["roles"]})
    page = [
        _HEAD,
        _tag("title", f"Replay of {name}"),
        "<main>",
        _tag("h1", f"Replay of {name}"),
        "<dl>",
        *(_tag("dt", key) + _tag("dd", value) for key, value in facts.items()),
        "</dl><h2>Scenarios</h2>",
        _table("scenarios", [{"Scenario": r["name"], **_cells(r, resources)} for r in results]),
        "<p>Waits count once per task or gang, and leave out tasks that never started. Plots over",
        f'time show the means of {timeline.BINS} intervals.</p><div class="plots">',
        *(_figure(title, svg) for title, svg in plots.draw(runs)),
        "</div>",
    ]
    rows = [
        {"User": row["user"], "Scenario": row["name"], **_user_cells(row)}
        for row in summary.user_rows(results)
    ]
    page += ["<h2>Turnaround and lost work</h2>", _table("roles", rows)]
    if reserved := summary.reservation_rows(results):
        rows = [_reservation_cells(row) for row in reserved]
        page += ["<h2>Advance reservations</h2>", _table("roles", rows)]
    if notes:
        page += ["<h2>Notes on the trace</h2><ul>", *(_tag("li", note) for note in notes), "</ul>"]
    if len(roles) > 1:
        rows = [
            {"Role": role, "Scenario": result["name"], **_cells(result["roles"][role], resources)}
            for role in roles
            for result in results
            if role in result["roles"]
        ]
        page += ["<h2>Roles</h2>", _table("roles", rows)]
    return "\n".join([*page, "</main></html>\n"])


def _cells(part: Json, resources: Sequence[str]) -> dict[str, str]:
    cells = {"Tasks": f"{part['tasks']:,}", "Never started": f"{part['never_started']:,}"}
    for title, key in _DURATIONS.items():
        if key in part:
            cells[title] = "-" if part[key] is None else format_duration(part[key])
    if "gpus" in resources and "idle_gpu_fraction" in part:
        idle = part["idle_gpu_fraction"]
        cells["gpus idle while work waits"] = "-" if idle is None else f"{idle:.1%}"
    used = part["utilization"]
    return cells | {f"{n} used": f"{used[n]:.1%}" if n in used else "-" for n in resources}


def _user_cells(part: Json) -> dict[str, str]:
    cells = {"Jobs": f"{part['jobs']:,}"}
    for title, key in _JOB_DURATIONS.items():
        cells[title] = "-" if part[key] is None else format_duration(part[key])
    lost = (f"{name}: {share:.1%}" for name, share in part["lost_fraction"].items() if share)
    cells |= {"Kills": f"{part['kills']:,}", "Lost work": ", ".join(lost) or "-"}
    paused = format_duration(part["paused_s"]) if part["pauses"] else "-"
    return cells | {"CPU loans": f"{part['pauses']:,}", "Lent for": paused}


def _reservation_cells(row: Json) -> dict[str, str]:
    return {
        "Role": row["role"],
        "Scenario": row["name"],
        "Start": format_duration(row["start_s"]),
        "Delay": "-" if row["delay_s"] is None else format_duration(row["delay_s"]),
        "Kills": f"{row['kills']:,}",
    }


def _table(kind: str, rows: Sequence[Mapping[str, str]]) -> str:
    lines = ["".join(_tag("th", title) for title in rows[0])]
    lines += ["".join(_tag("td", cell) for cell in row.values()) for row in rows]
    body = "\n".join(f"<tr>{line}</tr>" for line in lines)
    return f'<div class="{kind}" tabindex="0"><table>{body}</table></div>'


def _figure(title: str, svg: bytes) -> str:
    source = f"data:image/svg+xml;base64,{base64.b64encode(svg).decode()}"
    image = f'<img alt="{html.escape(title)} for each scenario" src="{source}">'
    return f"<figure>{_tag('figcaption', title)}{image}</figure>"


def _tag(name: str, text: str) -> str:
    return f"<{name}>{html.escape(printable(text))}</{name}>"
