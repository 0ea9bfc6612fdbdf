"""The status page as HTML: tables, without scripts."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from html import escape
from typing import Final

from frameworks.rdd.core.views import JobView, StageView, View
from mesos_py.base.human_units import format_duration, format_size

# Auto-refresh interval.
REFRESH_S: Final = 3
# Maximum number of finished jobs and stages shown.
MAX_FINISHED: Final = 50


_STYLE: Final = """
body { font: 14px sans-serif; margin: 1.5em; color: #222; }
h1 { font-size: 1.3em; } h2 { font-size: 1.1em; margin-top: 1.5em; }
table { border-collapse: collapse; } td, th { padding: .2em .7em; text-align: left;
border-bottom: 1px solid #ddd; vertical-align: top; } td.n { text-align: right; }
.failed { color: #a00; } .bar { background: #eee; width: 12em; display: inline-block; }
.bar span { background: #6a9; display: block; height: .8em; } pre { margin: 0; }
"""


def html(title: str, view: View, prefix: str = "") -> str:
    """Render the status page. `prefix` is the path that it is served under."""
    parts = [
        "<!doctype html><html lang='en'><head><meta charset='utf-8'>",
        f"<meta http-equiv='refresh' content='{REFRESH_S}'><title>{escape(title)}</title>",
        f"<style>{_STYLE}</style></head><body><h1>{escape(title)}</h1>",
        f"<p>{len(view.executors)} executors with {sum(e.slots for e in view.executors)} slots; "
        f"{len(view.tasks)} tasks running, {view.waiting} waiting. "
        f"<a href='{prefix}/api'>JSON</a></p>",
        _jobs(view),
        _stages(view),
        _tasks(view),
        _storage(view),
        _executors(view),
        "</body></html>",
    ]
    return "\n".join(parts)


def _jobs(view: View) -> str:
    rows = [
        (
            str(job.number),
            _cell(job.description or f"{job.action} at {job.place}", job.group),
            _status(job.status, job.error),
            _duration(view.now_s, job),
            ", ".join(map(str, job.stages)),
        )
        for job in _latest(view.jobs, "RUNNING")
    ]
    return _table("Jobs", ("job", "description", "status", "duration", "stages"), rows)


def _stages(view: View) -> str:
    rows = [
        (
            str(stage.id) + (f" (attempt {stage.attempt + 1})" if stage.attempt else ""),
            escape(stage.name),
            _status(stage.status, ""),
            _bar(stage),
            _duration(view.now_s, stage),
            ", ".join(f"shuffle {each}" for each in stage.reads),
            "" if stage.shuffle_id is None else f"shuffle {stage.shuffle_id}",
            "<pre>" + "\n".join(map(escape, stage.lineage)) + "</pre>",
        )
        for stage in _latest(view.stages, "ACTIVE", "WAITING")
    ]
    names = ("stage", "description", "status", "tasks", "duration", "reads", "writes", "lineage")
    return _table("Stages", names, rows)


def _tasks(view: View) -> str:
    rows = [
        (
            str(task.task_id),
            str(task.stage),
            str(task.partition),
            str(task.attempt),
            escape(f"{task.executor} on {task.host}"),
            format_duration(task.ran_s) + (" (cancelled)" if task.cancelled else ""),
            str(task.elements),
        )
        for task in view.tasks
    ]
    names = ("task", "stage", "partition", "attempt", "executor", "duration", "elements read")
    return _table("Running tasks", names, rows)


def _storage(view: View) -> str:
    rows = [
        (
            f"RDD {each.rdd_id}",
            str(each.partitions),
            format_size(each.memory_bytes),
            format_size(each.disk_bytes),
        )
        for each in view.kept
    ]
    return _table("Storage", ("RDD", "partitions", "in memory", "on disk"), rows)


def _executors(view: View) -> str:
    rows = [
        (
            escape(each.id),
            escape(each.host),
            f"{each.running} of {each.slots}",
            format_size(each.memory_bytes),
            format_size(each.disk_bytes),
            "excluded" if each.excluded else "draining" if each.leaving else "",
        )
        for each in view.executors
    ]
    names = ("executor", "host", "slots in use", "in memory", "on disk", "")
    return _table("Executors", names, rows)


# --- Formatting ----------------------------------------------------------------------------------


def _table(title: str, names: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Render a table, or "" if it has no rows. Cells must already be escaped."""
    body = [f"<tr>{''.join(f'<td>{cell}</td>' for cell in row)}</tr>" for row in rows]
    if not body:
        return ""
    head = "".join(f"<th>{name}</th>" for name in names)
    return f"<h2>{title}</h2><table><tr>{head}</tr>{''.join(body)}</table>"


def _latest[AnyView: (JobView, StageView)](
    views: Sequence[AnyView], *active_statuses: str
) -> list[AnyView]:
    """Return the active views, followed by the most recently finished ones."""
    found = [each for each in views if each.status in active_statuses]
    ended = [each for each in reversed(views) if each.status not in active_statuses]
    return found + ended[:MAX_FINISHED]


def _status(status: str, error: str) -> str:
    shown = status.lower()
    if status == "FAILED":
        return f"<span class='failed'>{shown}</span> {escape(error)}"
    return shown


def _bar(stage: StageView) -> str:
    share = 100 * stage.done // stage.total if stage.total else 100
    failed = f" <span class='failed'>{stage.failed} failed</span>" if stage.failed else ""
    return (
        f"<span class='bar'><span style='width:{share}%'></span></span> "
        f"{stage.done}/{stage.total} (+{stage.running}){failed}"
    )


def _duration(now_s: float, view: JobView | StageView) -> str:
    if view.began_s is None:
        return ""
    return format_duration((now_s if view.ended_s is None else view.ended_s) - view.began_s)


def _cell(text: str, group: str) -> str:
    return escape(text) + (f" <i>{escape(group)}</i>" if group else "")
